"""Pull jobs in the state machine: one run at a time, each file once, and files that stay in their directory."""

import json
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_4, Verdict
from raftmft.core.outcome import Code
from raftmft.core.pulls import records, registry
from raftmft.core.pulls.files import Mark, RemoteFile
from raftmft.core.pulls.jobs import InvalidSetting
from raftmft.core.pulls.runs import PullRunReport
from raftmft.features.transfers.reports.records import origin_of
from tests.support.core.machine_world import HOUR_MS, path
from tests.support.core.pulls_world import SETTINGS, Pulling, remote
from tests.support.core.tenant_world import change

pytestmark = [pytest.mark.slow, pytest.mark.contract(12)]

A = remote("a.csv")
B = remote("b.csv", 20)


@pytest.fixture
def w(tmp_path, monkeypatch):  # patched limits must last until the replay
    world = Pulling(tmp_path / "state")
    yield world
    assert world.replayed().digest() == world.machine.digest()
    world.db.close()
    world.machine.close()


def test_a_file_and_its_record_are_one_entry_that_cannot_be_repeated(w):
    w.rule(on=("upload", "login"))
    w.connect()
    small = remote("small", 3)
    empty = remote("empty", 0)
    w.take(A)
    assert w.record(A).number == w.index
    for file in (small, empty):
        w.ok(w.putting(file))
    for file in (A, small, empty):
        assert w.record(file).state == "taken"
        assert w.refused(w.creating(file)) == w.refused(w.putting(file)) == Code.CONFLICT
    assert w.events() == ["upload /:f/a.csv 10", "upload /:f/small 3", "upload /:f/empty 0"]
    assert (w.job.taken_files, w.job.taken_bytes, w.job.records, w.machine.pulls.run(w.run).taken) == (3, 13, 3, 3)

    w.rule("exact", names="a.csv")
    w.take(A._replace(mtime=1001))
    assert w.events("exact") == ["upload /:f/a (2).csv 10"]
    assert w.sizes("f") == {"a.csv": 10, "a (2).csv": 10, "small": 3, "empty": 0}, "a changed file is a new file"


def test_a_reassigned_run_refuses_its_former_member_and_resumes_on_the_new_one(w):
    w.connect()
    stale = w.attempt_now
    upload = w.ok(w.creating(A))["upload"]
    w.checkpoint(w.session, upload, 4)
    late = [
        w.publishing(A, upload),
        w.putting(B),
        c.PullEnd(*stale),
        c.PullLogin(*stale, "x"),
        c.PullMark(*stale, Mark.REMOVED, ()),
    ]
    w.ok(c.PullAssign(*stale, "id-n2"))
    assert [w.refused(command) for command in late] == [Code.NO_SESSION] * 2 + [Code.CONFLICT] * 3

    w.connect()
    w.do("set folder f", quota_bytes=9)
    assert w.refused(w.creating(A)) == Code.QUOTA, "the rest of the file must fit before it is opened again"
    w.do("set folder f", quota_bytes=0)
    assert w.ok(w.creating(A._replace(mtime=2)))["offset"] == 0
    resumed = w.ok(w.creating(A))
    assert resumed["offset"] == 4
    w.take(A, upload=resumed["upload"])
    assert w.sizes("f") == {"a.csv": 10}


def test_another_url_ends_the_attempt_and_its_partial_uploads_but_keeps_the_records(w):
    def set_connection(**spec):
        w.ok(c.ConnectionSet("bank", json.dumps(spec), b"", w.machine.connections.get("bank").version))

    w.connect()
    w.take(B)
    w.checkpoint(w.session, w.ok(w.creating(A))["upload"], 4)
    set_connection(url="sftp://u@bank.example", note="the same server")
    assert w.attempt_now == (w.run, 1)
    set_connection(url="sftp://u@other.example")
    assert w.attempt_now == (w.run, 2)
    w.connect()
    assert (w.ok(w.creating(A))["offset"], w.record(B).state) == (0, "taken")


