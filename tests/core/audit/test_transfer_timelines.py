"""The transfer index makes one row of each upload and download, and follows each file.

Real commands write the records.
"""

import pytest

from raftmft.core import commands as c
from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import LOCATIONS
from raftmft.core.command import FULL_BACKUPS, Verdict
from raftmft.core.fs.partials import EXPIRE_AFTER_MS
from raftmft.core.inspection.commands import HeldDecide, HeldVerdict, ScreenedRename
from raftmft.core.retention.commands import FileRestore
from raftmft.core.rules.commands import EventRetry
from raftmft.features.transfers import timeline
from tests.support.core.ftp_sessions import login
from tests.support.core.machine_world import World, content, path
from tests.support.core.renames import renaming
from tests.support.core.retention_world import HOUR
from tests.support.core.transfers_world import Indexed, digest

pytestmark = pytest.mark.slow

BAD = Verdict((), "r", "a virus")
DOUBT = Verdict((), "r", "no answer", True)


@pytest.fixture
def w(tmp_path, monkeypatch, request):
    """After each test, the index must equal one that was built in other batches, as on another node."""
    if hasattr(request, "param"):
        monkeypatch.setattr(Indexed, "rise", lambda self: World.rise(self, request.param))
    world = Indexed(tmp_path / "state.db")
    yield world
    world.check_batches(monkeypatch)
    world.db.close()


at_level_9 = pytest.mark.parametrize("w", [FULL_BACKUPS], indirect=True)
at_both_levels = pytest.mark.parametrize("w", [FULL_BACKUPS, FULL_BACKUPS + 1], indirect=True)


# --- rows ------------------------------------------------------------------------------------------------------------
def test_a_transfer_shows_its_user_file_and_client(w):
    user = w.machine.users.get("ann")
    session = w.ok(
        c.ClientLogin(
            "id-n1",
            w.machine.members.epoch("id-n1"),
            "ann",
            "192.0.2.7:1",
            "publickey",
            user.credential,
            client="SSH-2.0-WinSCP",
        )
    )["session"]
    w.send("f/d/a.csv", 7, session)
    (one,) = w.transfers()
    assert (one.id, one.time_ms, one.user, one.name, one.path, one.location, one.size, one.digest) == (
        str(w.index),
        w.now_ms,
        "ann",
        "a.csv",
        "/f/d/a.csv",
        "/:f/d/a.csv",
        7,
        digest(7),
    )
    assert (one.address, one.client, one.member, one.session) == ("192.0.2.7:1", "SSH-2.0-WinSCP", "id-n1", session)
    assert w.timeline(0).steps[0].text == "Uploaded to /:f/d/a.csv (7 B) by ann from 192.0.2.7:1 with SSH-2.0-WinSCP"


def test_an_upload_with_fsyncs_is_one_transfer_and_an_overwrite_is_another(w):
    upload = w.begin(w.ann, "a", truncate=True)["upload"]
    w.publish(w.ann, upload, 5, goes_on=True)
    first = w.transfers()[0].id
    w.publish(w.ann, upload, 9, digest=digest(9))
    assert [(one.id, one.size, one.record_index) for one in w.transfers()] == [(first, 9, w.index)]
    w.send("a")
    assert w.story(0) == ["uploaded /ann/a", "replaced /ann/a", []]
    assert w.timeline(0).steps[1].transfer == w.transfers()[1].id


@at_both_levels
def test_a_transfer_with_a_temporary_name_is_shown_under_its_final_name(w):
    w.send("f/a.csv", 0)
    placeholder = w.transfers()[0]
    w.send("f/a.csv.filepart")
    assert len(w.rows(name="a.csv")) == 2, "an unfinished upload is found by the name that it is meant to get"
    w.ok(w.move("f/a.csv.filepart", "f/a.csv", replace=True))
    assert w.rows() == w.rows(name="a.csv") == ["upload /:f/a.csv ok"] and not w.rows(name="*.filepart")
    assert w.story(placeholder) == ["uploaded /:f/a.csv.filepart", "renamed /:f/a.csv", ["/:f/a.csv"]]


