"""Expected files: what counts as an arrival, when a deadline is missed, and what resolves a miss."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.expectations import deadlines, misses
from raftmft.core.outcome import Code
from raftmft.features.expectations.references import dependents
from raftmft.features.expectations.scheduler import MAX_CAUGHT_UP
from raftmft.node.api.operations import V1
from raftmft.node.config.view import ConfigView
from tests.support.core.expectations_world import Expecting, moment
from tests.support.core.machine_world import content, path

pytestmark = pytest.mark.slow


@pytest.fixture
def x():
    world = Expecting()
    yield world
    world.assert_replays()


# --- deadlines -------------------------------------------------------------------------------------------------------
async def test_a_miss_is_recorded_triggers_matching_rules_and_is_resolved_by_a_late_file(x):
    x.rule("all", on=["file-missed", "file-late"], users=["ann"], folders=["f"], groups=["all"])
    x.rule("of-bob", on=["file-missed"], users=["bob"])
    await x.expect(names="*.csv", user="ann")
    await x.send("01 05:00", "f/a.csv")
    assert (await x.shown())["state"] == "arrived"
    await x.at("01 06:01")
    assert (await x.shown())["state"] == "waiting" and x.misses() == []
    await x.at("02 06:01")
    assert (await x.shown())["state"] == "missed"
    await x.send("02 07:30", "f/b.csv")
    texts = [
        "*.csv from ann in /:f did not arrive by 2027-03-02 06:00 UTC",
        "/:f/b.csv from ann arrived 1 hour 30 minutes late (miss 1)",
    ]
    assert [(one["user"], one["target"], one["outcome"]) for one in x.machine.audit.query(kind="expectation")] == [
        ("ann", "e", f"missed: {texts[0]} (miss 1, deadline 2027-03-02T06:00:00.000Z, names *.csv)"),
        ("ann", "e", f"resolved: {texts[1]}"),
    ]
    assert [(one.rule, one.facts["event"], one.facts["detail"]) for one in x.machine.events.page()][::-1] == [
        ("all", "file-missed", f"e: {texts[0]}"),
        ("all", "file-late", f"e: {texts[1]}"),
    ]
    await x.at("03 06:01")
    assert x.misses() == ["02 resolved", "03 open"], "the late file does not also satisfy the next deadline"


async def test_the_commit_time_decides_and_not_the_time_of_the_check(x):
    for name in "ab":
        await x.expect(name, names=name)
    x.now_ms = moment("01 06:00")
    x.upload("f/a")
    x.now_ms += 1
    x.upload("f/b")
    await x.at("01 09:00")
    assert [(miss.name, miss.state, miss.resolved_ms) for miss in x.machine.expectations.history.page()] == [
        ("b", "resolved", moment("01 06:00") + 1)
    ]


async def test_a_miss_fires_once_across_leaders_and_a_clock_that_steps_back(x):
    await x.expect()
    await x.at("01 06:01")
    due = x.entries[-1].envelope.command
    assert x.ok(due) == {"decided": False}, "a deposed leader's proposal is committed a second time"
    x.leader = x.new_leader()
    await x.at("01 05:00")
    await x.change(note="edited while the clock is behind")
    await x.at("01 06:02")
    assert x.misses() == ["01 open"] and (await x.shown())["deadline"].startswith("2027-03-02T06:00")


async def test_a_leader_whose_clock_is_ahead_cannot_decide_early(x):
    await x.expect()
    x.now_ms = moment("01 05:59")
    await x.leader.look(moment("01 06:01"))
    assert x.misses() == []


async def test_deadlines_continue_after_a_clock_was_a_year_ahead(x):
    await x.expect()
    await x.at("2028-03-01 12:00")
    await x.at("01 12:00")
    await x.send("02 05:00", "f/a")
    await x.send("03 07:00", "f/b")
    assert [
        miss.state
        for miss in x.machine.expectations.history.page(since_ms=moment("02 00:00"), until_ms=moment("09 00:00"))
    ] == ["resolved"]


@pytest.mark.parametrize(
    "days", [("2027-03-27", "2027-03-28", "2027-03-29"), ("2027-10-30", "2027-10-31", "2027-11-01")]
)
async def test_a_skipped_or_repeated_time_is_missed_once(x, days):
    await x.at(f"{days[0]} 12:00")
    await x.expect(by="02:30", zone="Europe/Berlin")
    for time in ("00:15", "00:45", "01:15", "01:45", "02:15"):
        x.leader = x.new_leader()
        await x.at(f"{days[1]} {time}")
        await x.change(note=time)
    assert len(x.misses()) == 1 and (await x.shown())["deadline_local"] == f"{days[2]} 02:30 Europe/Berlin"


async def test_holidays_and_other_days_have_no_deadline(x):
    await x.expect(days="mon-fri", holidays=["03-02", "2027-03-04..2027-03-05"])
    await x.at("08 12:00")
    assert x.misses() == ["01 open", "03 open", "08 open"]


async def test_after_a_long_outage_the_latest_deadlines_are_checked_and_one_miss_represents_the_rest(x):
    await x.expect()
    x.now_ms = moment("30 05:00")
    x.upload("f/a")
    await x.at("31 12:00")
    first, summary, *latest = x.machine.expectations.history.page()[::-1]
    assert first.deadline_ms == moment("01 06:00") and len(latest) == MAX_CAUGHT_UP - 1
    assert moment("30 06:00") not in [miss.deadline_ms for miss in latest]
    assert summary.text.startswith("20 deadlines from 2027-03-02 06:00 UTC to 2027-03-21 06:00 UTC could not be")


async def test_a_paused_cluster_reports_nothing_until_it_is_resumed(x):
    await x.expect()
    x.ok(c.ClusterPause("backup", "snapshot", x.now_ms, x.index))
    await x.send("02 05:00", "f/a")
    await x.at("03 12:00")
    assert x.misses() == []
    x.ok(c.ClusterResume())
    await x.at("03 12:01")
    assert x.misses() == ["01 open", "03 open"]


async def test_a_new_or_edited_expectation_reports_no_earlier_deadline_and_counts_what_has_arrived(x):
    await x.send("01 05:00", "f/old")
    await x.send("01 07:00", "f/d/new")
    x.upload("f/other", session=x.bob)
    await x.at("01 12:00")
    await x.expect(user="ann", folder="")
    assert [one["file"] for one in (await x.shown())["current_files"]] == ["/:f/d/new"]
    await x.change(by="11:00,13:00", min_count=2)
    await x.at("01 12:30")
    assert x.misses() == []
    x.now_ms = moment("01 13:00") + 1
    await x.change(by="20:00")
    assert x.misses() == ["01 open"], "an edit before the leader's check does not hide a miss"


async def test_a_disabled_expectation_reports_nothing_for_that_time(x):
    await x.expect()
    await x.change(enabled=False)
    assert x.machine.triggers.observer is None
    await x.at("05 12:00")
    await x.change(enabled=True)
    await x.at("06 06:01")
    assert x.misses() == ["06 open"]


async def test_only_distinct_files_of_sufficient_size_within_the_window_count(x):
    await x.expect(min_count=3, min_bytes=10, window_s=2 * 3600)
    await x.send("01 03:59", "f/too-early")
    for name, size in (("a", 10), ("a", 11), ("small", 9)):
        await x.send("01 05:00", f"f/{name}", size)
    await x.send("01 07:00", "f/a")
    await x.send("01 07:00", "f/b")
    assert x.last_miss().text == (
        "only 1 of 3 files * in /:f arrived by 2027-03-01 06:00 UTC; /:f/small has only 9 bytes"
    )
    assert x.misses() == ["01 open"]
    await x.send("02 03:00", "f/c")
    assert x.misses() == ["01 resolved"], "a file is late until the next window opens"


# --- late or early ---------------------------------------------------------------------------------------------------
async def test_an_on_time_file_does_not_resolve_the_previous_miss_but_a_second_file_does(x):
    await x.expect()
    await x.send("02 05:00", "f/a")
    await x.send("03 05:00", "f/b")
    assert x.misses() == ["01 open"]
    await x.send("05 05:00", "f/c")
    await x.send("05 05:01", "f/e")
    await x.at("05 06:01")
    assert x.misses() == ["01 open", "04 resolved"]


async def test_a_sender_who_is_always_early_does_not_resolve_misses_indefinitely(x):
    await x.expect()
    for day in range(1, 10):
        await x.send(f"0{day} 08:00", f"f/{day}")
    assert x.misses() == ["01 resolved", "02 resolved", "03 open"]
    assert "1 file counted as late for an earlier deadline; the sender may be early" in x.last_miss().text


async def test_a_repeated_upload_counts_once_but_the_same_content_may_come_every_day(x):
    await x.expect()
    for time in ("01 05:55", "01 06:05"):
        await x.send(time, "f/a", digest="same")
    for time in ("02 07:00", "02 07:05", "03 05:00", "04 05:00"):
        await x.send(time, "f/a", digest="same")
        assert x.arrived() == time.endswith("05:00")
    assert x.misses() == ["02 resolved"]


async def test_a_date_in_the_name_decides_the_deadline(x):
    await x.expect(names="o-{{yyyy}}{{mm}}{{dd}}.csv", date_offset=-1)
    await x.send("01 05:00", "f/o-20270303.csv")
    await x.send("01 07:00", "f/o-20270301.csv")
    await x.at("04 06:01")
    assert x.misses() == ["01 open", "03 open"]
    await x.send("04 23:00", "f/o-20270228.csv")
    assert x.misses() == ["01 resolved", "03 open"] and x.arrived() == 0


async def test_after_a_dismissal_the_next_file_counts_for_the_next_deadline(x):
    await x.expect()
    await x.at("01 06:01")
    assert [await x.api.do("POST", f"{V1}/misses/dismiss", {"id": 1}) for _ in range(2)] == [
        {"dismissed": 1},
        {"dismissed": 0},
    ]
    assert x.refused(c.MissDismiss((2,))) == Code.NOT_FOUND
    x.upload("f/a")
    x.leave_alone()
    assert x.misses() == ["01 dismissed"] and x.arrived() == 1


async def test_history_and_unchecked_arrivals_are_bounded(monkeypatch, x):
    monkeypatch.setattr(misses, "MAX_MISSES", 3)
    monkeypatch.setattr(deadlines, "MAX_UNASSIGNED", 1)
    await x.expect()
    await x.send("02 07:00", "f/a")
    await x.at("04 07:00")
    assert x.misses() == ["01 open", "03 open", "04 open"]
    for day in ("06", "07"):
        x.now_ms = moment(f"{day} 05:00")
        x.upload(f"f/{day}")
    await x.at("07 07:00")
    assert "some files were not counted" in x.last_miss().text and x.machine.expectations.total_count() == 6


# --- arrivals --------------------------------------------------------------------------------------------------------
async def test_a_file_arrives_once_with_its_final_name_in_the_folder(x):
    await x.expect(folder="/:f/d", min_count=9)
    for name in ("f/d/a.filepart", "f/b", "f/dd", "c"):
        x.upload(name)
    assert x.arrived() == 0
    for count, source, target in (
        (1, "f/d/a.filepart", "f/d/a"),
        (2, "f/b", "f/d/b"),
        (2, "f/d/b", "f/d/b2"),
        (2, "f/d/a", "f/a"),
        (2, "f/a", "f/d/a"),
    ):
        x.ok(x.move(source, target))
        x.leave_alone()
        assert x.arrived() == count, (source, target)
    x.ok(c.Mkdir(x.ann, path("batch")))
    for name in ("batch/1", "batch/2", "batch/3.tmp"):
        x.upload(name)
    x.ok(x.move("batch", "f/d/batch"))
    x.ok(x.move("f/d/batch", "f/d/renamed"))
    x.publish(x.ann, x.ok(c.BeginUpload(x.ann, (b"f", b"d", b"\xff\\")))["upload"])
    x.leave_alone()
    assert x.arrived() == 5


async def test_each_expectation_gets_the_files_that_match_its_patterns_once(x):
    wanted = {"A*,ab*,*.csv": 3, "!*.csv": 2, "AB.CSV": 1, "a?.*,!*.csv": 1}
    for number, names in enumerate(wanted):
        await x.expect(f"e{number}", names=names)
    for name in ("aB.csv", "ab.xml", "z.csv", "z"):
        x.upload(f"f/{name}")
    x.leave_alone()
    assert [x.arrived(f"e{number}") for number in range(len(wanted))] == list(wanted.values())


async def test_a_synced_file_arrives_at_its_close(x):
    x.ok(c.ConfigSet("upload.inline", "on"))
    await x.expect(min_count=9)
    upload = x.begin(x.ann, "f/a.part")["upload"]
    assert x.publish(x.ann, upload, goes_on=True)["told_at_close"]
    x.ok(x.move("f/a.part", "f/a"))
    target = x.machine.inline_uploads.prepare(x.ann, path("f/b"), truncate=True, mode=None).target
    assert x.ok(c.PutFile(x.ann, target, content(5), bytes(5), "digest", c.Attrs(), True))["is_live"]
    inline = x.index
    assert x.arrived() == 0
    for one in (upload, inline):
        x.ok(c.EndUpload(x.ann, one, keep=False))
    x.leave_alone()
    assert sorted(one["file"] for one in (await x.shown())["current_files"]) == ["/:f/a", "/:f/b"]


async def test_an_empty_file_counts_unless_its_sender_continues(x):
    for name in ("marker", "filled", "touched"):
        await x.expect(name, names=name)
        await x.at("01 05:59:58")
        x.upload(f"f/{name}", 0)
    filled, touched = (x.begin(x.ann, f"f/{name}")["upload"] for name in ("filled", "touched"))
    x.publish(x.ann, touched, 0)
    await x.at("01 06:00:01")
    await x.at("01 06:00:05")
    assert [miss.name for miss in x.machine.expectations.history.page()] == ["filled"]
    x.publish(x.ann, filled)
    x.leave_alone()
    assert x.misses() == ["01 resolved"]


async def test_a_file_counts_when_inspection_releases_it_and_never_if_it_is_refused(x):
    accepted = x.rule("scan", on=["inspect"], hold=True)
    await x.expect(min_count=9)
    for name, verdict, count in (("bad", Verdict((), "scan", "virus"), 0), ("good", accepted, 1)):
        upload = x.begin(x.ann, f"f/{name}", truncate=True)["upload"]
        x.ok(c.ScreenedPublish(x.ann, upload, content(20), x.placement, "d", c.Attrs(), 0, False, Verdict()))
        assert x.arrived() == 0
        x.ok(c.HeldVerdict(x.index, verdict))
        x.leave_alone()
        assert x.arrived() == count


async def test_a_file_delivered_by_a_rule_counts_only_where_its_source_did_not(x):
    x.rule(steps=2, folders=["f"])
    await x.expect("in-g", folder="g", user="ann", min_count=9)
    await x.expect("of-ann", folder="", user="ann", min_count=9)
    x.upload("f/a")
    x.act(1, "copy", "/:g/copy")
    x.act(1, "move", "/:g/moved")
    assert (x.arrived("in-g"), x.arrived("of-ann")) == (2, 1)


async def test_an_expectation_outlives_its_user_and_folder_and_says_so(x):
    await x.expect(user="ann")
    assert dependents(ConfigView(x.machine._db), "user", "ann", False) == [
        "Expectation e names user ann; without that user, it misses every deadline."
    ]
    x.do("remove user ann", force=True)
    await x.at("01 06:01")
    assert (await x.shown())["problems"] == ["user ann does not exist, so it misses every deadline"]
    x.do("add user ann", groups=["all"])
    x.upload("f/a", session=x.login("ann"))
    x.leave_alone()
    assert x.misses() == ["01 resolved"] and not (await x.shown())["problems"]


# --- collection ------------------------------------------------------------------------------------------------------
async def test_only_a_complete_download_by_someone_else_collects_a_file(x):
    await x.expect(collect_s=3600)
    for name in ("fetched", "partly", "own"):
        x.upload(f"f/{name}")
    x.download("f/fetched")
    x.ok(x.open_read("f/partly")(9))
    x.download("f/own", x.ann)
    await x.at("01 01:00")
    assert x.misses() == [] and x.arrived() == 2
    await x.at("01 01:01")
    await x.at("01 01:02")
    assert [miss.file for miss in x.machine.expectations.open_misses()] == ["/:f/own", "/:f/partly"]
    x.download("f/own")
    assert x.last_miss().resolution == "bob collected /:f/own 2 minutes late (miss 2)"


async def test_an_uncollected_file_is_followed_and_only_its_uploader_can_withdraw_it(x):
    x.rule(names="archived")
    await x.expect(collect_s=3600)
    for name in ("archived", "withdrawn", "deleted", "overwritten", "replaced", "d/taken"):
        x.upload(f"f/{name}")
    await x.at("01 00:50")
    x.act(1, "move", "/:g/archived")
    x.ok(c.Remove(x.ann, path("f/withdrawn")))
    x.ok(c.Remove(x.bob, path("f/deleted")))
    x.upload("f/overwritten")
    x.upload("f/replaced.tmp")
    x.ok(x.move("f/replaced.tmp", "f/replaced", replace=True))
    x.download("f/replaced")
    x.ok(x.move("f/d", "f/e"))
    report = x.open_read("f/e/taken")
    x.ok(c.Remove(x.bob, path("f/e/taken")))
    x.ok(report())
    await x.at("01 01:01")
    assert [miss.text for miss in x.machine.expectations.history.page()][::-1] == [
        "/:g/archived from ann was not collected within 1 hour",
        "/:f/deleted from ann was not collected within 1 hour, and has been deleted",
        "/:f/overwritten from ann was not collected within 1 hour",
    ]


async def test_a_download_after_the_period_is_late_even_if_the_leader_has_not_checked(x):
    await x.expect(collect_s=3600)
    x.upload("f/a")
    x.now_ms = moment("01 01:01")
    x.download("f/a")
    assert x.misses() == ["01 resolved"] and (await x.shown())["state"] == "collected"
