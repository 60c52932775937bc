"""Certificates, key files and sealed secrets."""

from __future__ import annotations

import os
import stat
from datetime import datetime, timedelta, timezone

import pytest
from cryptography import x509
from hypothesis import given
from hypothesis import strategies as st

from raftmft.cluster import certificates
from raftmft.cluster.certificates import SealBroken, seal, unseal
from raftmft.errors import ConfigError, CorruptFile
from tests.support.peers.peer_nodes import make_files

KEY = b"k" * 32


def test_a_member_certificate_is_valid_from_1970_and_expires_in_90_days():
    now = datetime(2026, 3, 1, tzinfo=timezone.utc)
    authority = certificates.make_authority("c", now=now)
    issued = certificates.issue_member(authority, "n1", now=now)
    certificate = x509.load_pem_x509_certificate(issued.certificate)
    assert certificate.not_valid_before_utc.timestamp() == 0
    assert certificate.not_valid_after_utc == certificates.expires_at(issued.certificate) == now + timedelta(days=90)
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(authority.certificate))
    assert len(issued.fingerprint) == 64
    assert issued.fingerprint != certificates.issue_member(authority, "n1", now=now).fingerprint


@pytest.mark.parametrize("name", ["ü" * 30, "ü" * 32, "x" + "鯨" * 21, "🐋" * 16, "c" * 64])
def test_a_long_cluster_name_is_truncated_to_fit_the_common_name(name):
    authority = x509.load_pem_x509_certificate(certificates.make_authority(name).certificate)
    common = authority.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)[0].value
    assert f"raftmft CA {name}".startswith(common) and 60 < len(common.encode()) <= 64


def test_a_joining_host_has_only_its_public_key_signed():
    authority = certificates.make_authority("c")
    key = certificates.make_key()
    signed = certificates.sign_member(authority, "n9", certificates.public_key_of(key))
    assert b"PRIVATE" not in signed
    for wrong in (b"junk", key, authority.certificate):
        with pytest.raises(ConfigError):
            certificates.sign_member(authority, "n9", wrong)


def test_key_files_must_be_private(tmp_path):
    files, fingerprint = make_files(tmp_path, "n1", certificates.make_authority("c"))
    assert stat.S_IMODE(files.key.stat().st_mode) == 0o600
    assert certificates.load_member(files).fingerprint == fingerprint
    assert sorted(os.listdir(tmp_path)) == ["ca.pem", "node.key", "node.pem"]
    files.key.chmod(0o640)
    with pytest.raises(ConfigError, match="chmod 600"):
        certificates.load_member(files)


def test_a_key_that_does_not_match_its_certificate_is_detected(tmp_path):
    files, _ = make_files(tmp_path, "n1", certificates.make_authority("c"))
    certificates.write_file(files.key, certificates.make_key())
    with pytest.raises(CorruptFile, match="is not the key of"):
        certificates.load_member(files)
    certificates.write_file(files.key, b"junk")
    with pytest.raises(CorruptFile, match="not a PEM file"):
        certificates.load_member(files)


def test_a_failed_write_leaves_the_old_file_and_no_temporary_file(tmp_path, monkeypatch):
    path = tmp_path / "secret"
    certificates.write_file(path, b"old")
    monkeypatch.setattr(os, "rename", lambda *a: (_ for _ in ()).throw(OSError("disk")))
    with pytest.raises(OSError):
        certificates.write_file(path, b"new")
    assert path.read_bytes() == b"old" and os.listdir(tmp_path) == ["secret"]


@given(st.binary(max_size=200), st.text(max_size=20))
def test_unsealing_needs_the_same_key_and_name_and_intact_data(plaintext, name):
    sealed = seal(KEY, name, plaintext)
    assert unseal(KEY, name, sealed) == plaintext
    assert sealed != seal(KEY, name, plaintext)
    for key, other, data in (
        (b"o" * 32, name, sealed),
        (KEY, name + "x", sealed),
        (KEY, name, sealed[:-1]),
        (KEY, name, b""),
        (KEY, name, b"\x02" + sealed[1:]),
        (KEY, name, sealed[:-1] + bytes([sealed[-1] ^ 1])),
    ):
        with pytest.raises(SealBroken):
            unseal(key, other, data)


def test_a_short_cluster_key_is_refused():
    with pytest.raises(ConfigError):
        seal(b"short", "x", b"")
