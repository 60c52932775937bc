"""Host keys at a node: read from files, changed by whoever holds them, brought to every worker."""

from __future__ import annotations

import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.cluster.certificates import seal, unseal
from raftmft.cluster.keyring import KeyMissing
from raftmft.core import commands as c
from raftmft.core.identity.credentials.host_keys import ADD
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.keys.hostkeys import LOOK_EVERY_S, HostKeys
from raftmft.node.keys.sshkeys import join_keys, make_host_keys, make_ssh_key, read_ssh_key, split_keys
from raftmft.node.keys.vault import HOST_KEY
from raftmft.node.workers.settings import WorkerSettings
from raftmft.server.admin.hostkeys import HostKeysApi
from raftmft.wire.worker.control import Settings
from tests.support.node.api_world import Client, World

pytestmark = pytest.mark.slow

CLUSTER_KEY = b"k" * 32
PASSPHRASE = "open sesame"


# --- files -----------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    "options",
    [
        ["-t", "ed25519"],
        ["-t", "ecdsa", "-b", "384"],
        ["-t", "rsa", "-b", "2048"],
        ["-t", "rsa", "-b", "2048", "-m", "PEM"],
        ["-t", "ecdsa", "-m", "PKCS8"],
    ],
    ids=" ".join,
)
@pytest.mark.parametrize("passphrase", ["", PASSPHRASE], ids=["open", "encrypted"])
def test_keys_generated_by_ssh_keygen_are_read(tmp_path: Path, options: list[str], passphrase: str) -> None:
    path = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", *options, "-N", passphrase, "-f", path], check=True)
    given = passphrase.encode() or None
    private, line = read_ssh_key(path.read_bytes(), given)
    assert line == " ".join(path.with_suffix(".pub").read_text().split()[:2])
    assert split_keys(private) == {line: private} and read_ssh_key(private)[1] == line
    for wrong in ((b"wrong", "passphrase"), (None, "--passphrase-file")) if passphrase else ((b"x", "no passphrase"),):
        with pytest.raises(ConfigError, match=wrong[1]):
            read_ssh_key(path.read_bytes(), wrong[0])


@pytest.mark.parametrize(
    ("options", "told"),
    [(["-t", "rsa", "-b", "1024"], "2048"), (["-t", "dsa"], "Ed25519, ECDSA or RSA")],
    ids=["short", "dsa"],
)
def test_weak_and_malformed_host_keys_are_refused(tmp_path: Path, options: list[str], told: str) -> None:
    path = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", *options, "-N", "", "-f", path], check=True)
    with pytest.raises(ConfigError, match=told):
        read_ssh_key(path.read_bytes())
    for wrong in (path.with_suffix(".pub").read_bytes(), b"", b"x" * 100_000, path.read_bytes()[:200]):
        with pytest.raises(ConfigError):
            read_ssh_key(wrong)


def test_several_keys_are_joined_into_one_value_and_split_again() -> None:
    keys = [make_ssh_key(kind) for kind in ("ssh-ed25519", "ecdsa-sha2-nistp521", "ssh-ed25519")]
    assert list(split_keys(join_keys(data for data, _ in keys)).items()) == [(line, data) for data, line in keys]
    for wrong in (
        b"",
        keys[0][0][1:],
        keys[0][0] + b"x",
        b"-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\n-----END OPENSSH PRIVATE KEY-----\n",
    ):
        with pytest.raises(ValueError, match="SSH private key"):
            split_keys(wrong)


