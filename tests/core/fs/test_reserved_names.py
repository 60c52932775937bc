"""Exclusive create is a lock: one session gets the name, at OPEN, until its upload ends."""

from __future__ import annotations

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import BASELINE, ENCRYPTION
from raftmft.core.outcome import Code
from tests.support.core.machine_world import MEMBERS, World, path

pytestmark = pytest.mark.slow

LOCK = path("lock")


@pytest.fixture
def risen(world: World) -> World:
    """A cluster whose members all know of reserved names."""
    world.rise(ENCRYPTION)
    world.user()
    return world


@pytest.fixture
def sessions(risen: World) -> tuple[int, int]:
    """The holder, on the first member, and another session of the same user, on the second."""
    holder = risen.login()
    other = risen.login(member="id-n2")
    risen.begin(holder, "lock", exclusive=True, truncate=True)
    return holder, other


def grab(session: int, *, truncate: bool = False) -> c.BeginUpload:
    return c.BeginUpload(session, LOCK, exclusive=True, truncate=truncate)


def test_an_exclusive_open_reserves_its_name_against_other_exclusive_opens(
    risen: World, sessions: tuple[int, int]
) -> None:
    for session in sessions:
        for truncate in (False, True):
            assert risen.refused(grab(session, truncate=truncate)) == Code.EXISTS
    assert risen.stat("lock") == Code.NOT_FOUND and risen.names() == [], "it is not published"
    assert risen.begin(sessions[1], "other", exclusive=True)["size"] == 0


@pytest.mark.parametrize("end", ["given up", "removed", "logout", "member dead", "renamed"])
def test_a_name_is_released_when_its_upload_ends_or_is_renamed(
    risen: World, sessions: tuple[int, int], end: str
) -> None:
    holder, other = sessions
    (upload,) = [row[0] for row in risen.machine._db.execute("SELECT id FROM uploads")]
    risen.checkpoint(holder, upload, 10)
    assert risen.refused(grab(other)) == Code.EXISTS, "nor does a partial make it free"
    risen.ok(
        {
            "given up": c.EndUpload(holder, upload),
            "removed": c.Remove(holder, LOCK),
            "logout": c.Logout(holder),
            "member dead": c.ExpireMember("id-n1", risen.machine.members.epoch("id-n1")),
            "renamed": c.Rename(holder, LOCK, path("elsewhere")),
        }[end]
    )
    assert risen.ok(grab(other))["size"] == 0, "what is left of an interrupted upload is not in the way, and not kept"


def test_a_synced_file_keeps_its_name_taken_until_it_is_removed(risen: World, sessions: tuple[int, int]) -> None:
    holder, other = sessions
    (upload,) = [row[0] for row in risen.machine._db.execute("SELECT id FROM uploads")]
    risen.publish(holder, upload, goes_on=True)
    assert risen.refused(grab(other)) == Code.EXISTS
    risen.ok(c.Remove(other, LOCK))
    assert risen.ok(grab(other)), "the holder's handle is one on a removed file now"


def test_a_reserved_name_also_blocks_mkdir_links_and_plain_renames(risen: World, sessions: tuple[int, int]) -> None:
    _, other = sessions
    risen.put(other, "file")
    unfinished = risen.begin(other, "unfinished")["upload"]
    for command in (
        c.Mkdir(other, LOCK),
        c.Symlink(other, LOCK, b"x"),
        c.Link(other, path("file"), LOCK),
        c.Rename(other, path("file"), LOCK),
        c.Rename(other, path("unfinished"), LOCK),
    ):
        assert risen.refused(command) == Code.EXISTS, command
    assert risen.refused(c.Rename(other, path("nothing"), LOCK)) == Code.NOT_FOUND
    risen.ok(c.Rename(other, path("file"), LOCK, replace=True))
    assert risen.stat("lock")["size"] == 10
    risen.publish(other, unfinished)


def test_a_session_that_does_not_ask_for_exclusivity_is_not_blocked(risen: World, sessions: tuple[int, int]) -> None:
    """But the holder hears of it, and so does whoever wants to be alone where somebody writes already."""
    holder, other = sessions
    (upload,) = [row[0] for row in risen.machine._db.execute("SELECT id FROM uploads")]
    risen.put(other, "lock", 20)
    assert risen.refused(c.Publish(holder, upload, c.Manifest(0), risen.placement)) == Code.EXISTS
    risen.begin(other, "plain")
    assert risen.refused(c.BeginUpload(holder, path("plain"), exclusive=True)) == Code.EXISTS


def test_names_are_not_reserved_below_the_required_feature_level(world: World) -> None:
    """As members of before have it; when the level rises, what was begun then goes on."""
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"upgraded", "2", ENCRYPTION))
    world.user()
    one = world.login()
    two = world.login(member="id-n2")
    uploads = [world.ok(grab(session))["upload"] for session in (one, two)]
    assert world.machine.settings.level == BASELINE
    world.ok(c.Symlink(one, LOCK, b"x"))
    world.ok(c.Remove(one, LOCK))
    world.ok(c.FeatureRaise(ENCRYPTION))
    assert world.refused(grab(two)) == world.refused(c.Symlink(one, LOCK, b"x")) == Code.EXISTS
    world.publish(two, uploads[1])
