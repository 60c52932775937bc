"""Old servers work once a connection allows legacy algorithms, and errors name that option only if it helps."""

from __future__ import annotations

import re
import ssl
import subprocess
import warnings
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trustme

from raftmft.node.egress.errors import Failed
from raftmft.outbound.remote import dialing
from raftmft.outbound.remote.base import ConnectionStep, RemoteError
from raftmft.outbound.remote.clients import connect
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.remote.probe import probe
from raftmft.outbound.sftp import algorithms
from raftmft.outbound.sftp.pins import pins_in
from tests.support.partners.directories import on_sshd
from tests.support.partners.pushing import Event
from tests.support.partners.scripted import CA, HOST, ScriptedServer, Session, server_context
from tests.support.repository.servers import Sshd
from tests.support.rules.action_world import do, job

pytestmark = pytest.mark.slow
OPTION = "--legacy-algorithms"


def legacy(endpoint: Endpoint) -> Endpoint:
    return replace(endpoint, allows_legacy_algorithms=True)


def handshake_error(endpoint: Endpoint) -> str:
    with pytest.raises(RemoteError) as failure:
        connect(endpoint)
    assert failure.value.step == ConnectionStep.HANDSHAKE
    return str(failure.value)


async def push(endpoint: Endpoint) -> None:
    async def resolved(name: str) -> Endpoint:
        return endpoint

    await do(
        "push", replace(job(b"a", b"content"), endpoint=resolved), connection="bank", server="", user="", host_key=""
    )


def old_tls(version: ssl.TLSVersion, ciphers: str) -> ssl.SSLContext:
    context = server_context(CA.issue_cert(HOST, key_type=trustme.KeyType.RSA))
    context.set_ciphers(f"{ciphers}:@SECLEVEL=0")
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        context.minimum_version = context.maximum_version = version
    return context


@pytest.mark.filterwarnings("ignore::cryptography.utils.CryptographyDeprecationWarning")
async def test_an_old_ssh_server_needs_the_legacy_algorithms_option(tmp_path: Path) -> None:
    has_dsa = b"ssh-dss" in subprocess.check_output(["ssh", "-Q", "key"])  # OpenSSH 10 has none
    signature = "ssh-dss" if has_dsa else "ssh-rsa"
    settings = [
        "KexAlgorithms diffie-hellman-group1-sha1",
        "Ciphers 3des-cbc,aes128-cbc",
        "MACs hmac-md5",
        f"HostKeyAlgorithms {signature}",
        f"PubkeyAcceptedAlgorithms {signature}",
    ]
    with Sshd(tmp_path, settings=settings, key_type="dsa" if has_dsa else "rsa") as sshd:
        partner = on_sshd(sshd)
        endpoint = replace(
            partner.endpoint, host_keys=pins_in(sshd.host_key.read_text(), with_dsa=True), peek_limit_s=60
        )
        text = (
            f"{OPTION} to accept them (it offers key exchange diffie-hellman-group1-sha1; host key {signature}; "
            "cipher 3des-cbc, aes128-cbc; MAC hmac-md5)"
        )
        assert handshake_error(endpoint).endswith(text)
        with pytest.raises(Failed, match=re.escape(text)):
            await push(endpoint)
        await push(legacy(endpoint))
        with closing(connect(legacy(endpoint))) as remote:
            (entry,) = remote.entries(b"")
            assert b"".join(remote.read(b"a", entry)) == b"content"


def test_the_option_is_not_named_if_an_ssh_algorithm_is_unsupported(tmp_path: Path) -> None:
    with Sshd(tmp_path, settings=["MACs hmac-md5-etm@openssh.com", "Ciphers aes128-cbc"]) as sshd:
        text = handshake_error(on_sshd(sshd).endpoint)
    assert text.endswith("to enable current ones (it offers MAC hmac-md5-etm@openssh.com)") and OPTION not in text


def test_current_ssh_algorithms_are_preferred_and_may_need_no_mac() -> None:
    usual = algorithms.allowed()
    for current, extended in zip(usual, algorithms.allowed(legacy=True), strict=True):
        assert extended[: len(current)] == current != extended
    assert not any(algorithms.unmatched(usual._replace(macs=["unknown"]), usual))


@pytest.mark.parametrize(
    ("version", "cipher", "name"),
    [(ssl.TLSVersion.TLSv1, "AES128-SHA", "TLSv1"), (ssl.TLSVersion.TLSv1_2, "CAMELLIA128-SHA", "TLSv1.2")],
)
def test_an_old_ftps_server_needs_the_legacy_algorithms_option(version: ssl.TLSVersion, cipher: str, name: str) -> None:
    with ScriptedServer(old_tls(version, cipher)) as server:
        assert f"{OPTION} to accept them (it offers {name} with {cipher};" in handshake_error(server.endpoint)
        with pytest.raises(RemoteError, match=OPTION):
            Event(server.endpoint).push()
        assert set(server.commands) == {"AUTH TLS"}
        Event(legacy(server.endpoint)).push()
        assert server.files == {"/in/a.csv": b"content"} and probe(legacy(server.endpoint))["ok"]
        result: Any = probe(replace(legacy(server.endpoint), ca=""))
        assert result["failed"]["step"] == "verify"
    assert dialing.Trust(replace(server.endpoint, ca="")).context.minimum_version == ssl.TLSVersion.TLSv1_2


def test_the_option_is_not_named_after_another_failure_of_tls() -> None:
    with ScriptedServer(old_tls(ssl.TLSVersion.TLSv1_2, "NULL-SHA")) as server:
        assert OPTION not in handshake_error(server.endpoint) + handshake_error(legacy(server.endpoint))
    with ScriptedServer() as server:

        def fail_once(session: Session, argument: str) -> None:
            del server.script["AUTH"]
            session.reply("234 Proceed")
            session.hang_up()

        server.script["AUTH"] = fail_once
        assert OPTION not in handshake_error(server.endpoint)
        result: Any = probe(legacy(server.endpoint))
        assert result["passed"][1]["detail"].startswith("TLSv1.3")
