"""A client that has no algorithm in common is refused, and the log says what it offers and what would let it in."""

from __future__ import annotations

import asyncio
from pathlib import Path

import asyncssh
import pytest

from raftmft.core.identity.credentials.host_keys import COMPAT, ECDSA, ED25519, FIPS, MODERN, RSA
from raftmft.protocols.ssh.mismatch import ways
from tests.support.worker.fake_node import FakeNode, wait_for

JSCH = {
    "kex": ["ecdh-sha2-nistp256", "diffie-hellman-group14-sha1"],
    "keys": ["ssh-rsa", "ecdsa-sha2-nistp256"],
    "ciphers": ["aes128-ctr"],
    "macs": ["hmac-sha1", "hmac-sha2-256"],
}
OLD = {"kex": ["diffie-hellman-group14-sha1"], "keys": ["ssh-rsa"], "ciphers": ["aes128-ctr"], "macs": ["hmac-sha1"]}
NEW = {"kex": ["curve25519-sha256"], "keys": ["ssh-ed25519"], "ciphers": ["aes128-gcm@openssh.com"], "macs": []}


@pytest.mark.parametrize(
    ("offered", "kinds", "present", "way"),
    [
        (JSCH, (ED25519,), MODERN, "raftmft hostkey add ecdsa"),
        (OLD, (ED25519, ECDSA, RSA), MODERN, "raftmft config set ssh.algorithms compat"),
        (OLD, (ED25519,), MODERN, "raftmft hostkey add rsa and raftmft config set ssh.algorithms compat"),
        (OLD, (ED25519,), COMPAT, "raftmft hostkey add rsa"),
        (NEW, (ED25519, ECDSA), FIPS, "raftmft config set ssh.algorithms modern"),
        ({**OLD, "ciphers": ["aes128-cbc"]}, (ED25519, ECDSA, RSA), MODERN, ""),
    ],
)
def test_the_hint_names_the_change_that_would_admit_the_client(
    offered: dict[str, list[str]], kinds: tuple[str, ...], present: str, way: str
) -> None:
    assert next(ways(**offered, kinds=kinds, present=present), "") == way


@pytest.mark.slow
def test_repeated_mismatches_are_logged_once(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    node = FakeNode(tmp_path)
    lines = list[str]()

    def told() -> list[str]:
        lines.extend(line for line in capfd.readouterr().err.splitlines() if "no algorithms in common" in line)
        return lines

    async def refused(**options: list[str]) -> None:
        # This client goes on without a host key in common; if the server has closed by then, it sees only a reset.
        with pytest.raises((asyncssh.KeyExchangeFailed, asyncssh.ConnectionLost, ConnectionError)):
            await node.connect(client_version="JSCH-0.1.54", known_hosts=None, **options)

    try:
        for _ in range(3):
            asyncio.run(refused(server_host_key_algs=["ecdsa-sha2-nistp256"]))
        asyncio.run(refused(kex_algs=["diffie-hellman-group1-sha1"]))
        wait_for("the line", told)
    finally:
        node.close()
    (line,) = told()
    assert "127.0.0.1" in line and "JSCH-0.1.54" in line and "host keys ecdsa-sha2-nistp256;" in line
    assert "to allow it, run: raftmft hostkey add ecdsa. " in line


@pytest.mark.slow
def test_a_client_that_accepts_only_a_small_group_is_logged(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def connect() -> None:
        await node.connect(kex_algs=["diffie-hellman-group-exchange-sha256"])

    with FakeNode(tmp_path) as node:
        node.ask(node.ssh_settings(algorithms=COMPAT))
        monkeypatch.setattr(asyncssh.kex_dh, "KEX_DH_GEX_MAX_SIZE", 1024)
        with pytest.raises(asyncssh.KeyExchangeFailed):
            asyncio.run(connect())
        wait_for("the line", lambda: "accepts no Diffie-Hellman group of 2048" in capfd.readouterr().err)