def test_a_file_without_a_time_or_an_etag_starts_again(w):
    w.connect()
    timeless = remote("a", mtime=None)
    w.checkpoint(w.session, w.ok(w.creating(timeless))["upload"], 4)
    assert w.ok(w.creating(timeless))["offset"] == 0


@pytest.mark.parametrize("ending", ["abandoned", "edited", "removed", "expired"])
def test_a_partial_upload_gives_its_quota_back(w, ending):
    w.connect()
    w.checkpoint(w.session, w.ok(w.creating(A))["upload"], 4)
    w.edit(patterns="*.csv")
    assert w.machine.catalog.total_partial_bytes() == 4
    if ending == "abandoned":
        w.mark(Mark.ABANDONED, A)
    elif ending == "edited":
        w.edit(target="/g")
    elif ending == "removed":
        w.ok(c.PullJobRemove("in"))
    else:
        w.now_ms += 25 * HOUR_MS
        w.ok(c.NoOp())
    assert w.machine.catalog.total_partial_bytes() == 0


def test_remote_names_and_links_do_not_lead_out_of_the_directory(w):
    w.ok(c.Symlink(w.ann, path("f/link"), b"d"))
    w.ok(c.Symlink(w.ann, path("f/a.csv"), b"d/secret"))
    w.connect()
    for name in ("../x", "a/../../x", "..\\x", "x\0y", "/x", "a//b", ".", "", "x" * 256):
        assert w.refused(w.putting(remote(name))) == Code.BAD_NAME, name
    assert w.refused(w.putting(RemoteFile(b"/etc/passwd", 1, 1))) == Code.BAD_NAME
    assert w.refused(w.putting(remote("link/x"))) == w.refused(c.Mkdir(w.session, path("f/link/y"))) == Code.PERMISSION
    w.take(A)
    w.take(remote("M\udcfcller"))
    assert {b"a (2).csv", b"M\xfcller"} < set(w.names("f"))
    w.edit(if_exists="replace")
    w.connect()
    assert w.refused(w.creating(A._replace(size=11))) == Code.PERMISSION
    assert w.names("f/d") == []


def test_a_remote_directory_does_not_lead_into_a_folder_that_is_mounted_below_the_target(w):
    w.edit(target="/", recursive=True)
    w.connect()
    assert w.refused(w.putting(remote("f/a.csv"))) == w.refused(c.Mkdir(w.session, path("f/new"))) == Code.PERMISSION
    w.take(remote("f"))
    assert w.record(remote("f")).target == "/f (2)"


def test_nothing_is_stored_while_the_target_leads_to_another_location(w):
    w.connect()
    publishing = w.publishing(A)
    w.do("revoke group all", folder="f")
    for command in (publishing, w.putting(B), c.Mkdir(w.session, path("f")), c.PullLogin(*w.attempt_now, "x")):
        assert "leads to /ann/f instead of /:f" in w.apply(command).rejection.text


def test_an_existing_name_is_numbered_skipped_or_replaced_as_configured(w):
    w.connect()
    upload = w.ok(w.creating(A))["upload"]
    w.put(w.ann, "f/a.csv", 7)
    w.take(A, upload=upload)
    assert w.record(A).target == "/f/a (2).csv"
    w.edit(if_exists="skip")
    w.connect()
    assert w.refused(w.creating(A._replace(size=11))) == Code.EXISTS
    w.edit(if_exists="replace")
    w.connect()
    w.take(A._replace(size=12))
    assert w.sizes("f") == {"a.csv": 12, "a (2).csv": 10}


