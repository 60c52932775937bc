"""The settings of ACME in a configuration file, and which certificate a host uses. Nothing here orders one."""

from __future__ import annotations

import pytest

from raftmft.cluster.certificates import make_authority
from raftmft.core import commands as c
from raftmft.core.acme.state import CERTIFICATE_KEY, AcmeState
from raftmft.features.acme import model
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.listener.https_certificate import CertificateSource
from tests.support.https.certificates import issue
from tests.support.node.document_world import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

FILE = "acme: {names: [Files.Example., b.example], directory: 'https://ca.example/dir'%s}"


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path)


async def test_the_section_survives_an_export_without_its_secret_and_is_pruned(cluster):
    (cluster.files / "eab").write_text("\ufeffc2l4dGVlbiBieXRlcyBhbmQgbW9yZQ==\r\n")
    file = FILE % ", eab_kid: k, eab_key: {file: eab}, agree_terms: yes, dns_wait_s: 2m"
    assert len((await cluster.apply_file(file))["changes"]) == 1
    assert AcmeState.read(cluster.machine.settings).spec["names"] == ["b.example", "files.example"]
    exported = await cluster.export()
    assert "secrets/acme/eab_key" in exported and "c2l4" not in exported
    assert (await cluster.apply_file(file))["changes"] == (await cluster.apply_file(exported))["changes"] == []
    await cluster.apply_file("acme:", prune=True)
    assert AcmeState.read(cluster.machine.settings) == AcmeState()


async def test_a_profile_is_exported_and_removed(cluster):
    await cluster.apply_file(FILE % ", profile: short")
    assert (await cluster.apply_file(await cluster.export()))["changes"] == []
    assert "profile from short to none" in str(await cluster.apply_file(FILE % ""))
    assert "profile" not in AcmeState.read(cluster.machine.settings).spec


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"names": ["https://a.example"]}, "not a DNS name"),
        ({"names": ["192.0.2.1"]}, "no IP address"),
        ({"names": ["bücher.example"]}, "xn--"),
        ({"names": ["*.a.example"]}, "only by DNS"),
        ({"names": []}, "one name"),
        ({"directory": "http://ca.example/"}, "must look like https"),
        ({"dns_program": "hook.sh"}, "absolute path"),
    ],
)
def test_bad_settings_are_refused(fields, error):
    with pytest.raises(ValueError, match=error):
        model.changed({"directory": "https://ca.example/dir"}, model.Acme.read(fields))


def test_omitted_settings_are_kept_except_those_for_another_ca():
    before = model.changed({}, {"names": ["a.example"], "directory": "https://a/", "agree_terms": True, "eab_kid": "k"})
    assert model.changed(before, {"names": ["b.example"]}) == before | {"names": ["b.example"]}
    assert model.changed(before, {"directory": "https://b/"}) == before | {
        "directory": "https://b/",
        "agree_terms": False,
        "eab_kid": "",
    }


async def test_a_host_prefers_its_own_certificate_then_that_of_acme_then_the_clusters(cluster):
    authority = make_authority("files")
    issued = issue(None, "acme", "b.example")
    own = issue(None, "own", "b.example")
    (cluster.files / "own.pem").write_bytes(own.certificate + own.key)
    hosts = [
        CertificateSource(Settings("a", "a", https_port=443, https_certificate=file), DataDir(cluster.files))
        for file in ("", "own.pem")
    ]

    def sources():
        for host in hosts:
            host.read_acme(cluster.machine.settings, cluster.vault)
            host.refresh([], authority)
        return [host.current.source for host in hosts]

    await cluster.apply_file(FILE % "")
    assert sources() == ["cluster", "site"]
    cluster.ok(c.AcmeAssign(1, 1, "id-n1"))
    cluster.ok(c.AcmeSave(1, 1, order_url="url", sealed_key=await cluster.vault.seal(CERTIFICATE_KEY, issued.key)))
    cluster.ok(c.AcmeIssued(1, 1, issued.certificate.decode(), 1, 2))
    assert sources() == ["acme", "site"]
    cluster.ok(c.AcmeSet(""))
    assert sources() == ["cluster", "site"]