def test_an_upload_that_cannot_get_its_final_name_has_failed_until_it_does(w):
    for name in ("a.filepart", "b"):
        w.send(name)
        published = w.transfers()[0].record_index
        w.report(f"/{name}", "exists", "operation_failed", detail="rename to /a: a exists")
    assert w.rows() == ["upload /ann/a.filepart failed exists", "upload /ann/b ok"]
    assert w.story(0) == ["uploaded /ann/a.filepart", "refused /ann/a.filepart failed", ["/ann/a.filepart"]]
    w.ok(w.move("a.filepart", "a"))
    assert w.rows()[0] == "upload /ann/a ok" and w.transfers()[0].record_index == published
    w.send("c.filepart")
    w.ok(c.Remove(w.ann, path("c.filepart")))
    w.report("/c.filepart", "permission", "operation_failed", detail="rename to /c: no")
    assert w.rows(failed=True) == ["upload /ann/c.filepart failed permission"], "the client has cleaned up first"


def test_the_configured_temporary_names_apply_and_other_prompt_renames_are_found(w):
    w.ok(c.ConfigSet("upload.temporary_names", "*.wip"))
    for name in ("a.wip", "b.tmp"):
        w.send(name)
        w.now_ms += 60_000
        w.ok(w.move(name, f"{name[0]}.csv"))
    assert w.rows(name="*.csv") == ["upload /ann/a.csv ok", "upload /ann/b.tmp ok"]


@pytest.mark.parametrize(("source", "target"), [("f/a.5c0de1f2", "f/a"), ("f/stage/a", "f/a")])
def test_an_upload_that_is_renamed_at_once_is_one_transfer_with_its_event(w, source, target):
    w.rule()
    w.ok(c.Mkdir(w.ann, path("f/stage")))
    w.send(source)
    w.ok(w.move(source, target))
    (event,) = w.machine.events.page(rule="r")
    w.attempt(event.id)
    assert w.events() == ["upload /:f/a 10"]
    assert [(one.location, one.delivery) for one in w.transfers()] == [("/:f/a", "done")]
    assert w.rows(name=source.rpartition("/")[2]) == ["upload /:f/a ok"], "it is found by its first name too"


@pytest.mark.parametrize(("has_left", "shown"), [(False, "/ann/b"), (True, "/ann/a")])
def test_a_rename_in_another_session_belongs_to_the_upload_until_the_first_one_ends(w, has_left, shown):
    w.send("a")
    if has_left:
        w.ok(c.Logout(w.ann))
    w.ok(w.move("a", "b", w.login()))
    assert w.rows() == [f"upload {shown} ok"]


def test_an_upload_whose_directory_is_renamed_at_once_is_one_transfer_with_its_event(w):
    w.rule()
    w.ok(c.Mkdir(w.ann, path("f/stage")))
    w.send("f/stage/a")
    w.ok(w.move("f/stage", "f/ready"))
    (event,) = w.machine.events.page(rule="r")
    w.attempt(event.id)
    assert [one.delivery for one in w.transfers()] == ["done"]
    assert w.story(0) == ["uploaded /:f/stage/a", "moved /:f/ready/a", "action /:f/ready/a", ["/:f/ready/a"]]


def test_prompt_appends_are_one_transfer_and_a_later_one_is_another(w):
    w.send("a", 10)
    for size, pause_ms in ((20, 4000), (30, 4000), (40, 60_000)):
        w.now_ms += pause_ms
        w.publish(w.ann, w.begin(w.ann, "a", truncate=False)["upload"], size, digest=digest(size))
    assert [one.size for one in w.transfers()] == [30, 40]
    assert [step.text for step in w.timeline(0).steps[1:-1]] == ["The upload continued, up to 30 B"]


def test_an_upload_that_is_removed_at_once_awaits_no_delivery(w):
    w.rule()
    w.send("f/a")
    w.ok(c.Remove(w.ann, path("f/a")))
    assert w.events() == []
    assert [one.delivery for one in w.transfers()] == [""]
    assert w.story(0) == ["uploaded /:f/a", "deleted /:f/a", []]


