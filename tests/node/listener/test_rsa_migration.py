"""The RSA certificate that an upgraded cluster reproduces is the one that version 0.4.0 serves."""

from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from raftmft.cluster import rsa_migration
from raftmft.cluster.certificates import IssuedCertificate, key_pem, make_authority
from raftmft.cluster.https_certificates import period_start
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.listener.https_certificate import CertificateSource

pytestmark = pytest.mark.slow

CA_KEY = key_pem(ec.derive_private_key(4, ec.SECP256R1()))
HOSTS = ["a.example", "192.0.2.2"]
DAY = datetime(2027, 1, 1, tzinfo=UTC)
DIGEST_OF_0_4 = "2722eaabf159a153b12a03d76dc6d1bc7e47a99701b875c2023a7ae52acde0da"
"""The SHA-256 of what `CertificateSource.rsa_chain_and_key` of 0.4.0 returns for this CA key, these hosts and DAY."""


def test_the_certificate_and_key_equal_those_of_0_4_0(tmp_path):
    source = CertificateSource(Settings("a", "a.example", https_port=443), DataDir(tmp_path))
    source.refresh(HOSTS, IssuedCertificate(make_authority("files").certificate, CA_KEY))
    issued = rsa_migration.issue(replace(source.template, begin=period_start(DAY)))
    assert sha256(issued.certificate + issued.key).hexdigest() == DIGEST_OF_0_4
