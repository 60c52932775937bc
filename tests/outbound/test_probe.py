"""Each typical mistake in a connection is reported at its step, with advice."""

from __future__ import annotations

import re
import socket
import ssl
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from raftmft.features.connections.probe import probe
from raftmft.outbound.remote import probe as probing
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.tls import client_context
from tests.support.partners.directories import BucketPartner, DirectoryPartner, Partner, on_minio
from tests.support.partners.scripted import CA, CA_PEM, HOST, ScriptedServer, server_context
from tests.support.partners.server_only import server_only
from tests.support.partners.vsftpd import Vsftpd
from tests.support.repository.proxy import FaultyProxy, s3_error
from tests.support.repository.servers import Minio, Sshd

pytestmark = pytest.mark.slow
STEPS = ["connect", "handshake", "verify", "login", "directory", "list"]


@pytest.fixture
def closed_port() -> Iterator[int]:
    with socket.socket() as reserved:
        reserved.bind((HOST, 0))
        yield reserved.getsockname()[1]


def steps_of(endpoint: Endpoint) -> list[str]:
    return [step for step in STEPS if endpoint.uses_tls or step not in ("handshake", "verify")]


def fails(endpoint: Endpoint, step: str, text: str, **changes: Any) -> str:
    """Returns the presented fingerprint."""
    endpoint = replace(endpoint, **changes)
    result: Any = probing.probe(endpoint)
    assert not result["ok"] and result["failed"]["step"] == step and re.search(text, result["failed"]["text"]), result
    earlier = [each for each in steps_of(endpoint) if STEPS.index(each) < STEPS.index(step)]
    assert [passed["step"] for passed in result["passed"]] == earlier
    return result["presented"]


def test_all_steps_pass_and_nothing_is_written(each_partner: Partner) -> None:
    each_partner.put("a", b"")
    each_partner.put("b/c", b"")
    result: Any = probing.probe(each_partner.endpoint)
    assert result["ok"] and result["failed"] is None and result["presented"] == ""
    assert [passed["step"] for passed in result["passed"]] == steps_of(each_partner.endpoint)
    assert result["passed"][-1]["detail"] == "1 file and 1 directory"
    assert each_partner.names() == ["a", "b/c"]


async def test_the_node_gets_the_findings_of_its_process(implicit_ftps_partner: Partner) -> None:
    assert list((await probe(implicit_ftps_partner.endpoint)).passed) == STEPS


def test_a_closed_port_fails_the_connect_step(each_partner: Partner, closed_port: int) -> None:
    fails(each_partner.endpoint, "connect", "refuses the connection; check the port", port=closed_port)


def test_a_port_of_another_protocol_fails_the_handshake_with_advice(
    sftp_partner: Partner, ftps_partner: Partner, implicit_ftps_partner: Partner, s3_partner: Partner
) -> None:
    sftp, explicit, implicit, s3 = (
        replace(partner.endpoint, peek_limit_s=60)
        for partner in (sftp_partner, ftps_partner, implicit_ftps_partner, s3_partner)
    )
    for endpoint in (explicit, implicit, s3):
        fails(endpoint, "handshake", "is an SSH server; use sftp://", port=sftp.port)
    fails(sftp, "handshake", "is an FTP server; use ftps://", port=explicit.port)
    fails(implicit, "handshake", "use explicit TLS", port=explicit.port)
    fails(explicit, "handshake", "whether the server uses implicit TLS", port=implicit.port, greeting_limit_s=0.01)
    fails(
        s3,
        "handshake",
        "does not use TLS; check the port, or write http://",
        uses_tls=True,
        ca=CA_PEM,
        peek_limit_s=0.01,
    )
    fails(sftp, "handshake", "check that this is an SFTP server", port=s3.port, peek_limit_s=0.01)


def test_an_unknown_host_key_is_shown_and_gets_no_login(sftp_partner: Partner, backup_sshd: Sshd) -> None:
    endpoint = replace(sftp_partner.endpoint, user="must-not-be-sent")
    presented = fails(endpoint, "verify", "no host key is pinned", host_keys=[], key="")
    assert fails(endpoint, "verify", "not the pinned one", host_keys=["SHA256:" + "A" * 43]) == presented
    assert probing.probe(replace(sftp_partner.endpoint, host_keys=[presented]))["ok"]
    assert "must-not-be-sent" not in (backup_sshd.folder / "log").read_text()


@pytest.mark.parametrize(
    ("certificate", "changes", "text"),
    [
        ({"not_after": datetime(2020, 1, 1, tzinfo=UTC)}, {}, "has expired"),
        ({}, {"host": "other.example.com"}, "not issued for other.example.com"),
        ({}, {"ca": ""}, "not trusted .* give the CA"),
        ({}, {"fingerprints": ["1" * 64]}, "not the pinned one"),
    ],
)
def test_an_untrusted_certificate_is_shown_and_gets_no_login(
    certificate: dict[str, Any], changes: dict[str, Any], text: str
) -> None:
    with ScriptedServer(server_context(CA.issue_cert(HOST, **certificate))) as server:
        presented = fails(server.endpoint, "verify", text, **changes)
        assert set(server.commands) == {"AUTH TLS"}
        assert probing.probe(replace(server.endpoint, ca="", fingerprints=[presented]))["ok"]