def test_an_empty_file_that_is_filled_is_one_transfer_but_not_a_day_later(w):
    for name, pause_s in (("a", 1), ("b", 24 * HOUR)):
        w.send(name, 0)
        w.now_ms += 1000 * pause_s
        w.send(name, 8)
    assert [(one.name, one.size) for one in w.transfers()] == [("a", 8), ("b", 0), ("b", 8)]


@pytest.mark.parametrize("is_report_first", [False, True])
def test_the_records_of_one_failure_are_one_row(w, is_report_first):
    w.policy("/:g", write_once_s=HOUR)
    w.send("g/kept")
    w.rule(on=("inspect",), names="*.exe")

    def both(name, reason, other):
        for step in (lambda: w.report(f"/{name}", reason, label=f"/:{name}"), other)[:: 1 if is_report_first else -1]:
            step()

    upload = w.begin(w.ann, "f/cut")["upload"]
    w.checkpoint(w.ann, upload, 5)
    both("f/cut", "connection lost", lambda: w.ok(c.EndUpload(w.ann, upload)))
    both("g/kept", "retention", lambda: w.code(c.BeginUpload(w.ann, path("g/kept"), truncate=True)))
    for _ in range(2):
        w.send_inspected("f/a.exe", BAD)
    w.report("/f/a.exe", "scan result", times=3, label="/:f/a.exe")
    w.report("/f/a.exe", "quota", label="/:f/a.exe")
    assert w.rows(failed=True) == [
        "upload /:f/cut failed connection lost",
        "upload /:g/kept failed retention",
        *["upload /:f/a.exe failed scan result"] * 3,
        "upload /:f/a.exe failed quota",
    ]
    assert [(one.detail, one.times) for one in w.transfers(name="*.exe")][1:3] == [
        ("refused by r: a virus", 1),
        ("the detail", 1),
    ]


def test_the_late_report_of_a_failure_does_not_swallow_the_next_attempt(w):
    w.send("a", 1)
    w.ok(c.EndUpload(w.ann, w.begin(w.ann, "a", truncate=True)["upload"], False))
    upload = w.begin(w.ann, "a", truncate=True)["upload"]
    w.report("/a", "quota")
    w.publish(w.ann, upload, 2)
    assert [(one.result, one.size) for one in w.transfers()] == [("ok", 1), ("failed", None), ("ok", 2)]


def test_failures_that_share_a_record_share_a_row(w):
    w.report(None, "permission", times=40)
    w.report("/secret", "permission", "download_failed")
    assert [(one.kind, one.location, one.times) for one in w.transfers()] == [
        ("upload", "", 40),
        ("download", "/ann/secret", 1),
    ]
    assert w.timeline(0).steps[0].text == "40 uploads by ann from 192.0.2.1:5000 failed: permission: the detail"


def test_an_upload_in_blocks_that_is_rolled_back_has_failed_and_the_old_file_is_back(w):
    w.send("a", 7)
    ftp = login(w)
    w.publish(ftp, w.begin(ftp, "a", truncate=True, append=True)["upload"], 10, digest=digest(10))
    w.begin(ftp, "a")
    w.ok(c.Logout(ftp, "closed"))
    assert w.rows() == ["upload /ann/a ok", "upload /ann/a failed error"]
    assert (w.story(0)[-2:], w.story(1)[-1]) == (["restored /ann/a", ["/ann/a"]], [])


def test_an_interrupted_upload_refers_to_its_resume_or_expires(w):
    for name in ("a", "b"):
        w.checkpoint(w.ann, w.begin(w.ann, name)["upload"], 5)
    w.ok(c.Logout(w.ann, "closed"))
    session = w.login()
    w.publish(session, w.begin(session, "a")["upload"])
    w.now_ms += EXPIRE_AFTER_MS + 1
    w.login()
    assert w.rows() == [
        "upload /ann/a failed connection lost",
        "upload /ann/b failed connection lost",
        "upload /ann/a ok",
    ]
    first, second, resume = w.transfers()
    assert second.id == f"{first.id}.2"
    assert (w.timeline(0).steps[-1].transfer, w.timeline(2).steps[-1].transfer) == (resume.id, first.id)
    assert w.story(1)[-2:] == ["expired /ann/b", []]