def test_a_file_refused_by_a_quota_name_pattern_or_permission_leaves_no_record(w):
    w.do("set folder f", quota_bytes=15)
    w.do("set user ann", names="*.csv")
    w.connect()
    assert (w.refused(w.putting(B)), w.refused(w.creating(remote("a.exe")))) == (Code.QUOTA, Code.PERMISSION)
    w.take(A)
    w.policy(write_once_s=3600)
    w.edit(if_exists="replace")
    w.connect()
    assert w.code(w.creating(A._replace(size=1))) == Code.PERMISSION
    w.limit("read,list")
    assert w.refused(w.creating(remote("c.csv", 1))) == Code.PERMISSION
    assert w.job.records == 1


def test_only_a_file_that_has_passed_its_inspection_counts_as_taken(w):
    passed = w.rule(on=("inspect",), hold=True)
    w.connect()
    good, bad, dropped, refused, doubtful = (remote(name) for name in "vwxyz")
    for file in (good, bad, dropped):
        w.take(file, verdict=Verdict())
        assert (w.record(file).state, w.refused(w.creating(file))) == ("held", Code.CONFLICT)
    w.mark(Mark.REMOVED, good)
    assert w.refused(c.PullForget("in", good.path)) == Code.CONFLICT
    w.ok(c.HeldVerdict(w.record(good).number, passed))
    w.ok(c.HeldVerdict(w.record(bad).number, Verdict((), "r", "a virus")))
    w.ok(c.HeldDecide(w.record(dropped).number, False, "root"))
    w.take(refused, verdict=Verdict((), "r", "a virus"))
    w.take(doubtful, verdict=Verdict((), "r", "no answer", True))
    assert [w.record(file).state for file in (good, bad, dropped, refused)] == ["taken", *["refused"] * 3]
    assert "a virus" in w.record(bad).detail and w.record(dropped).detail == "the file was dropped by root"
    assert w.record(doubtful).state == "held"
    assert (w.job.taken_files, w.machine.pulls.run(w.run).taken, w.machine.pulls.run(w.run).taken_bytes) == (1, 2, 20)


def test_a_failure_report_never_changes_whether_a_file_is_stored_and_doubles_the_retry_delay(w):
    w.connect()
    w.take(A)
    for file, state in ((A, "failed"), (A, "skipped"), (B, "taken")):
        w.ok(c.PullNote(*w.attempt_now, file.encode(), state, "no"))
    assert (w.record(A).state, w.record(B)) == ("taken", None)
    pauses = []
    for _ in range(5):
        w.ok(c.PullNote(*w.attempt_now, B.encode(), "failed", "quota", 3000))
        pauses.append(w.record(B).retry_ms - w.now_ms)
        w.now_ms += max(1000, pauses[-1])
    assert pauses == [0, 1000, 2000, 3000, 3000]
    w.take(B)
    assert (w.record(B).state, w.job.records) == ("taken", 2)


def test_a_record_lasts_until_its_file_has_long_been_missing_or_is_removed_or_forgotten(w):
    w.connect()
    w.take(A)
    w.take(B)
    w.edit(patterns="*.csv", schedule="", target="/g")
    w.mark(Mark.EXPIRED, A, B)
    w.mark(Mark.MISSING, A, B)
    w.now_ms += records.FORGET_AFTER_MS - 1
    w.mark(Mark.EXPIRED, A, B)
    w.mark(Mark.SEEN, B)
    assert w.job.records == 2
    w.now_ms += 1
    w.mark(Mark.EXPIRED, A, B)
    assert (w.record(A), w.record(B).state) == (None, "taken")

    w.mark(Mark.REMOVED, B)
    w.connect()
    w.take(B)
    assert w.ok(c.PullForget("in", B.path)) == {"files": 1}
    w.connect()
    w.take(B)
    assert len(w.sizes("g")) == 2


def test_the_number_of_records_is_bounded(w, monkeypatch):
    monkeypatch.setattr(records, "MAX_RECORDS", 3)
    monkeypatch.setattr(records, "MAX_REMOVED_RECORDS", 1)
    w.connect()
    files = [remote(name) for name in "wxyz"]
    for file in files[:3]:
        w.take(file)
    assert w.refused(w.creating(files[3])) == Code.LIMIT
    w.mark(Mark.REMOVED, *files[:2])
    w.take(files[3])
    assert [record.path for record in w.machine.pulls.files(w.job.id)] == [b"out/z", b"out/y", b"out/x"]


