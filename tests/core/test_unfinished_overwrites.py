"""The state remembers who has begun to replace a file by FTP, for as long as the old version is in place."""

import pytest
from machine_world import path
from tenant_world import Tenants

from raftmft.core import commands as c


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


def test_there_is_one_row_for_each_file_and_user_which_follows_a_rename(w):
    file, uploads = w.stat("a")["id"], w.machine.uploads
    assert (rows(w), uploads.has_unfinished_overwrite("ann", file), uploads.has_unfinished_overwrite("bob", file)) == (
        1, True, False)
    w.ok(c.Rename(w.login(), path("a"), path("b")))
    assert uploads.unfinished_overwrites_in("ann", ()) == [b"b"]


def test_other_protocols_new_names_and_appends_leave_no_row(w):
    w.put(w.login(), "b")
    w.begin(w.login(), "b", truncate=True)
    w.begin(ftp_login(w), "b", truncate=False, append=True)
    w.begin(ftp_login(w), "new", truncate=True)
    assert rows(w) == 1


def rename_over(w):
    w.put(session := w.login(), "b")
    w.ok(c.Rename(session, path("b"), path("a"), replace=True))


@pytest.mark.parametrize("ending", [
    lambda w: w.put(w.login(), "a", seed=2), lambda w: w.ok(c.Remove(w.login(), path("a"))), rename_over,
    lambda w: w.do("remove user ann", force=True)], ids=["replaced", "removed", "renamed over", "user removed"])
def test_the_row_goes_with_the_old_version_or_the_user(w, ending):
    ending(w)
    assert rows(w) == 0