@at_level_9
def test_old_logs_show_the_uploads_that_were_opened_and_never_stored(w):
    w.send("unchanged")
    for name in ("refused", "unchanged", "removed", "renamed.tmp"):
        upload = w.begin(w.ann, name)["upload"]
    opened = str(w.index - 3)
    w.ok(c.Remove(w.ann, path("removed")))
    w.ok(w.move("renamed.tmp", "renamed"))
    w.publish(w.ann, upload)
    w.ok(c.Logout(w.ann, "closed"))
    assert w.rows() == ["upload /ann/unchanged ok", "upload /ann/refused failed error", "upload /ann/renamed ok"]
    assert w.timeline(1).transfer.id == opened


# --- inspection ------------------------------------------------------------------------------------------------------
def test_a_pending_upload_keeps_its_id_whatever_becomes_of_it(w):
    good = w.rule(on=("inspect",), hold=True, quarantine="g")
    a, b, d, e = (w.send_inspected(name) for name in ("f/a.part", "f/b", "f/d/c", "f/e"))
    w.ok(w.move("f/a.part", "f/a"))
    w.ok(HeldVerdict(a, DOUBT))
    assert w.rows(result="pending") == [f"upload /:f/{name} pending" for name in ("a", "b", "d/c", "e")]
    w.ok(c.Logout(w.ann, "closed"))
    w.now_ms += 1000 * HOUR
    w.ok(w.move("f/d", "f/moved", w.bob))
    for command in (
        HeldVerdict(a, good),
        HeldDecide(d, True, "root"),
        HeldDecide(e, False, "root"),
        HeldVerdict(b, BAD),
    ):
        w.ok(command)
    assert [(int(one.id), one.result, one.reason) for one in w.transfers()] == [
        (a, "ok", ""),
        (b, "failed", "scan result"),
        (d, "ok", ""),
        (e, "failed", "scan result"),
    ]
    assert w.story(0) == [
        "uploaded /:f/a.part",
        "scanned /:f/a.part pending",
        "renamed /:f/a",
        "scanned /:f/a retrying",
        "scanned /:f/a",
        "uploaded /:f/a",
        ["/:f/a"],
    ]
    assert [w.timeline(number).locations for number in (1, 2, 3)] == [[f"/:g/{w.index}-ann-b"], ["/:f/moved/c"], []]


def test_a_pending_upload_remains_one_transfer_if_its_user_is_renamed(w):
    good = w.rule(on=("inspect",), hold=True)
    held = w.send_inspected("a")
    w.ok(renaming(w.machine, "ann", "apex"))
    w.ok(HeldVerdict(held, good))
    assert w.rows() == ["upload /ann/a ok"] and w.timeline(0).locations == ["/apex/a"]


def test_the_verdict_at_close_or_at_the_final_rename_is_a_step(w):
    good = w.rule(on=("inspect",), names="*.csv")
    w.send_inspected("f/a.csv", good)
    version = w.send("f/b.csv.filepart")["version"]
    assert w.ok(ScreenedRename(w.ann, path("f/b.csv.filepart"), path("f/b.csv"), True, version, BAD))["refused"]
    w.report("/f/b.csv.filepart", "scan result", "operation_failed", label="/:f/b.csv.filepart")
    assert w.rows(name="*.csv") == ["upload /:f/a.csv ok", "upload /:f/b.csv.filepart failed scan result"]
    assert w.story(0) == ["uploaded /:f/a.csv", "scanned /:f/a.csv", ["/:f/a.csv"]]
    assert [(step.step, step.state) for step in w.timeline(1).steps] == [
        ("uploaded", "ok"),
        ("scanned", "failed"),
        ("deleted", "failed"),
    ]


