"""SSH host keys in the state: one current key of each type, successors that wait, and never none in use."""

from __future__ import annotations

import base64
import struct
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.credentials.host_keys import ADD, LEAD, MAX_PREVIOUS, REMOVE, ROTATE, after
from raftmft.core.outcome import Code
from tests.support.core.machine_world import BOOTSTRAP, MEMBERS, World, key_line

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000


def ed25519(seed: int) -> str:
    return key_line(seed, comment="").rstrip()


def ecdsa(seed: int) -> str:
    blob = b"".join(
        struct.pack(">I", len(f)) + f for f in (b"ecdsa-sha2-nistp256", b"nistp256", b"\4" + bytes([seed]) * 64)
    )
    return f"ecdsa-sha2-nistp256 {base64.b64encode(blob).decode()}"


FIRST = ed25519(1)


@pytest.fixture
def world(tmp_path: object) -> World:
    made = World(f"{tmp_path}/state.db", bootstrap=False)
    made.ok(replace(BOOTSTRAP, host_public_key=FIRST))
    return made


def change(world: World, what: str, *lines: str, overlap_ms: int = 0) -> c.HostKeyChange:
    settings = world.machine.settings
    sealed = b"sealed %d" % world.index
    return c.HostKeyChange(what, lines, overlap_ms, settings.host_keys_at, settings.key, sealed, "op")


def keys(world: World) -> dict[str, str]:
    return {key.line: key.state for key in world.machine.host_keys.list()}


def test_a_cluster_begins_with_one_key(world: World) -> None:
    assert keys(world) == {FIRST: "current"}
    assert (world.machine.settings.host_public_key, world.machine.settings.host_keys_at) == (FIRST, 0)


def test_a_new_key_replaces_only_the_current_key_of_the_same_type(world: World) -> None:
    command = change(world, ADD, ecdsa(1))
    world.ok(command)
    assert keys(world) == {FIRST: "current", ecdsa(1): "current"}
    assert world.machine.settings.sealed_host_key == command.sealed_host_key
    record = world.last()
    assert (record["kind"], record["user"]) == ("admin", "op") and record["target"].startswith("hostkey add SHA256:")
    world.ok(change(world, ADD, ed25519(2)))
    assert keys(world) == {FIRST: "previous", ecdsa(1): "current", ed25519(2): "current"}
    assert world.refused(change(world, ADD, ed25519(2))) == Code.EXISTS
    world.ok(change(world, ADD, FIRST))
    assert keys(world) == {FIRST: "current", ecdsa(1): "current", ed25519(2): "previous"}, "an old one can come back"


def test_rotated_keys_become_current_only_after_the_overlap(world: World) -> None:
    world.ok(change(world, ADD, ecdsa(1)))
    world.ok(change(world, ROTATE, ed25519(2), ecdsa(2), overlap_ms=DAY_MS))
    assert keys(world) == {FIRST: "current", ecdsa(1): "current", ed25519(2): "next", ecdsa(2): "next"}
    assert {key.due_ms for key in world.machine.host_keys.list()} == {0, world.now_ms + DAY_MS}
    assert world.refused(change(world, ROTATE, ed25519(3), overlap_ms=DAY_MS)) == Code.CONFLICT
    world.ok(change(world, REMOVE, ecdsa(2)))
    world.ok(change(world, LEAD))
    assert keys(world) == {FIRST: "previous", ecdsa(1): "current", ed25519(2): "current"}
    assert world.refused(change(world, LEAD)) == Code.NOT_FOUND
    world.ok(change(world, ROTATE, ed25519(3)))
    assert keys(world)[ed25519(3)] == "current", "without an overlap at once"