def test_the_history_of_removed_files_is_scanned_for_one_file_in_256(w, monkeypatch):
    monkeypatch.setattr(records, "MAX_REMOVED_RECORDS", 1)
    w.connect()
    files = sorted(
        (remote(f"{number}") for number in range(2000)), key=lambda file: file.key(w.job.settings.connection)
    )
    for file in files[-3:]:
        w.take(file)
        w.mark(Mark.REMOVED, file)
    assert len(w.machine.pulls.files(w.job.id)) == 3
    w.take(files[0])
    w.mark(Mark.REMOVED, files[0])
    assert [record.path for record in w.machine.pulls.files(w.job.id)] == [files[0].path]


def test_runs_do_not_overlap_and_each_scheduled_time_runs_once(w):
    w.start(is_scheduled=True)
    assert w.refused(c.PullBegin("in", "id-n2", w.now_ms + 1)) == w.refused(c.PullBegin("in", "id-n2")) == Code.CONFLICT
    w.end()
    assert w.refused(c.PullBegin("in", "id-n2", w.now_ms)) == Code.CONFLICT
    w.connect()
    w.edit(enabled=False)
    assert (w.machine.pulls.run(w.run).state, w.machine.sessions.get(w.session)) == ("cancelled", None)
    assert w.refused(c.PullBegin("in", "id-n2", w.now_ms + 1)) == Code.CONFLICT
    w.start()
    for _ in range(registry.MAX_ATTEMPTS):
        w.ok(c.PullAssign(*w.attempt_now, "id-n2"))
    assert "interrupted 20 times" in w.job.error


def test_idle_polls_and_lasting_failures_fill_neither_the_history_nor_the_audit_log(w):
    before = w.machine.audit.count
    for error in ["", "", "", "down", "down", "down", "", ""]:
        w.start(is_scheduled=True)
        w.end(error, report=PullRunReport(listed=4).encode())
    assert [(run.error, run.repeats) for run in w.machine.pulls.runs(w.job.id)] == [("", 1), ("down", 2), ("", 2)]
    assert (w.machine.audit.count - before, w.job.failures, w.job.failed_runs) == (2, 3, 0)
    for _ in range(registry.MAX_ENDED_RUNS):
        w.start()
        w.end()
    assert len(w.machine.pulls.runs(w.job.id)) == registry.MAX_ENDED_RUNS


def test_a_temporary_failure_is_retried_a_few_times(w):
    w.start(is_scheduled=True)
    w.end("down", wants_retry=True)
    pauses = []
    while retry_ms := w.job.retry_ms:
        pauses.append(retry_ms - w.now_ms)
        w.now_ms = retry_ms
        w.run = w.ok(c.PullBegin("in", "id-n1", retry_ms))["run"]
        w.end("down", wants_retry=True)
    assert tuple(pauses) == registry.RETRY_PAUSES_MS


def test_a_session_of_a_job_is_not_a_login_of_its_user(w):
    w.do("set user bob", networks="10.0.0.0/8", protocols="https", max_sessions=1)
    for session in w.machine.sessions.page(user="bob"):
        w.ok(c.Logout(session.id, "closed"))
    uid = w.machine.users.get("bob").uid
    last = w.machine.sessions.last_login(uid)
    w.now_ms += 1000
    w.edit(user="bob")
    w.connect()
    w.take(A)
    assert (w.machine.sessions.last_login(uid), w.machine.sessions.reached_limit("bob")[0]) == (last, "")
    assert w.machine.sessions.get(w.session).protocol == "pull"