# --- downloads -------------------------------------------------------------------------------------------------------
def test_each_download_has_its_own_result_and_refers_to_the_upload_that_it_read(w):
    w.send("f/a", 100)
    ends = [w.read("f/a", w.bob), w.read("f/a", ending="checksum"), w.read("f/a", ending="lost", part=(0, 40))]
    w.send("f/a", 50)
    w.ok(c.Logout(w.bob, "closed"))
    w.ok(c.ReadReport(tuple(ends)))
    w.report("/f/a", "connection lost", "download_failed", label="/:f/a")
    old, _, whole, lost = w.transfers()
    assert [(one.id, one.user, one.size, one.result, one.reason) for one in (whole, lost)] == [
        (str(w.index - 1), "bob", 100, "ok", ""),
        (f"{w.index - 1}.2", "ann", 100, "failed", "connection lost"),
    ]
    assert (
        w.story(whole)
        == w.story(old)
        == ["uploaded /:f/a", "downloaded /:f/a", "downloaded /:f/a failed", "replaced /:f/a", []]
    )
    assert [step.transfer for step in w.timeline(whole).steps[:3]] == [old.id, whole.id, lost.id]


@pytest.mark.parametrize(
    ("ending", "reason"),
    [("drained", "ended by server"), ("closed", "connection lost"), ("worker died", "connection lost")],
)
def test_only_the_transfers_that_end_with_their_session_get_the_reason_of_the_server(w, ending, reason):
    w.send("a", 100)
    w.fetch("a", ending="lost", part=(0, 10))
    w.now_ms += 60_000
    w.report("/cancelled", "connection lost")
    w.fetch("a", ending="lost", part=(0, 20))
    w.ok(c.Logout(w.ann, ending))
    assert [one.reason for one in w.transfers()[1:]] == ["connection lost", "connection lost", reason]


def test_a_download_in_segments_is_one_row_and_a_resume_is_a_second(w):
    w.send("a", 100)
    w.fetch("a", part=(0, 60))
    assert w.transfers()[1].detail == "the client closed the file after reading 60 B of 100 B"
    w.fetch("a", part=(60, 100))
    w.fetch("a", ending="lost", part=(0, 60))
    w.fetch("a", part=(60, 100))
    assert w.rows(kind="download") == [
        "download /ann/a ok",
        "download /ann/a failed connection lost",
        "download /ann/a ok",
    ]


def test_a_download_whose_interruption_is_noticed_after_its_resume_is_one_row(w):
    w.send("a", 100)
    stalled = w.read("a", ending="stalled", part=(0, 60))
    w.fetch("a", w.login(), part=(60, 100))
    w.ok(c.ReadReport((stalled,)))
    assert [(one.result, one.detail) for one in w.transfers(kind="download")] == [("ok", "interrupted and resumed")]


def test_a_replayed_open_shows_its_time_and_is_completed_only_by_a_resume(w):
    w.send("a", 100)
    w.ok(c.ConfigSet("audit.opens", "journaled"))
    w.ok(c.OpenJournalBegin("j", "id-n1"))
    opens = w.machine.opens
    began_ms = w.now_ms
    replay = c.OpenJournalReplay("j", ((64, opens.deferred(*opens.look(w.ann, (b"a",)), w.index, began_ms)),))
    w.ok(c.Logout(w.ann))
    w.now_ms += 3_600_000
    w.ok(replay)
    w.ok(replay)
    (one,) = w.transfers(kind="download")
    assert one.result == "failed" and one.detail.endswith(f"it began at {iso(began_ms)}")
    w.fetch("a", w.login(), part=(60, 100))
    assert w.rows(kind="download") == ["download /ann/a failed connection lost", "download /ann/a ok"]


def test_a_copy_on_the_server_is_an_upload_and_no_download(w):
    w.send("a")
    end = w.read("a", part=(0, 0))
    upload = w.begin(w.ann, "b")["upload"]
    w.ok(c.CopyData(session=w.ann, upload=upload, open=end[1], content=content(10), size=10))
    w.publish(w.ann, upload)
    w.ok(c.ReadReport((end,)))
    assert w.rows() == ["upload /ann/a ok", "upload /ann/b ok"]
    assert w.story(0) == ["uploaded /ann/a", "copied /ann/b", ["/ann/a"]]


