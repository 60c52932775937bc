"""When sent files and drafts are deleted, and how retention, inspection, quotas and rules treat private storage."""

import pytest

from raftmft.core import commands as c
from raftmft.core.links.records import DAY_MS
from raftmft.core.links.sendings.clock import DISTRUST_MS, DeletionClock
from raftmft.core.links.sendings.expiry import ENTRIES_AT_ONCE, MAX_DEPTH
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.policies import MAX_GAP_MS
from raftmft.core.retention.forecast import forecast
from raftmft.core.state import Refuse
from tests.support.core import ftp_sessions, inspections
from tests.support.core.links_world import Linking
from tests.support.core.machine_world import content, path
from tests.support.core.pulls_world import Pulling, remote

pytestmark = pytest.mark.slow
HOUR_MS = DAY_MS // 24


class Deleting(Linking):
    def __init__(self, file):
        super().__init__(file)
        self.expiry = self.machine.sendings.expiry
        self.rows = self.machine.catalog.rows
        self.uid = self.machine.users.get("ann").uid

    def draft(self, *files, kind="share"):
        self.number = self.ok(c.DraftCreate(self.ann, kind))["id"]
        directory = f".raftmft-sendings/{self.number}"
        for name in files:
            self.put(self.ann, f"{directory}/{name}")
        return directory

    def request(self, *files):
        link = self.send(directory := self.draft(kind="request"), kind="request")
        for name in files:
            self.put(self.visit(link), f"{directory}/{name}")
        return directory, link

    def settle(self):
        """Does what the leader does, and returns the number of steps."""
        self.ok(c.RetentionStep(self.uid))
        for steps in range(20):
            if not self.expiry.has_work(self.now_ms):
                return steps
            self.ok(c.SendingsExpire())
        raise AssertionError("something stays due")

    def run(self, hours):
        self.settle()
        for _ in range(hours * HOUR_MS // MAX_GAP_MS):
            self.now_ms += MAX_GAP_MS
            self.settle()

    def content(self, link):
        return self.expiry.content_of(link)[0]

    def usage(self):
        tables = ("inodes WHERE kind = 1", "uploads", "partials", "resumable", "held", "sendings")
        return (
            self.rows("SELECT files, file_bytes, partial_bytes FROM users"),
            [self.rows(f"SELECT count(*) FROM {table}") for table in tables],
        )

    def audited(self):
        return [record["outcome"] for record in self.machine.audit.query(kind="retention")]

    def share_root(self):
        self.grant("user ann", "all", "g", "/")


@pytest.fixture
def w(tmp_path):
    world = Deleting(tmp_path / "state.db")
    yield world
    world.machine.close()


def test_content_is_deleted_on_its_date_even_after_a_revocation(w):
    before = w.usage()
    link = w.send(w.draft("a", "a", "b"))
    w.ok(c.ShareLinkRevoke(link, w.ann))
    w.run(23)
    assert w.content(link) == "stored"
    w.run(1)
    assert (w.content(link), w.usage()) == ("deleted", before)
    assert sorted(w.audited()) == ["expired", "expired", f"link {link}: storage deleted"]
    assert not w.expiry.has_work(w.now_ms + DAY_MS)


def test_an_open_file_survives_the_deletion_of_the_content_of_its_link(w):
    link = w.send(directory := w.draft("a"))
    w.ok(c.OpenRead(w.visit(link), path(f"{directory}/a")))
    w.run(24)
    assert w.content(link) == "deleted"
    assert w.rows("SELECT i.size FROM opens JOIN inodes i ON i.id = inode") == [(10,)]


def test_a_large_draft_is_deleted_in_steps_with_its_unfinished_uploads(w):
    before = w.usage()
    directory = w.draft(*range(ENTRIES_AT_ONCE + 1))
    for depth in range(1, MAX_DEPTH + 3):
        w.ok(c.Mkdir(w.ann, path(directory + "/d" * depth)))
    for name in ("0", "d/running"):
        w.checkpoint(w.ann, w.begin(w.ann, f"{directory}/{name}")["upload"], 5)
    w.checkpoint(w.ann, cut := w.begin(w.ann, f"{directory}/cut")["upload"], 5)
    w.ok(c.EndUpload(w.ann, cut, True))
    w.checkpoint(w.ann, w.ok(w.resumable(w.ann, f"{directory}/tus", True))["upload"], 5)
    inspections.rule(w, hold=True)
    inspections.hold(w, f"{directory}/d/pending")
    assert w.refused(c.SendingDelete(w.bob, w.number)) == Code.NOT_FOUND
    w.ok(c.SendingDelete(w.ann, w.number))
    assert w.refused(w.sending(directory)) == Code.NOT_FOUND
    assert w.refused(c.Mkdir(w.ann, path(f"{directory}/new"))) == Code.PERMISSION
    assert w.settle() == 3
    assert w.usage() == before


def test_a_draft_lasts_a_day_after_its_last_upload(w):
    w.ok(c.Mkdir(w.ann, path(directory := w.draft() + "/d")))
    upload = w.begin(w.ann, f"{directory}/slow")["upload"]
    w.run(25)
    w.publish(w.ann, upload)
    w.run(23)
    assert w.names(directory) == [b"slow"]
    w.run(1)
    assert "removed with the abandoned draft" in w.audited()


def test_interrupted_uploads_do_not_keep_a_draft(w):
    before = w.usage()
    directory = w.draft("a")
    for begun in (w.begin(w.ann, f"{directory}/cut"), w.ok(w.resumable(w.ann, f"{directory}/tus", True))):
        w.checkpoint(w.ann, begun["upload"], 5)
    w.put(ftp := ftp_sessions.login(w), f"{directory}/blocks")
    w.begin(ftp, f"{directory}/blocks", truncate=False, append=True)
    for session in (w.ann, ftp):
        w.ok(c.Logout(session, "connection lost"))
    w.run(25)
    assert w.usage() == before


def test_a_rolled_back_ftp_upload_to_a_draft_goes_to_the_trash(w):
    name = w.draft("a") + "/a"
    ftp = ftp_sessions.login(w)
    w.publish(ftp, w.begin(ftp, name, truncate=True, append=True)["upload"], 20)
    w.ok(c.EndUpload(ftp, w.begin(ftp, name, truncate=False)["upload"], keep=True))
    (record,) = w.machine.audit.query(kind="partial")
    assert record["outcome"].endswith("the blocks are in the trash") and w.rows("SELECT 1 FROM kept")


def test_an_administrator_restores_received_files_from_the_trash_of_the_home(w):
    w.ok(c.RetentionSet("/ann", trash_s=3600))
    directory, link = w.request("a", "b")
    trash = w.machine.user_trash
    assert trash.terms(w.ann, path(directory)) == (3600, False, False, False)
    w.ok(c.Remove(w.ann, path(f"{directory}/a")))
    w.ok(c.SendingDelete(w.ann, link=link))
    assert trash.trash(w.ann, None, 10) == ([], None)
    for name in "ab":
        w.ok(c.FileRestore(f"/ann/{directory}/{name}", to=f"/ann/back/{name}"))
    assert w.names("back") == [b"a", b"b"]


def test_only_an_administrator_restores_an_expired_sending(w):
    w.send(directory := w.draft("a"))
    w.run(24)
    assert w.machine.user_trash.trash(w.ann, None, 10) == ([], None)
    assert w.refused(c.FileRestore(f"/ann/{directory}/a")) == Code.INVALID
    w.ok(c.FileRestore(f"/ann/{directory}/a", to="/ann/back/a"))
    assert w.names("back") == [b"a"]


def test_a_sent_draft_and_an_ordinary_link_are_not_deleted_by_mistake(w):
    link = w.send(w.draft("a"))
    assert w.refused(c.SendingDelete(w.ann, w.number)) == Code.EXISTS
    assert w.refused(c.SendingDelete(w.bob, link=link)) == Code.NOT_FOUND
    assert w.refused(c.SendingDelete(w.ann, link=w.link("out"))) == Code.NOT_FOUND
    visitor = w.visit(link)
    assert w.ok(c.SendingDelete(w.ann, link=link))["sessions"] == [visitor]


def test_received_files_stay_until_they_are_taken_and_only_then_begin_to_age(w):
    directory, link = w.request("a")
    sent = w.send(w.draft("b"))
    policy = c.RetentionSet("/ann", expire_s=7200, archive="/:g")
    w.ok(policy)
    w.run(23)
    assert w.names(f".raftmft-sendings/{w.number}") == [b"b"]
    assert forecast(w.machine._db, policy, w.now_ms).expiring_files == 0
    w.run(2)
    assert (w.content(sent), w.expiry.content_of(link)) == ("deleted", ("stored", 0))
    assert not w.expiry.has_work(w.now_ms + DAY_MS)
    w.ok(w.move(f"{directory}/a", "in/a"))
    w.run(1)
    assert (w.content(link), w.names("in")) == ("deleted", [b"a"])
    w.run(2)
    assert w.names("in") == []


def test_an_ended_request_waits_for_a_pending_file(w):
    directory, link = w.request()
    verdict = inspections.rule(w, hold=True)
    visitor = w.visit(link)
    upload = w.begin(visitor, f"{directory}/a")["upload"]
    w.ok(c.ScreenedPublish(visitor, upload, content(20), w.placement, "d", c.Attrs(), 0, False, inspections.NONE))
    pending = w.index
    w.run(25)
    w.ok(c.HeldVerdict(pending, verdict))
    assert w.names(directory) == [b"a"]


@pytest.mark.parametrize("held", ["/ann", "/ann/{}/b"])
def test_a_hold_defers_the_whole_deletion_until_its_release(w, held):
    link = w.send(directory := w.draft("a", "b"))
    w.ok(c.HoldAdd("case", held.format(directory)))
    w.ok(c.SendingDelete(w.ann, link=link))
    w.run(25)
    assert (w.content(link), w.names(directory)) == ("held", [b"a", b"b"])
    assert w.audited().count(f"link {link}: deletion deferred by a legal hold") == 1
    w.release("case")
    assert w.content(link) == "deleted"


def test_a_write_once_period_defers_the_deletion(w):
    w.ok(c.RetentionSet("/ann", write_once_s=30 * 3600))
    link = w.send(w.draft("a"))
    w.run(29)
    assert w.content(link) == "held"
    w.run(3)
    assert w.content(link) == "deleted"


def test_a_clock_jump_that_is_corrected_deletes_nothing(w):
    link = w.send(w.draft("a"))
    for jump_ms in (0, 365 * DAY_MS, -365 * DAY_MS):
        w.now_ms += jump_ms
        w.run(7)
        assert w.content(link) == "stored"
    w.run(4)
    assert w.content(link) == "deleted"


def test_the_clock_catches_up_despite_repeated_outages():
    clock = DeletionClock().at(1).at(30 * DAY_MS)
    for _ in range(DISTRUST_MS // MAX_GAP_MS):
        assert clock.lag_ms
        clock = clock.at(clock.stamp_ms + HOUR_MS)
    assert clock.time_ms == clock.stamp_ms


def test_nothing_expires_while_a_restored_cluster_is_paused(w):
    link = w.send(w.draft("a"))
    w.ok(c.ClusterPause("backup", "snapshot", w.now_ms, w.index))
    w.run(25)
    assert w.content(link) == "stored"
    w.ok(c.ClusterResume())
    w.settle()
    assert w.content(link) == "deleted"


def test_a_later_user_of_the_same_name_inherits_nothing(w):
    w.send(w.draft("a"))
    w.request("b")
    w.settle()
    w.ok(c.UserRemove("ann"))
    w.user("ann")
    w.run(1)
    assert (w.rows("SELECT * FROM sendings"), w.names()) == ([], [])
    assert not w.expiry.has_work(w.now_ms + DAY_MS)


@pytest.mark.parametrize(
    ("has_shared_root", "conditions", "scanned"),
    [
        (True, {"folders": ["g"]}, [True, True]),
        (True, {"path": "/:g/Sent"}, [True, False]),
        (False, {"path": "Received"}, [False, True]),
        (False, {"exclude": [".*"]}, [True, True]),
        (False, {"folders": ["g"]}, [False, False]),
        (True, {"users": ["bob"]}, [False, False]),
    ],
)
def test_inspection_of_the_root_or_the_former_directories_applies(w, has_shared_root, conditions, scanned):
    if has_shared_root:
        w.share_root()
    inspections.rule(w, **conditions)
    requested, link = w.request()
    found = []
    for session, directory in ((w.ann, w.draft()), (w.visit(link), requested)):
        upload = w.begin(session, f"{directory}/a")["upload"]
        outcome = w.apply(c.Publish(session, upload, content(5), w.placement, "d"))
        found.append(not outcome.ok and outcome.rejection.code == Code.UNINSPECTED)
    assert found == scanned


def test_a_rename_in_a_draft_does_not_avoid_inspection(w):
    w.share_root()
    inspections.rule(w, folders=["g"], names="*.exe", exclude=["tmp"])
    directory = w.draft("a.txt")
    w.ok(c.Mkdir(w.ann, path(f"{directory}/tmp")))
    w.put(w.ann, f"{directory}/tmp/b.exe")
    for old, new, code in (("a.txt", "a.exe", Code.UNINSPECTED), ("tmp", "bin", Code.CONFLICT)):
        assert w.refused(c.Rename(w.ann, path(f"{directory}/{old}"), path(f"{directory}/{new}"), False)) == code


def test_the_quota_of_a_shared_root_applies_unless_the_user_has_one(w):
    for name in ("out/a", "out/sub/b", "secret", "in/old.csv"):
        w.ok(c.Remove(w.ann, path(name)))
    w.share_root()
    w.do("set folder g", quota_bytes=25)
    with pytest.raises(Refuse, match="quota of 25 bytes"):
        w.machine.share_links.drafts.check_space(w.ann, 26, 1)
    directory = w.draft("a", "b")
    upload = w.begin(w.ann, f"{directory}/c")["upload"]
    assert w.code(c.Publish(w.ann, upload, content(10), w.placement, "d")) == Code.QUOTA
    w.do("set user ann", quota_bytes=100)
    w.put(w.ann, f"{directory}/c")


def test_rules_and_restores_do_not_reach_the_storage(w):
    w.ok(c.RetentionSet("/ann", trash_s=3600))
    w.ok(c.Remove(w.ann, path("secret")))
    directory = w.draft("a")
    version = w.index
    w.rule()
    w.put(w.ann, "new")
    for target in (f"/ann/{directory}/b", f"/ann/\\x2e{directory[1:]}/b"):
        assert w.code(w.action(1, "copy", target)) == Code.INVALID
        assert w.refused(c.FileRestore("/ann/secret", to=target)) == Code.INVALID
        assert w.refused(c.RestorePut(w.uid, target, target, 0, 0o755, 0, 0)) == Code.INVALID
    resent = c.ResentFile(1, version, f"/ann/{directory}/a", 10, "")
    with pytest.raises(Refuse, match="private"):
        w.machine.resends.stored(resent)
    run = w.ok(c.RuleRunBegin("r", "/ann"))["run"]
    assert "rules do not take" in w.ok(c.RuleRun("r", run, ((resent.location, version, False),)))["skipped"][0]
    assert not w.apply(c.Link(w.ann, path(f"{directory}/a"), path("second-name"))).ok


def test_a_pull_job_does_not_write_into_a_draft(tmp_path):
    w = Pulling(tmp_path / "state.db")
    w.do("set group all", links="share")
    w.edit(target=f"/.raftmft-sendings/{w.ok(c.DraftCreate(w.ann, 'share'))['id']}")
    w.connect()
    assert "is private" in w.apply(w.putting(remote("a"))).rejection.text
    w.machine.close()
