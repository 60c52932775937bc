"""Host keys and algorithms of a worker, changed while it serves, as real clients see them."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import asyncssh
import pytest

from raftmft.protocols.ssh import negotiation
from tests.support.worker.fake_node import FakeNode
from tests.support.worker.raw_client import RawSftp

pytestmark = pytest.mark.slow

ED25519, ECDSA, RSA, NEXT = (
    asyncssh.generate_private_key(kind) for kind in ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa", "ssh-ed25519")
)


def line(key: asyncssh.SSHKey) -> str:
    return " ".join(key.export_public_key().decode().split()[:2])


@pytest.fixture
def fresh(node: FakeNode) -> Iterator[FakeNode]:
    """The shared node, as it began."""
    yield node
    node.ask(node.ssh_settings())


def knows(node: FakeNode, *keys: asyncssh.SSHKey) -> str:
    """The options of an OpenSSH client that knows these host keys."""
    file = node.folder / "known"
    file.write_text("".join(f"[127.0.0.1]:{node.port} {line(key)}\n" for key in keys))
    return f"UserKnownHostsFile={file}"


def said(node: FakeNode, *options: str) -> str:
    """What OpenSSH's client says of a connection."""
    command = [word for word in node.sftp_command("-v", *options) if word != "-q"]
    return subprocess.run(command, input=b"pwd\n", capture_output=True, timeout=60).stderr.decode()


def known(node: FakeNode) -> set[str]:
    return {entry.split(" ", 1)[1] for entry in (node.folder / "known").read_text().splitlines()}


@pytest.mark.parametrize("key", [ED25519, ECDSA, RSA], ids=["ed25519", "ecdsa", "rsa"])
def test_a_client_that_knows_one_key_of_several_is_not_warned(fresh: FakeNode, key: asyncssh.SSHKey) -> None:
    fresh.ask(fresh.ssh_settings(ED25519, ECDSA, RSA))
    fresh.sftp("pwd\n", "-o", knows(fresh, key))
    assert fresh.sftp("pwd\n", "-o", knows(fresh, NEXT), check=False).returncode == 255


@pytest.mark.parametrize("by", [ED25519, RSA], ids=["ed25519", "rsa"])
def test_openssh_learns_the_next_keys_and_drops_the_old(fresh: FakeNode, by: asyncssh.SSHKey) -> None:
    learn = "-o", "UpdateHostKeys=yes", "-o", knows(fresh, by)
    fresh.ask(fresh.ssh_settings(ED25519, RSA, announced=(NEXT, ECDSA)))
    assert "Unable to negotiate" in said(fresh, "-o", "HostKeyAlgorithms=ecdsa-sha2-nistp256")
    fresh.sftp("pwd\n", *learn)
    assert known(fresh) == {line(key) for key in (ED25519, RSA, NEXT, ECDSA)}
    fresh.ask(fresh.ssh_settings(NEXT, ECDSA))
    fresh.sftp("pwd\n", *learn)
    assert known(fresh) == {line(NEXT), line(ECDSA)}


def test_an_rsa_host_key_proof_uses_sha2(fresh: FakeNode) -> None:
    """asyncssh's client verifies any; so what is signed is looked at."""
    fresh.ask(fresh.ssh_settings(ED25519, RSA))
    seen: list[bytes] = []

    class Client(asyncssh.SSHClientConnection):
        async def prove(self) -> None:
            data = RSA.public_data
            _, packet = await self._make_global_request(
                b"hostkeys-prove-00@openssh.com", len(data).to_bytes(4, "big") + data
            )
            seen.append(asyncssh.packet.SSHPacket(packet.get_string()).get_string())

    async def main() -> None:
        for algorithm in ("ssh-ed25519", "rsa-sha2-256", "rsa-sha2-512"):
            connection = await fresh.connect(server_host_key_algs=[algorithm], known_hosts=None)
            await Client.prove(connection)
            connection.close()

    asyncio.run(main())
    assert seen == [b"rsa-sha2-512", b"rsa-sha2-256", b"rsa-sha2-512"]