# --- following a file ------------------------------------------------------------------------------------------------
@at_both_levels
def test_a_file_is_followed_across_users_directories_and_links(w):
    w.grant("user bob", "all", at="/theirs")
    w.send("f/d/a")
    w.fetch("theirs/d/a", w.bob)
    w.ok(c.Mkdir(w.bob, path("theirs/d/x")))
    w.ok(w.move("theirs/d/a", "theirs/d/x/b", w.bob))
    w.ok(w.move("f/d/x", "f/y"))
    w.ok(c.Link(w.ann, path("f/y/b"), path("f/c")))
    w.ok(c.Remove(w.bob, path("f/c")))
    w.ok(w.move("f/y", "mine"))
    w.fetch("mine/b")
    assert w.story(0) == [
        "uploaded /:f/d/a",
        "downloaded /:f/d/a",
        "moved /:f/d/x/b",
        "moved /:f/y/b",
        "copied /:f/c",
        "deleted /:f/c",
        "moved /ann/mine/b",
        "downloaded /ann/mine/b",
        ["/ann/mine/b"],
    ]
    assert bool(w.machine.audit.query(kind=LOCATIONS)) == (w.machine.settings.level > FULL_BACKUPS)


def test_only_a_rename_in_a_shared_folder_gets_a_record_of_its_locations(w):
    w.grant("user bob", "all", at="/never/used")
    w.send("a")
    w.ok(w.move("a", "b"))
    assert not w.machine.audit.query(kind=LOCATIONS)
    w.send("f/d/a")
    w.ok(w.move("never/used/d/a", "got", w.bob))
    assert w.story(1) == ["uploaded /:f/d/a", "moved /bob/got", ["/bob/got"]]


def test_a_user_or_folder_that_is_created_again_inherits_no_files(w):
    for name in ("a", "g/a"):
        w.send(name, session=w.bob)
    w.do("remove user bob", force=True)
    w.do("remove folder g", force=True)
    w.do("add folder g")
    w.do("add user bob", groups=["all"])
    w.grant("group all", "all", "g")
    for name in ("a", "g/a"):
        w.send(name, session=w.login("bob"))
    assert [w.story(number) for number in range(4)] == [
        ["uploaded /bob/a", "deleted /bob/a", []],
        ["uploaded /:g/a", "deleted /:g/a", []],
        ["uploaded /bob/a", ["/bob/a"]],
        ["uploaded /:g/a", ["/:g/a"]],
    ]


def test_trash_restore_archive_and_expiry_are_steps(w):
    w.policy("/:f", trash_s=HOUR, expire_s=3 * HOUR, archive="/:g")
    w.policy("/:g", expire_s=5 * HOUR)
    w.send("f/a")
    w.ok(c.Remove(w.ann, path("f/a")))
    w.send("f/a", 11)
    w.ok(FileRestore("/:f/a", to="/:f/b", actor="root"))
    w.wait(10 * HOUR)
    assert w.story(0) == [
        "uploaded /:f/a",
        "deleted /:f/a",
        "deleted /:f/a",
        "restored /:f/b",
        "expired /:f/a",
        "expired /:g/b",
        "expired /:g/b",
        [],
    ]
    assert "can be restored" in w.timeline(0).steps[2].text
    assert w.story(1) == ["uploaded /:f/a", "expired /:g/a", "expired /:g/a", []]


def test_a_long_timeline_keeps_its_beginning_its_end_and_the_download_that_was_asked_for(w, monkeypatch):
    monkeypatch.setattr(timeline, "MAX_STEPS", 8)
    w.send("a")
    for _ in range(30):
        w.fetch("a")
    w.ok(w.move("a", "b"))
    shown = w.timeline(15)
    assert shown.more and len(shown.steps) <= 8 and shown.locations == ["/ann/b"]
    assert shown.transfer.id in [step.transfer for step in shown.steps] and shown.steps[-1].step == "renamed"