def test_a_job_stops_with_its_user_and_does_not_pass_to_another_of_that_name(w):
    def problem():
        return w.apply(c.PullLogin(*w.attempt_now, "192.0.2.9:22")).rejection.text

    w.user("cy")
    w.edit(user="cy", target="/")
    w.connect()
    w.ok(c.UserSet("cy", enabled=False))
    assert "is disabled" in problem()
    assert w.refused(w.putting(A)) in (Code.DISABLED, Code.NO_SESSION)
    w.ok(change("remove user cy"))
    assert "was removed" in problem()
    w.user("cy")
    w.edit(patterns="*.csv")
    assert "another account has that name" in problem()
    w.edit(binds_user=True)
    w.connect()
    w.take(A)
    assert w.names("", "cy") == [b"a.csv"]


def test_a_restored_cluster_cancels_its_runs_and_starts_none(w):
    w.connect()
    w.ok(c.ClusterPause("a backup", "snapshot", 1, 1))
    assert (w.machine.pulls.run(w.run).state, w.job.restored_ms) == ("cancelled", w.now_ms)
    assert w.refused(c.PullBegin("in", "id-n1")) == Code.CONFLICT


def test_a_job_needs_its_connection(w):
    assert w.refused(c.PullJobSet("other", 0, replace(SETTINGS, connection="none").encode())) == Code.NOT_FOUND
    assert w.refused(c.PullJobSet("other", 0, "[]")) == Code.INVALID
    assert [one.name for one in w.machine.connections.references("bank")] == ["in"]


@pytest.mark.parametrize(
    ("field", "changes"),
    [
        ("source", {"source": "a/../b"}),
        ("target", {"target": "a\\b"}),
        ("source", {"source": "a\r\nDELE b"}),
        ("patterns", {"patterns": "a/*.csv"}),
        ("marker", {"marker": "{{name}}"}),
        ("marker", {"marker": "{{nam}}.ok"}),
        ("move_to", {"after": "move"}),
        ("move_to", {"move_to": "done"}),
        ("move_to", {"after": "move", "move_to": "./out/"}),
        ("move_to", {"after": "move", "move_to": "/home/u/out/done", "recursive": True}),
        ("move_to", {"after": "move", "source": "a/b", "move_to": "a", "recursive": True}),
        ("after", {"after": "burn"}),
        ("stable_for_s", {"stable_for_s": -1}),
    ],
)
def test_bad_settings_name_their_field(field, changes):
    with pytest.raises(InvalidSetting) as caught:
        replace(SETTINGS, **changes).check(RELEASE_0_4)
    assert caught.value.field == field


def test_the_timeline_and_the_receipt_name_the_job_the_connection_and_the_remote_path(w):
    passed = w.rule(on=("inspect",), hold=True, names="b.*")
    w.connect()
    w.ok(w.putting(A))
    w.take(B, verdict=Verdict())
    w.ok(c.HeldVerdict(w.index, passed))
    w.take(refused := remote("b.exe"), verdict=Verdict((), "r", "a virus"))
    for transfer, file in zip(w.transfers(), (A, B, refused), strict=True):
        remote_path = file.path.decode()
        assert f"Fetched from {remote_path} on the connection bank by the job in" in [
            step.text for step in w.timeline(transfer).steps
        ]
        assert (transfer.protocol, origin_of(w.machine.audit, transfer)) == ("pull", ("in", "bank", remote_path))


@pytest.mark.parametrize("level", [12, 13])
def test_content_may_differ_from_the_listed_size_from_level_13(request, monkeypatch, level):
    rise = Pulling.rise
    monkeypatch.setattr(Pulling, "rise", lambda world, *_: rise(world, level))
    w = request.getfixturevalue("w")
    real = remote("real", 15)
    w.connect()
    manifest = w.putting(real).manifest
    outcomes = [w.apply(replace(w.putting(real), spec=w.spec(A))), w.apply(replace(w.publishing(B), manifest=manifest))]
    assert [bool(outcome.ok) for outcome in outcomes] == [level == 13] * 2
    assert [(record := w.record(file)) and record.size for file in (A, B)] == [15 if level == 13 else None] * 2