def test_a_bucket_is_verified_before_any_request(minio: Minio) -> None:
    with FaultyProxy(minio, server_context()) as proxy:
        endpoint = replace(on_minio(minio, proxy.port).endpoint, uses_tls=True)
        presented = fails(endpoint, "verify", "not trusted")
        fails(endpoint, "verify", "not the pinned one", fingerprints=["1" * 64])
        assert not proxy.requests
        assert probing.probe(replace(endpoint, fingerprints=[presented]))["ok"]
        assert probing.probe(replace(endpoint, ca=CA_PEM))["ok"]


def test_a_client_certificate_is_presented(tmp_path: Path) -> None:
    client = CA.issue_cert("client.example.com")
    options = {"require_cert": "YES", "validate_cert": "YES", "ca_certs_file": str(tmp_path / "ca.pem")}
    with Vsftpd(tmp_path, ca=CA, options=options) as vsftpd:
        endpoint = Endpoint(
            kind="ftps",
            host=HOST,
            port=vsftpd.port,
            addresses=[HOST],
            user=vsftpd.user,
            password=vsftpd.password,
            ca=CA_PEM,
        )
        assert not probing.probe(endpoint)["ok"]
        assert probing.probe(
            replace(
                endpoint,
                client_certificate=client.cert_chain_pems[0].bytes().decode(),
                key=client.private_key_pem.bytes().decode(),
            )
        )["ok"]


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_client_certificate_without_the_usage_is_named(
    tmp_path: Path, version: ssl.TLSVersion, monkeypatch: pytest.MonkeyPatch
) -> None:
    def limited(ca: str) -> ssl.SSLContext:
        context = client_context(ca)
        context.maximum_version = version
        return context

    monkeypatch.setattr("raftmft.outbound.tls.client_context", limited)
    client = CA.issue_cert("client.example.com")
    usable = client.cert_chain_pems[0].bytes()
    options = {"require_cert": "YES", "validate_cert": "YES", "ca_certs_file": str(tmp_path / "ca.pem")}
    with Vsftpd(tmp_path, ca=CA, options=options) as vsftpd:
        endpoint = Endpoint(
            kind="ftps",
            host=HOST,
            port=vsftpd.port,
            addresses=[HOST],
            user=vsftpd.user,
            password=vsftpd.password,
            ca=CA_PEM,
            key=client.private_key_pem.bytes().decode(),
        )
        fails(
            endpoint,
            "handshake" if version == ssl.TLSVersion.TLSv1_2 else "login",
            "; the client certificate lacks the usage clientAuth.*accept this one",
            client_certificate=server_only(usable, CA.private_key_pem.bytes()).decode(),
        )
        fails(endpoint, "login", "and the password$", client_certificate=usable.decode(), password="wrong")


def test_wrong_credentials_fail_the_login_step(
    sftp_partner: Partner, ftps_partner: Partner, s3_partner: Partner
) -> None:
    fails(sftp_partner.endpoint, "login", "refused the login", key="", password="wrong")
    fails(ftps_partner.endpoint, "login", "530 Login incorrect.*check the user and the password", password="wrong")
    fails(s3_partner.endpoint, "login", "secret key does not match", password="wrong")
    fails(s3_partner.endpoint, "login", "does not know the access key", user="wrong")


def test_a_missing_directory_or_bucket_is_named(
    sftp_partner: DirectoryPartner, ftps_partner: DirectoryPartner, s3_partner: BucketPartner
) -> None:
    for partner in (sftp_partner, ftps_partner):
        fails(partner.endpoint, "directory", "missing does not exist", directory="missing")
    fails(s3_partner.endpoint, "directory", "the bucket missing does not exist", bucket="missing")


def test_a_wrong_region_and_a_missing_list_permission_are_explained(s3_proxy: FaultyProxy) -> None:
    endpoint = on_minio(s3_proxy.minio, s3_proxy.port).endpoint
    s3_proxy.inject(s3_error(301, "PermanentRedirect", headers={"x-amz-bucket-region": "eu-central-1"}), times=1)
    fails(endpoint, "login", "in the region eu-central-1; set that")
    s3_proxy.inject(s3_error(403, "AccessDenied"))
    fails(endpoint, "list", "allow s3:GetObject and s3:ListBucket")


def test_a_blocked_passive_port_fails_the_list_step(closed_port: int) -> None:
    with ScriptedServer() as server:
        server.script["EPSV"] = f"229 Passive (|||{closed_port}|)"
        fails(server.endpoint, "list", f"passive port {closed_port} cannot be reached .* firewalls")


def test_a_server_that_stops_responding_times_out() -> None:
    with ScriptedServer() as server:
        server.script["PASS"] = lambda session, password: None
        result: Any = probing.probe(server.endpoint, max_probe_s=0.05)
    assert "did not answer within" in result["failed"]["text"]
    assert result["failed"]["step"] == STEPS[len(result["passed"])]