# --- changing them ---------------------------------------------------------------------------------------------------
class Cluster(World):
    """A cluster with real host keys, and what HostKeys asks of its node."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        private, line = make_ssh_key()
        self.machine._db.execute("UPDATE host_keys SET line = ?", (line,))
        self.machine._db.execute(
            "UPDATE settings SET value = ? WHERE key = 'sealed_host_key'", (seal(CLUSTER_KEY, HOST_KEY, private),)
        )
        self.first = line
        self.role = "leader"
        self.now_ms = 0
        self.meanwhile = list[str]()
        driver = SimpleNamespace(is_leader=lambda: self.role == "leader")
        self.keys = HostKeys(self.state, self, self, driver, lambda: self.now_ms)  # type: ignore[arg-type]

    def present(self) -> bytes:
        return CLUSTER_KEY

    def host_keys(self) -> Any:
        return split_keys(unseal(CLUSTER_KEY, HOST_KEY, self.machine.settings.sealed_host_key))

    async def barrier(self, *, timed: bool = False) -> None:
        await super().barrier()

    async def value(self, command: c.Command) -> dict[str, Any]:
        if self.meanwhile:
            await self.keys.change(ADD, [make_ssh_key(self.meanwhile.pop())])
        return await super().value(command)

    def states(self) -> list[tuple[str, str]]:
        return [(key.kind, key.state) for key in self.machine.host_keys.list()]


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


async def settled() -> None:
    await trio.lowlevel.checkpoint()


async def test_the_api_rotates_and_only_keys_in_use_stay_sealed(cluster: Cluster) -> None:
    client = Client(HostKeysApi(cluster, cluster.keys, settled).operations())  # type: ignore[arg-type]
    (first,) = (await client.get("/api/v1/hostkeys"))["host_keys"]
    assert (first["line"], first["state"], first["current_from"]) == (cluster.first, "current", None)
    await client.do("POST", "/api/v1/hostkeys", {"type": "ecdsa"})
    before = await client.get("/api/v1/hostkeys")
    assert await client.do("POST", "/api/v1/hostkeys", {"type": "ecdsa"}) == before, "there is one"
    keys = (await client.do("POST", "/api/v1/hostkeys/rotation", {"overlap_s": 60}))["host_keys"]
    assert sorted(key["state"] for key in keys) == ["current", "current", "next", "next"]
    assert set(cluster.host_keys()) == {key["line"] for key in keys}
    keys = (await client.do("DELETE", "/api/v1/hostkeys/rotation"))["host_keys"]
    assert set(cluster.host_keys()) == {key["line"] for key in keys if key["state"] == "current"}
    assert cluster.first not in cluster.host_keys(), "the old one is gone"
    private, line = make_ssh_key()
    await client.do("POST", "/api/v1/hostkeys", {"private_key": private.decode()})
    assert line in cluster.host_keys()
    for body in ({}, {"type": "x"}, {"private_key": "x"}, {"type": "rsa", "private_key": private.decode()}):
        assert (await client.refused("POST", "/api/v1/hostkeys", body))[0] == 400
    assert (await client.refused("DELETE", "/api/v1/hostkeys?fingerprint=SHA256:x"))[0] == 404


async def test_two_changes_at_once_lose_no_key(cluster: Cluster) -> None:
    cluster.meanwhile = ["ecdsa-sha2-nistp384"]
    await cluster.keys.change(ADD, [make_ssh_key("ecdsa-sha2-nistp256")])
    assert {line.split()[0] for line in cluster.host_keys()} == {
        "ssh-ed25519",
        "ecdsa-sha2-nistp256",
        "ecdsa-sha2-nistp384",
    }


async def test_the_leader_records_all_initial_host_keys_in_the_state(cluster: Cluster, autojump_clock: Any) -> None:
    """The first entry names one key; those sealed beside it are in use and shown from the start."""
    keys = make_host_keys()
    cluster.machine._db.execute("UPDATE host_keys SET line = ?", (keys[0][1],))
    cluster.machine._db.execute(
        "UPDATE settings SET value = ? WHERE key = 'sealed_host_key'",
        (seal(CLUSTER_KEY, HOST_KEY, join_keys(private for private, _ in keys)),),
    )
    lines = [line for _, line in keys]
    listed = cluster.machine.host_keys.list
    assert [key.line for key in cluster.keys.list()] == lines and len(listed()) == 1
    ssh = WorkerSettings(cluster.state, cluster.host_keys, list, SimpleNamespace(live={}))  # type: ignore[arg-type]
    greeting = ssh.greet(Worker())  # type: ignore[arg-type]
    assert greeting.host_keys == [private for private, _ in keys] and not greeting.next_host_keys
    cluster.role = "follower"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.keys.run)
        await trio.sleep(3 * LOOK_EVERY_S)
        assert len(listed()) == 1
        cluster.role = "leader"
        await trio.sleep(3 * LOOK_EVERY_S)
        assert {(key.line, key.state) for key in listed()} == {(line, "current") for line in lines}
        assert set(cluster.host_keys()) == set(lines)
        nursery.cancel_scope.cancel()


async def test_the_leader_ends_the_overlap(cluster: Cluster, autojump_clock: Any) -> None:
    cluster.role = "follower"
    await cluster.keys.change("rotate", [make_ssh_key()], overlap_ms=1000)
    (due_ms,) = {key.due_ms for key in cluster.machine.host_keys.list() if key.due_ms}
    waiting = cluster.states()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.keys.run)
        for cluster.role, cluster.now_ms in (("follower", due_ms), ("leader", due_ms - 1)):
            await trio.sleep(3 * LOOK_EVERY_S)
            assert cluster.states() == waiting
        cluster.now_ms = due_ms
        await trio.sleep(3 * LOOK_EVERY_S)
        assert sorted(state for _, state in cluster.states()) == ["current", "previous"]
        nursery.cancel_scope.cancel()


# --- workers ---------------------------------------------------------------------------------------------------------
class Worker:
    """Remembers what it was told; `trouble` of them fail first."""

    def __init__(self, trouble: int = 0) -> None:
        self.number, self.worker_settings, self.trouble, self.told, self.link = 1, -1, trouble, list[Any](), self

    async def request(self, settings: Settings) -> None:
        await trio.lowlevel.checkpoint()
        assert isinstance(settings, Settings)
        if self.trouble:
            self.trouble -= 1
            raise RaftmftError("the worker is not ready")
        self.told.append((settings.algorithms, len(settings.host_keys), len(settings.next_host_keys)))


async def test_every_worker_receives_each_change_of_host_keys_and_algorithms(
    cluster: Cluster, autojump_clock: Any
) -> None:
    steady = Worker()
    late = Worker(trouble=3)
    workers = SimpleNamespace(live={1: steady, 2: late})
    missing = False

    def private() -> Any:
        if missing:
            raise KeyMissing("not here yet")
        return cluster.host_keys()

    ssh = WorkerSettings(cluster.state, private, list, workers)  # type: ignore[arg-type]
    greeted = Worker()
    assert ssh.greet(greeted).host_keys == list(cluster.host_keys().values())  # type: ignore[arg-type]
    workers.live[3] = greeted
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ssh.run)
        await ssh.settled()
        assert (steady.told, late.told, greeted.told) == ([("modern", 1, 0)], [("modern", 1, 0)], [])
        await cluster.keys.change("rotate", [make_ssh_key()], overlap_ms=1000)
        await ssh.settled()
        assert [worker.told[-1] for worker in workers.live.values()] == 3 * [("modern", 1, 1)]
        missing = True
        cluster.ok(c.ConfigSet("ssh.algorithms", "compat"))
        with trio.move_on_after(5) as waited:
            await ssh.settled()
        assert waited.cancelled_caught and steady.told[-1] == ("modern", 1, 1), "it waits for the key"
        missing = False
        await ssh.settled()
        assert [worker.told[-1] for worker in workers.live.values()] == 3 * [("compat", 1, 1)]
        nursery.cancel_scope.cancel()


async def test_a_worker_that_waits_for_its_node_is_logged_once(cluster: Cluster, autojump_clock: Any, caplog) -> None:
    caplog.set_level("INFO", "raftmft.node.workers.settings")
    worker = Worker(trouble=100)
    await WorkerSettings(cluster.state, cluster.host_keys, list, SimpleNamespace(live={1: worker})).settled()
    assert worker.told and caplog.text.count("has not applied the new settings") == 1