def test_each_connection_signs_with_its_own_negotiated_algorithm(
    fresh: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Those that begin at once share the RSA key, and not the note of how it signs. OpenSSH insists on that."""
    fresh.ask(fresh.ssh_settings(RSA))
    signed: Counter[bytes] = Counter()
    verify = type(RSA).verify_ssh

    def count(key: Any, data: bytes, algorithm: bytes, packet: Any) -> bool:
        signed[algorithm] += 1
        return bool(verify(key, data, algorithm, packet))

    monkeypatch.setattr(type(RSA), "verify_ssh", count)

    async def one(number: int) -> None:
        connection = await fresh.connect(server_host_key_algs=[f"rsa-sha2-{(256, 512)[number % 2]}"], known_hosts=None)
        connection.close()

    async def main() -> None:
        for _ in range(4):
            await asyncio.gather(*map(one, range(12)))

    asyncio.run(main())
    assert signed == {b"rsa-sha2-256": 24, b"rsa-sha2-512": 24}


def test_a_connection_keeps_its_initial_settings_after_a_change(fresh: FakeNode) -> None:
    async def main() -> None:
        sftp = await RawSftp.open(fresh, rekey_bytes=2000)  # each time by the same host key, or it would leave
        await asyncio.get_running_loop().run_in_executor(None, fresh.ask, fresh.ssh_settings(ECDSA, algorithms="fips"))
        before = sftp.connection._recv_encryption
        for _ in range(200):
            assert (await sftp.stat("/")).mode
        assert sftp.connection._recv_encryption is not before, "keys were exchanged again"
        await sftp.close()
        # Both sides see at once that nothing fits. Where the server is gone before its client has said so: once more.
        with pytest.raises(asyncssh.KeyExchangeFailed):
            for _ in range(20):
                with contextlib.suppress(asyncssh.ConnectionLost):
                    await fresh.connect(server_host_key_algs=["ssh-ed25519"])

    asyncio.run(main())


@pytest.mark.parametrize("keys", [(ED25519,), (RSA,), (ECDSA, ED25519)], ids=["ed25519", "rsa", "ecdsa first"])
@pytest.mark.parametrize("algorithms", ["modern", "fips"])
def test_dropbear_logs_in_with_a_guessed_key_exchange(
    fresh: FakeNode, keys: tuple[asyncssh.SSHKey, ...], algorithms: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not shutil.which("dbclient"):
        pytest.skip("dbclient is missing: apt-get install dropbear-bin")
    if algorithms == "fips":
        keys = (*keys, ECDSA)
    fresh.ask(fresh.ssh_settings(*keys, algorithms=algorithms))
    monkeypatch.setattr(fresh, "key", ECDSA)
    key = tmp_path / "key"
    converted = tmp_path / "dropbear"
    ECDSA.write_private_key(str(key), "pkcs1-pem")
    subprocess.run(["dropbearconvert", "openssh", "dropbear", key, converted], check=True, capture_output=True)
    done = subprocess.run(
        ["dbclient", "-y", "-y", "-i", converted, "-p", str(fresh.port), "-s", "anna@127.0.0.1", "sftp"],
        input=b"\0\0\0\5\1\0\0\0\3",
        capture_output=True,
        timeout=60,
        env={"HOME": str(tmp_path), "PATH": "/usr/bin"},
    )
    assert b"SSH_MSG" not in done.stderr and b"Permission denied" not in done.stderr, done.stderr
    assert done.stdout[4:9] == b"\2\0\0\0\3", done.stderr


@pytest.mark.parametrize(
    ("algorithms", "options", "is_in"),
    [
        ("modern", "KexAlgorithms=curve25519-sha256", True),
        ("modern", "KexAlgorithms=diffie-hellman-group14-sha1", False),
        ("modern", "Ciphers=chacha20-poly1305@openssh.com", False),
        ("modern", "Ciphers=aes256-cbc", False),
        ("modern", "HostKeyAlgorithms=ssh-rsa", False),
        ("fips", "KexAlgorithms=curve25519-sha256", False),
        ("fips", "KexAlgorithms=ecdh-sha2-nistp384", True),
        ("fips", "HostKeyAlgorithms=ssh-ed25519", False),
        ("fips", "HostKeyAlgorithms=rsa-sha2-512", True),
        ("compat", "KexAlgorithms=diffie-hellman-group14-sha1", True),
        ("compat", "HostKeyAlgorithms=ssh-rsa", True),
        ("compat", "Ciphers=aes256-cbc", False),
        ("compat", "Ciphers=aes128-ctr -o MACs=hmac-sha1", True),
        ("modern", "Ciphers=aes128-ctr -o MACs=hmac-sha1", False),
    ],
)
def test_a_profile_accepts_only_its_own_algorithms(fresh: FakeNode, algorithms: str, options: str, is_in: bool) -> None:
    fresh.ask(fresh.ssh_settings(ED25519, RSA, algorithms=algorithms))
    told = said(fresh, "-o", knows(fresh, ED25519, RSA), "-o", *options.split(), "-o", "PubkeyAuthentication=no")
    assert ("Unable to negotiate" in told, "Permission denied" in told) == (not is_in, is_in), told


@pytest.mark.parametrize(
    ("algorithms", "signature", "is_in"),
    [
        ("modern", "ssh-rsa", False),
        ("modern", "rsa-sha2-256", True),
        ("compat", "ssh-rsa", True),
        ("fips", "ssh-ed25519", False),
    ],
)
def test_user_signatures_must_use_an_offered_algorithm(
    fresh: FakeNode, monkeypatch: pytest.MonkeyPatch, algorithms: str, signature: str, is_in: bool
) -> None:
    key = fresh.key if signature == "ssh-ed25519" else RSA
    monkeypatch.setattr(fresh, "key", key)
    fresh.ask(fresh.ssh_settings(ECDSA, algorithms=algorithms))

    def choose(_: Any, pair: Any) -> bool:
        pair.set_sig_algorithm(signature.encode())
        return True

    monkeypatch.setattr(asyncssh.SSHClientConnection, "_choose_signature_alg", choose)

    async def main() -> None:
        connection = await fresh.connect(client_keys=[key], known_hosts=None)
        connection.close()

    if is_in:
        asyncio.run(main())
    else:
        with pytest.raises(asyncssh.PermissionDenied):
            asyncio.run(main())


def test_a_client_can_negotiate_the_post_quantum_key_exchange(fresh: FakeNode) -> None:
    fresh.ask(fresh.ssh_settings())

    async def main() -> None:
        connection = await fresh.connect(kex_algs=["mlkem768x25519-sha256"])
        connection.close()

    asyncio.run(main())


def test_the_asyncssh_attributes_used_in_negotiation_exist(monkeypatch: pytest.MonkeyPatch) -> None:
    negotiation.assert_patched_names()
    monkeypatch.delattr(asyncssh.SSHServerConnection, "choose_server_host_key")
    with pytest.raises(AssertionError, match="choose_server_host_key"):
        negotiation.assert_patched_names()