@pytest.mark.parametrize(
    "command",
    [
        c.HostKeyChange(ADD, (ed25519(2),), 0, 7, "", b"s"),
        c.HostKeyChange(ADD, (ed25519(2),), 0, 0, "other", b"s"),
        c.HostKeyChange(ADD, (ed25519(2),), 0, 0, "", b""),
        c.HostKeyChange(ADD, (), 0, 0, "", b"s"),
        c.HostKeyChange(ADD, ("sk-ssh-ed25519@openssh.com AAAA",), 0, 0, "", b"s"),
        c.HostKeyChange(ROTATE, (ed25519(2), ed25519(3)), 5, 0, "", b"s"),
        c.HostKeyChange(ROTATE, (ed25519(2),), 400 * DAY_MS, 0, "", b"s"),
        c.HostKeyChange(ROTATE, (ed25519(2),), -1, 0, "", b"s"),
        c.HostKeyChange("else", (FIRST,), 0, 0, "", b"s"),
        c.HostKeyChange(REMOVE, (ed25519(2),), 0, 0, "", b"s"),
        c.HostKeyChange(REMOVE, (FIRST,), 0, 0, "", b"s"),
    ],
)
def test_invalid_or_stale_host_key_changes_are_refused(world: World, command: c.HostKeyChange) -> None:
    """Also what was sealed before another change, or with another cluster key; and the last key is never removed."""
    assert world.refused(command) in (Code.CONFLICT, Code.INVALID, Code.NOT_FOUND)


def test_previous_keys_are_bounded(world: World) -> None:
    for seed in range(2, 2 * MAX_PREVIOUS):
        world.now_ms += 1
        world.ok(change(world, ADD, ed25519(seed)))
    previous = [line for line, state in keys(world).items() if state == "previous"]
    assert previous == [ed25519(seed) for seed in range(MAX_PREVIOUS - 1, 2 * MAX_PREVIOUS - 1)]


def test_the_cluster_key_cannot_bring_back_older_host_keys(world: World) -> None:
    """It was sealed anew while a host key was changed."""
    at = world.machine.settings.host_keys_at
    world.ok(change(world, ADD, ecdsa(1)))
    rotate = c.KeyRotate("", "k1", b"host", b"ca", 0, at)
    assert world.refused(rotate) == Code.CONFLICT
    world.ok(replace(rotate, host_keys=world.machine.settings.host_keys_at))


def test_a_recovered_or_restored_cluster_keeps_its_host_keys_unless_it_gets_a_new_one(world: World) -> None:
    world.ok(change(world, ADD, ecdsa(1)))
    world.ok(c.Refound("recover", MEMBERS[0], 5, "new id", "", "key2", b"host 2", b"ca 2"))
    assert set(keys(world)) == {FIRST, ecdsa(1)}
    before = world.machine.settings.host_keys_at
    world.ok(c.Refound("restore", MEMBERS[0], 5, "id 3", "key2", "key3", b"host 3", b"ca 3", ed25519(5)))
    assert keys(world) == {ed25519(5): "current"} and world.machine.settings.host_keys_at > before


def test_algorithm_and_host_key_changes_that_would_lock_users_out_are_refused(world: World) -> None:
    def fips() -> str:
        outcome = world.apply(c.ConfigSet("ssh.algorithms", "fips"))
        return "" if outcome.rejection is None else outcome.rejection.text

    assert "raftmft hostkey add ecdsa" in fips()
    world.ok(change(world, ADD, ecdsa(1)))
    world.user("ann", keys=(key_line(1),))
    world.user("bob", keys=(key_line(2), ecdsa(2)))
    world.user("cyd", keys=(key_line(3),), password_hash="hash")
    world.user("dan")
    assert "(ann)" in fips()
    assert world.machine.options.get("ssh.algorithms") == "modern", "nothing is left of what was refused"
    world.ok(c.UserSet("ann", enabled=False))
    assert fips() == ""
    assert world.refused(change(world, REMOVE, ecdsa(1))) == Code.CONFLICT
    world.ok(change(world, REMOVE, FIRST))


def test_the_predicted_keys_match_the_result_of_a_rotation(world: World) -> None:
    rows = world.machine.host_keys.list()
    world.ok(change(world, ROTATE, ed25519(2), overlap_ms=5))
    assert world.machine.host_keys.list() == after(rows, ROTATE, (ed25519(2),), 5, world.now_ms)
