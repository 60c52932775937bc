"""The state remembers who has begun to replace a file, until that user has finished."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.overwrites import GUARD_MS
from tests.support.core.machine_world import World, path
from tests.support.core.tenant_world import Tenants, change


@pytest.fixture
def w():
    """ann has begun to replace her file "a" by FTP, and her session has ended."""
    world = Tenants(":memory:")
    world.rise()
    world.do("set user ann", protocols="all")
    world.put(world.login(), "a")
    for _ in range(2):
        session = ftp_login(world)
        world.begin(session, "a", truncate=True)
        world.ok(c.Logout(session))
    return world


def ftp_login(w):
    return w.ok(c.FtpLogin("id-n1", w.machine.members.epoch("id-n1"), "ann", "192.0.2.1:5000", "password",
                           w.machine.users.get("ann").credential, protocol="ftps", is_tls=True))["session"]


def rows(w):
    return w.machine._db.execute("SELECT count(*) FROM overwrites").fetchone()[0]


def overwrite(w, name="a", after_ms=0):
    namespace = w.machine.namespace
    found = namespace.find("ann", path(name))
    return w.machine.uploads.overwrites.get(namespace.view("ann").uid, found.inode, found.parent, found.name,
                                            w.machine._state.stamp_ms + after_ms)


def test_there_is_one_row_for_each_file_and_user_which_applies_only_to_the_name_of_the_upload(w):
    assert rows(w) == 1 and overwrite(w, after_ms=9 * GUARD_MS).hides_size
    w.ok(c.Rename(w.login(), path("a"), path("b")))
    assert overwrite(w, "b") is None


def test_new_names_and_appends_leave_no_row(w):
    w.put(w.login(), "b")
    w.begin(ftp_login(w), "b", truncate=False, append=True)
    w.begin(ftp_login(w), "new", truncate=True)
    assert rows(w) == 1


def test_a_refused_overwrite_shows_the_size_and_is_guarded_for_a_day(w):
    w.ok(c.EndUpload(session := w.login(), w.begin(session, "a", truncate=True)["upload"], keep=False))
    assert overwrite(w) == (0, False, b"") and overwrite(w, after_ms=GUARD_MS) is None


def test_a_note_that_arrives_after_the_file_has_changed_has_no_effect(w):
    old, parent = w.stat("a"), w.machine.namespace.find("ann", path("a")).parent
    w.put(session := w.login(), "a", seed=2)
    w.ok(c.NoteOverwrite(session, parent, b"a", old["id"], old["version"], True, b"late"))
    assert rows(w) == 0


def test_level_12_records_only_ftp_and_its_rows_survive_the_upgrade():
    w = World(":memory:")
    w.rise(12)
    w.user("ann")
    w.ok(change("set user ann", protocols="all"))
    for name, session in ("a", ftp_login(w)), ("b", w.login()):
        w.put(session, name)
        w.begin(session, name, truncate=True)
    assert (overwrite(w), overwrite(w, "b")) == ((0, True, b""), None)
    w.rise()
    assert (overwrite(w), overwrite(w, "b")) == ((0, True, b""), None)


def rename_over(w):
    w.put(session := w.login(), "b")
    w.ok(c.Rename(session, path("b"), path("a"), replace=True))


@pytest.mark.parametrize("ending", [
    lambda w: w.put(w.login(), "a", seed=2), lambda w: w.ok(c.Remove(w.login(), path("a"))), rename_over,
    lambda w: w.do("remove user ann", force=True)], ids=["replaced", "removed", "renamed over", "user removed"])
def test_the_row_goes_with_the_old_version_or_the_user(w, ending):
    ending(w)
    assert rows(w) == 0
