"""The state remembers who has begun to replace a file, until that user has finished."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs import attempts
from raftmft.core.manifest import Manifest
from raftmft.core.old_logs.overwrites import GUARD_MS
from raftmft.wire.worker.names import GUARDED, OLD_VERSION
from raftmft.wire.worker.sender_facts import SenderFacts
from tests.support.core.machine_world import World, path
from tests.support.core.tenant_world import change

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]


@pytest.fixture
def w():
    """ann has begun to replace her file "a" by FTP, and her session has ended. The feature level is 13."""
    world = World(":memory:")
    world.rise(13)
    world.user("ann")
    world.ok(change("set user ann", protocols="all"))
    world.put(world.login(), "a")
    for _ in range(2):
        session = ftp_login(world)
        world.begin(session, "a", truncate=True)
        world.ok(c.Logout(session))
    return world


def ftp_login(w):
    return w.ok(
        c.FtpLogin(
            "id-n1",
            w.machine.members.epoch("id-n1"),
            "ann",
            "192.0.2.1:5000",
            "password",
            w.machine.users.get("ann").credential,
            protocol="ftps",
            is_tls=True,
        )
    )["session"]


def rows(w, table="overwrites"):
    return w.machine._db.execute(f"SELECT count(*) FROM {table}").fetchone()[0]


def overwrite(w, name="a", after_ms=0):
    namespace = w.machine.namespace
    found = namespace.find("ann", path(name))
    return w.machine.uploads.overwrites.get(
        namespace.view("ann").uid,
        w.login(),
        found.inode,
        found.parent,
        found.name,
        w.machine._state.stamp_ms + after_ms,
    )


def test_an_unfinished_overwrite_is_recorded_once_and_does_not_follow_a_rename(w):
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
    assert overwrite(w)[:3] == (0, False, b"") and overwrite(w, after_ms=GUARD_MS) is None


def test_an_overwrite_report_that_arrives_after_the_file_has_changed_is_ignored(w):
    old = w.stat("a")
    parent = w.machine.namespace.find("ann", path("a")).parent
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
    assert (overwrite(w)[:3], overwrite(w, "b")) == ((0, True, b""), None)
    w.rise()
    assert (overwrite(w)[:3], overwrite(w, "b")) == ((0, True, b""), None)


def rename_over(w):
    w.put(session := w.login(), "b")
    w.ok(c.Rename(session, path("b"), path("a"), replace=True))


@pytest.mark.parametrize(
    "ending",
    [
        lambda w: w.put(w.login(), "a", seed=2),
        lambda w: w.ok(c.Remove(w.login(), path("a"))),
        rename_over,
        lambda w: w.ok(change("remove user ann", force=True)),
    ],
    ids=["replaced", "removed", "renamed over", "user removed"],
)
def test_the_record_is_deleted_with_the_old_version_or_the_user(w, ending):
    ending(w)
    assert rows(w) == 0


def ssh_login(w, software, host="192.0.2.1"):
    return w.ok(
        c.ClientLogin(
            "id-n1",
            w.machine.members.epoch("id-n1"),
            "ann",
            f"{host}:5000",
            "password",
            w.machine.users.get("ann").credential,
            client=f"SSH-2.0-{software}",
        )
    )["session"]


def answers(w, name, after_ms=0):
    """What FTP, OpenSSH and paramiko get for a size query."""
    facts = SenderFacts(w.machine.namespace, w.machine.uploads, w.machine.tombstones)
    caveats = [
        facts.of_entry("ann", session, path(name), w.stat(name), w.now_ms + after_ms)
        for session in (ftp_login(w), ssh_login(w, "OpenSSH_9.2"), ssh_login(w, "paramiko"))
    ]
    return [
        {GUARDED: "true", OLD_VERSION: "error" if caveat.progress is None else caveat.progress}[caveat.kind]
        for caveat in caveats
    ]


@pytest.mark.parametrize("level", [13, 14])
def test_a_record_without_a_sender_affects_only_the_clients_that_need_it_and_only_for_a_day(w, level):
    w.put(session := ssh_login(w, "OpenSSH_9.2"), "b")
    begun = w.begin(session, "b", truncate=True)
    w.ok(c.Checkpoint(session, begun["upload"], Manifest(5, 0, bytes(32)), begun["placement"]))
    w.ok(c.Logout(session))
    if level == 14:
        w.rise()
        assert len(w.machine.unfinished.of_session(w.login(), 0, 10)) == 2
    assert (answers(w, "a"), answers(w, "b")) == (["error", 0, "true"], ["true", 4, "true"])
    assert answers(w, "a", GUARD_MS) == answers(w, "b", GUARD_MS) == ["true"] * 3
    resume = c.BeginUpload(ssh_login(w, "OpenSSH_9.2"), path("b"), create=False, truncate=True, exclusive=True)
    assert w.ok(resume)["size"] == 5


def test_records_of_upload_attempts_are_bounded_and_expire_unless_an_overwrite_is_unfinished(w):
    w.rise()
    for number in range(attempts.MAX_SENDERS + 2):
        w.begin(session := ssh_login(w, "any", f"192.0.2.{number}"), "new", truncate=True)
        w.ok(c.Logout(session))
    assert rows(w, "attempts") == attempts.MAX_SENDERS + 1
    w.now_ms += 2 * attempts.GUARD_MS
    assert overwrite(w) and rows(w, "attempts") == 1
    w.ok(change("remove user ann", force=True))
    assert rows(w, "attempts") == 0