# --- rules -----------------------------------------------------------------------------------------------------------
def test_delivery_is_the_worst_state_of_the_events_until_a_retry_succeeds(w):
    w.rule("one", steps=2)
    w.rule("two")
    w.send("a")
    states = []
    for step in (
        lambda: w.attempt(2),
        lambda: w.attempt(1, "HTTP 503", 1000),
        lambda: w.attempt(1, "HTTP 500"),
        lambda: w.ok(EventRetry((1,))),
        lambda: w.attempt(1),
        lambda: w.attempt(1),
    ):
        step()
        states.append((w.transfers()[0].delivery, len(w.rows(failed=True))))
    assert states == [("waiting", 0), ("retrying", 0), ("failed", 1), ("waiting", 0), ("waiting", 0), ("done", 0)]
    step = w.timeline(0).steps[2]
    assert (step.rule, step.event, step.state, step.text) == (
        "one",
        1,
        "retrying",
        "Rule one, action 1 of 2, attempt 1: webhook https://erp failed and will be retried: HTTP 503",
    )


def test_decryption_moves_and_chained_rules_belong_to_the_upload(w):
    w.rule("decrypt", steps=2, names="*.pgp")
    w.rule("forward", steps=2, names="*.csv", folders=["f"])
    w.send("a.pgp")
    w.act(1, "write", "/:f/a.csv", content=content(30), digest=digest(30), placement=w.placement)
    w.act(1, "delete")
    w.act(2, "move", "/:g/a.csv")
    w.attempt(2, "HTTP 500")
    w.fetch("g/a.csv", w.bob)
    assert [step for step in w.story(0) if "action" not in step] == [
        "uploaded /ann/a.pgp",
        "copied /:f/a.csv",
        "deleted /ann/a.pgp",
        "moved /:g/a.csv",
        "downloaded /:g/a.csv",
        ["/:g/a.csv"],
    ]
    assert [step.rule for step in w.timeline(0).steps if step.step == "action"] == ["decrypt"] * 2 + ["forward"] * 2
    assert w.timeline(0).steps[1].text == "Converted to /:f/a.csv (30 B) by rule decrypt"
    assert [one.delivery for one in w.transfers()] == ["failed", ""]


def test_a_late_action_belongs_to_the_upload_that_caused_it_and_not_to_the_newer_file(w):
    w.rule(names="*.pgp")
    w.send("f/d/a.pgp", 10)
    w.send("f/d/a.pgp", 11)
    w.leave_alone()
    w.act(1, "write", "/:g/a", content=content(30), digest=digest(30), placement=w.placement)
    w.ok(w.move("f/d", "f/e"))
    w.attempt(2, "HTTP 500")
    assert [(one.delivery, w.timeline(one).locations) for one in w.transfers()] == [
        ("done", ["/:g/a"]),
        ("failed", ["/:f/e/a.pgp"]),
    ]


def test_unpacked_files_belong_to_their_archive_although_it_was_replaced(w):
    w.rule(names="*.zip")
    w.send("a.zip", 10)
    w.send("a.zip", 11)
    w.ok(c.EventEntry(1, 0, "", "1", "/:g/a", content=content(30), digest=digest(30), placement=w.placement))
    assert [w.timeline(one).locations for one in w.transfers()] == [["/:g/a"], ["/ann/a.zip"]]
    assert w.timeline(0).steps[-1].text.startswith("Unpacked to /:g/a (30 B) by rule ")


def test_the_delivery_state_of_a_download_rule_belongs_to_the_download(w):
    w.rule(on=("download",))
    w.send("a")
    w.fetch("a")
    w.act(1, "delete")
    assert [one.delivery for one in w.transfers()] == ["none", "done"]
    assert w.story(1) == ["uploaded /ann/a", "downloaded /ann/a", "deleted /ann/a", "action /ann/a", []]


def test_the_delivery_of_a_rule_on_failed_uploads_is_not_that_of_the_file_with_the_same_name(w):
    w.rule(on=("upload-failed",))
    w.send("f/a")
    w.report("/f/a", "quota", label="/:f/a")
    w.attempt(1)
    assert [(one.result, one.delivery) for one in w.transfers()] == [("ok", "none"), ("failed", "")]
    assert [one.rule for one in w.timeline(1).steps if one.step == "action"]
