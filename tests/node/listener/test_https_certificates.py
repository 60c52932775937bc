"""The certificate of the HTTPS port: who accepts it, when it changes, and between which members clients may move."""

from __future__ import annotations

import ssl
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmft.cluster import certificates
from raftmft.cluster.certificates import IssuedCertificate, is_signed_by, make_authority, make_key, sign
from raftmft.cluster.https_certificates import (
    PERIOD,
    Template,
    https_authority,
    issue_https,
    issue_rsa,
    make_rsa_key,
    period_start,
)
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings, parse, render
from raftmft.node.host.tls_files import alternative_names, server_context
from raftmft.node.listener.https_certificate import CertificateSource, ServedCertificate
from raftmft.server.doctor.https import examine
from raftmft.text.addresses import https_origin_of
from tests.support.https.certificates import issue

pytestmark = pytest.mark.slow

CLUSTER = make_authority("files")
HOSTS = ["a.example", "192.0.2.2", "2001:db8::3"]


def source_in(folder: Path, **settings: str) -> CertificateSource:
    data_dir = DataDir(folder)
    data_dir.keys.mkdir(parents=True)
    return CertificateSource(Settings("a", "a.example", https_port=443, **settings), data_dir)


def handshake(certificate: ServedCertificate, trusted: bytes, name: str) -> None:
    """Raises SSLCertVerificationError unless a strict client accepts the certificate."""
    context = ssl.create_default_context(cadata=trusted.decode())
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    up = ssl.MemoryBIO()
    down = ssl.MemoryBIO()
    client = context.wrap_bio(down, up, server_hostname=name)
    for side in (client, server_context(certificate.chain_and_key).wrap_bio(up, down, server_side=True)):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


def test_all_members_compute_one_certificate_that_is_valid_for_each_of_them(tmp_path: Path) -> None:
    one = source_in(tmp_path / "a")
    other = source_in(tmp_path / "b")
    one.refresh(HOSTS, None)
    assert one.current is None and not one.problem, "a host that has just joined has no cluster key yet"
    one.refresh(HOSTS, CLUSTER)
    other.refresh(["A.Example.", *reversed(HOSTS)], CLUSTER)
    assert one.current == other.current and https_authority(CLUSTER) == https_authority(CLUSTER)
    trusted = https_authority(CLUSTER).certificate
    for name in (*HOSTS, "localhost", "127.0.0.1"):
        handshake(one.current, trusted, name)
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(one.current, trusted, "files.example")
    other.refresh([*HOSTS, "files.example"], CLUSTER)
    handshake(other.current, trusted, "files.example")
    assert other.current.audience != one.current.audience
    assert "PRIVATE" not in repr(one.current)


def test_the_https_certificate_is_not_trusted_by_the_member_ca_or_other_clusters(tmp_path: Path) -> None:
    source = source_in(tmp_path)
    source.refresh(HOSTS, CLUSTER)
    for trusted in (CLUSTER, https_authority(make_authority("files"))):
        with pytest.raises(ssl.SSLCertVerificationError):
            handshake(source.current, trusted.certificate, "a.example")
    issued = issue_https(Template(https_authority(CLUSTER), alternative_names(HOSTS), period_start(datetime.now(UTC))))
    assert not is_signed_by(issued.certificate, CLUSTER.certificate, b"data", sign(issued.key, b"data"))


def test_the_clusters_certificate_gets_a_new_key_long_before_it_expires() -> None:
    authority = https_authority(CLUSTER)
    names = alternative_names(HOSTS)
    now = datetime.now(UTC)
    issued = {
        day: issue_https(Template(authority, names, period_start(now + timedelta(days=day))))
        for day in range(0, PERIOD.days + 1, 3)
    }
    assert len({one.key for one in issued.values()}) == len(set(issued.values())) == 2
    for day, one in issued.items():
        assert certificates.expires_at(one.certificate) - now >= timedelta(days=day + 60)


def test_members_share_clients_only_if_names_and_root_are_the_same(tmp_path: Path) -> None:
    source = source_in(tmp_path, https_certificate="site.pem")

    def audience(leaf: IssuedCertificate, *chain: IssuedCertificate) -> int:
        (tmp_path / "site.pem").write_bytes(b"".join(one.certificate for one in (*chain, leaf)) + leaf.key)
        source.refresh(HOSTS, CLUSTER)
        assert source.current.is_from_site and not source.problem
        return source.current.audience

    root = issue(None, "root")
    namesake = issue(None, "root")
    first = issue(root, "R1")
    second = issue(root, "R2")
    usual = audience(issue(first, "a", "files.example"), first)
    assert usual == audience(issue(second, "b", "FILES.example"), root, second)
    others = [
        audience(issue(first, "a", "files.example", "a.example"), first),
        audience(issue(namesake, "a", "files.example")),
        audience(issue(None, "a", "files.example")),
        audience(issue(None, "a", "files.example")),
    ]
    assert len({usual, *others}) == 5


def test_unusable_files_leave_the_current_certificate_and_are_reported(tmp_path: Path, caplog) -> None:
    source = source_in(tmp_path, https_certificate="site.crt", https_key="site.key")

    def findings(certificate: bytes, key: bytes, public_url: str = "") -> dict[str, str]:
        (tmp_path / "site.crt").write_bytes(certificate)
        (tmp_path / "site.key").write_bytes(key)
        source.refresh(HOSTS, CLUSTER)
        ports = SimpleNamespace(
            certificate=source.current, certificates=source, public_url=public_url, certificate_protocol="HTTPS"
        )
        return {one.check: one.verdict for one in examine(ports)}

    assert findings(b"", b"") == {"HTTPS port": "warning", "HTTPS certificate": "ok"}
    assert not source.current.is_from_site
    good = issue(None, "a", "*.example.com")
    assert findings(good.certificate, good.key, "https://files.example.com:8443") == {
        "HTTPS certificate": "ok",
        "HTTPS name": "ok",
    }
    assert findings(good.certificate, good.key, "https://a.b.example.com")["HTTPS name"] == "warning"
    kept = source.current
    nameless = issue(None, "a")
    for certificate, key, problem in (
        (good.certificate, make_key(), "does not match"),
        (nameless.certificate, nameless.key, "no subject alternative name"),
    ):
        caplog.clear()
        for _ in range(2):
            assert findings(certificate, key)["HTTPS port"] == "warning"
        assert source.current is kept and problem in source.problem and len(caplog.records) == 1
    for age_days, days, verdict in ((0, 6, "ok"), (4.4, 1.6, "ok"), (4.6, 1.4, "warning"), (70, 20, "warning")):
        one = issue(None, "a", "a.example", days=days, age_days=age_days)
        assert findings(one.certificate, one.key) == {"HTTPS certificate": verdict}
    expired = issue(None, "a", "a.example", days=-1)
    assert findings(expired.certificate, expired.key) == {"HTTPS certificate": "problem"}
    assert not source.current.is_valid


def test_a_site_can_add_an_rsa_certificate(tmp_path: Path) -> None:
    source = source_in(tmp_path / "a")
    source.refresh(HOSTS, CLUSTER)
    issued = issue_rsa(source.template, make_rsa_key())
    rsa = issued.certificate + issued.key
    handshake(replace(source.current, chain_and_key=rsa), https_authority(CLUSTER).certificate, "a.example")
    site = source_in(tmp_path, https_certificate="site.pem", https_rsa_certificate="rsa.pem")

    def install(name: str, content: bytes) -> ServedCertificate:
        (tmp_path / name).write_bytes(content)
        site.refresh(HOSTS, CLUSTER)
        return site.current

    main, renewed = (one.certificate + one.key for one in (issue(None, "a", "a.example") for _ in range(2)))
    alone = install("site.pem", main)
    assert "rsa.pem cannot be read" in site.problem and alone.rsa is None
    both = install("rsa.pem", rsa)
    assert not site.problem and both.audience != alone.audience and both.short_fingerprint != alone.short_fingerprint
    assert install("rsa.pem", main) == both and "must have an RSA key" in site.problem
    assert install("site.pem", renewed).chain_and_key == renewed and site.current.rsa.chain_and_key == rsa


def test_the_port_is_off_by_default_and_conflicts_are_refused() -> None:
    text = render(Settings("a", "a.example"))
    assert "https" not in text, "an older version must be able to read the file"
    for line, problem in (
        ("https_port = 2222", "https_port and sftp_port are both 2222"),
        ('https_key = "k"', "https_key is set without a certificate"),
    ):
        with pytest.raises(ConfigError, match=problem):
            parse(text + line, "raftmft.toml")


def test_the_public_url_is_an_origin() -> None:
    assert [
        https_origin_of(text) for text in ("HTTPS://Files.Example:443/", "https://[2001:DB8::1]", "https://a:8443")
    ] == ["https://files.example", "https://[2001:db8::1]", "https://a:8443"]
    for text in (
        "files.example",
        "http://a",
        "https://",
        "https://a/b",
        "https://u@a",
        "https://a,b",
        "https://a:0",
        "https://a?b",
        "https://a\nb",
        "https://\u212a",
    ):
        with pytest.raises(ValueError):
            https_origin_of(text)


@pytest.mark.parametrize(
    ("site", "advice"), [("", "see raftmft https acme show"), ("missing.pem", "correct the files")]
)
def test_the_advice_is_for_the_certificate_whose_problem_is_reported(tmp_path: Path, site: str, advice: str) -> None:
    source = source_in(tmp_path, https_certificate=site, https_key=site)
    source._acme = RaftmftError("its key cannot be unsealed")
    source.refresh(HOSTS, None)
    (finding,) = examine(SimpleNamespace(certificate=None, certificates=source, certificate_protocol="HTTPS"))
    assert finding.advice.startswith(advice)
