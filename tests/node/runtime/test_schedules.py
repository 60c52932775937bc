"""Rules, backup targets, pull jobs and expected files read the same schedules, and recover from a wrong clock."""

from __future__ import annotations

import json
import re
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.core.backup.targets import TargetSettings
from raftmft.core.levels import CURRENT
from raftmft.core.pulls.files import RemoteFile
from raftmft.core.pulls.runs import PullRunReport
from raftmft.features.backup.api import _changed
from raftmft.features.backup.health import describe_targets
from raftmft.features.backup.schedule import BackupScheduler
from raftmft.features.expectations.model import changed
from raftmft.features.expectations.schedule import Schedule
from raftmft.features.pulls.health import summary_of
from raftmft.features.pulls.scheduler import PullScheduler
from raftmft.features.rules.scheduler import RuleScheduler
from raftmft.node.api.operations import V1
from raftmft.node.runtime import schedules
from raftmft.node.runtime.errors import BadRequest
from raftmft.server.attention.entries import attention
from raftmft.server.doctor.clock import clock_findings
from tests.support.node.api_world import MEMBERS, NOW_MS
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

MINUTE_MS = 60_000
HOUR_MS = 3_600_000
DAY_MS = 86_400_000
MIDNIGHT_MS = (NOW_MS // DAY_MS + 1) * DAY_MS
MEMBER = MEMBERS[0].id
ITEMS = {
    "rules": {"actions": ["webhook url=https://example.com/"]},
    "jobs": {"connection": "bank", "user": "ann"},
    "expectations": {"user": "ann"},
}
KINDS = (*ITEMS, "backups")
RUNNING = ("rules", "jobs", "backups")


class Site(Cluster):
    """A cluster whose leader schedules one item of each kind, named x. Every run ends at once."""

    def __init__(self, folder: Path, level: int = CURRENT.newest) -> None:
        super().__init__(folder, level)
        self.ok(c.ConnectionSet("bank", json.dumps({"url": "sftp://u@bank.example"})))
        self.now_ms = MIDNIGHT_MS
        self.error = ""
        self.elect()

    def elect(self) -> None:
        leader = SimpleNamespace(status=lambda: SimpleNamespace(role="leader", contacts={}))
        view = SimpleNamespace(
            lost=dict, loads=dict, is_here=lambda _: True, members=self.machine.members.list, is_distant=lambda _: False
        )
        self._rules = RuleScheduler(self.machine, self, leader, dict, dict)
        self._jobs = PullScheduler(self.machine, self, leader, view)
        self._backups = BackupScheduler(self.machine, self, leader, view)
        self._jobs.choose_member = self._backups.coordinator = lambda *_: MEMBER

    async def add(self, kind: str, schedule: str) -> str:
        """Returns the stored schedule with its time zone, or the error."""
        if self.machine.users.get("ann") is None:
            await self.do("POST", "/users", name="ann")
        if kind == "backups":
            try:
                settings = _changed(TargetSettings("/mnt/x", keep={"last": 3}), {"schedule": schedule})
            except BadRequest as error:
                return str(error)
            self.ok(c.BackupTargetSet("x", 0, settings.encode(), b"sealed"))
            return settings.schedule
        answer = await self.api.ask("POST", f"{V1}/{kind}", {"name": "x", "schedule": schedule, **ITEMS[kind]})
        if answer.status >= 400:
            return answer.json["error"]
        stored = (await self.api.get(f"{V1}/export"))[kind]["x"]
        return " ".join(filter(None, [stored["schedule"], stored.get("zone")]))

    async def schedule_all(self, schedule: str) -> None:
        for kind in RUNNING:
            assert await self.add(kind, schedule) == schedule

    async def at(self, *times_ms: int) -> dict[str, list[int]]:
        """Sets the clocks to each time after MIDNIGHT_MS in turn. Returns when each kind of work was started."""
        started: dict[str, list[int]] = {}
        for time_ms in times_ms:
            for second in range(4):
                self.now_ms = MIDNIGHT_MS + time_ms + 1000 * second
                self.commands = []
                await self._rules.look(self.now_ms)
                await self._jobs.begin_due(self.now_ms)
                await self._backups.begin_due(self.now_ms)
                for kind in self._finish():
                    started.setdefault(kind, []).append(time_ms)
        return started

    def _finish(self) -> list[str]:
        kinds = ["rules" for command in self.commands if isinstance(command, c.Happened)]
        for run in self.machine.pulls.running():
            self.ok(c.PullEnd(run.id, 1, self.error, PullRunReport().encode(), wants_retry=bool(self.error)))
            kinds.append("jobs")
        for job in self.machine.backups.running():
            good = {"good_snapshot": f"s{job.id}", "good_ms": self.now_ms} if job.kind == "run" else {}
            self.ok(c.BackupEnd(job.id, 1, self.error, **({} if self.error else good)))
            kinds.append("backups" if job.kind == "run" else job.kind)
        return kinds

    async def runs(self, *times_ms: int) -> list[int]:
        """Like `at`, for the times at which the rule, the job and the backup all ran. They must agree."""
        started = await self.at(*times_ms)
        rules, jobs, backups = (started.get(kind, []) for kind in RUNNING)
        assert rules == jobs == backups
        return rules


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


@pytest.mark.parametrize(
    "given, stored",
    [
        ("every 24h", "every 1d"),
        ("90 min", "every 90m"),
        ("Every Hour", "every 1h"),
        ("0 0 6 * * Mon", "0 0 6 * * Mon"),
        ("30  6 * * mon-fri europe/berlin", "30 6 * * mon-fri Europe/Berlin"),
        ("0 6 * * * japan", "0 6 * * * Japan"),
    ],
)
async def test_all_features_read_the_same_spellings_and_export_them(site: Site, given: str, stored: str) -> None:
    assert [await site.add(kind, given) for kind in KINDS] == [stored] * len(KINDS)
    applied = site.machine.applied
    exported = await site.api.get(f"{V1}/export")
    await site.apply_file(json.dumps({section: exported[section] for section in ITEMS}))
    assert site.machine.applied == applied


@pytest.mark.parametrize(
    "given, error",
    [
        *(
            (text, "is not a schedule like 'every 5m' or")
            for text in ("0 6 * *", "61 * * * *", "every 0s", "every 9999y")
        ),
        ("0 6 * * * Berlin", "there is no time zone Berlin"),
        ("0 6 * * * Europe/../x", "there is no time zone"),
    ],
)
async def test_all_features_refuse_a_schedule_with_the_same_line(site: Site, given: str, error: str) -> None:
    (line,) = {await site.add(kind, given) for kind in KINDS}
    assert error in line


@pytest.mark.parametrize("schedule", ["every 1h", "0 * * * *", "0 0 * * * * Europe/Berlin"])
def test_last_run_includes_the_given_time_and_run_after_excludes_it(schedule: str) -> None:
    assert [schedules.last_run(schedule, MIDNIGHT_MS + step) - MIDNIGHT_MS for step in (-1, 0)] == [-HOUR_MS, 0]
    assert [schedules.run_after(schedule, MIDNIGHT_MS + step) - MIDNIGHT_MS for step in (-1, 0)] == [0, HOUR_MS]


@pytest.mark.parametrize(
    "schedule, change, minutes",
    [
        *(
            (f"{seconds}30 2 * * * Europe/Berlin", change, minutes)
            for seconds in ("", "0 ")
            for change, minutes in (("2027-03-28T01:00Z", [0]), ("2027-10-31T01:00Z", [-30]))
        ),
        ("*/30 2 * * * Europe/Berlin", "2027-03-28T01:00Z", []),
        ("*/30 2 31 10 * Europe/Berlin", "2027-10-31T01:00Z", [-60, -30, 0, 30]),
        ("*/30 23 * * sat America/Santiago", "2027-04-04T03:00Z", [-60, -30, 0, 30]),
        ("*/30 2 * * * Australia/Lord_Howe", "2027-04-03T15:00Z", [30, 60]),
        ("0 * * * sat America/Nuuk", "2027-03-28T01:00Z", [-120, -60]),
    ],
)
def test_the_next_and_the_last_run_agree_around_a_change_of_the_clocks(
    schedule: str, change: str, minutes: list[int]
) -> None:
    change_ms = 1000 * int(datetime.fromisoformat(change).timestamp())
    moments = range(change_ms - 130 * MINUTE_MS, change_ms + 130 * MINUTE_MS, 10 * MINUTE_MS)
    runs = [
        schedules.last_run(schedule, moments[0]),
        *(change_ms + MINUTE_MS * minute for minute in minutes),
        schedules.run_after(schedule, moments[-1]),
    ]
    for moment in moments:
        assert schedules.last_run(schedule, moment) == max(run for run in runs if run <= moment)
        assert schedules.run_after(schedule, moment) == min(run for run in runs if run > moment)


def test_hourly_deadlines_are_found_on_a_day_whose_last_hour_is_skipped() -> None:
    schedule = Schedule(changed({}, {"user": "ann", "schedule": "0 * * * sat America/Nuuk"}))
    sunday_ms = 1000 * int(datetime.fromisoformat("2027-03-28T12:00Z").timestamp())
    assert schedule.label(next(schedule.until(sunday_ms))) == "2027-03-27 22:00 America/Nuuk"


def test_deadlines_at_an_interval_skip_holidays() -> None:
    schedule = Schedule(changed({}, {"user": "ann", "schedule": "every 12h", "holidays": ["2023-11-16"]}))
    assert schedule.upcoming(MIDNIGHT_MS, 2) == [MIDNIGHT_MS + 12 * HOUR_MS, MIDNIGHT_MS + 2 * DAY_MS]
    assert next(schedule.until(MIDNIGHT_MS + 2 * DAY_MS - 1)) == MIDNIGHT_MS + 12 * HOUR_MS


@pytest.mark.parametrize("ahead_ms", [2 * HOUR_MS, 20 * DAY_MS])
@pytest.mark.parametrize("schedule", ["every 5m", "*/5 * * * *"])
async def test_schedules_continue_after_a_clock_was_ahead(site: Site, schedule: str, ahead_ms: int) -> None:
    await site.schedule_all(schedule)
    assert await site.runs(5 * MINUTE_MS, ahead_ms) == [5 * MINUTE_MS, ahead_ms]
    assert await site.runs(*range(7 * MINUTE_MS, 16 * MINUTE_MS, MINUTE_MS)) == [10 * MINUTE_MS, 15 * MINUTE_MS]
    site.elect()
    assert await site.runs(17 * MINUTE_MS, 31 * MINUTE_MS) == [31 * MINUTE_MS], "an outage is still made up for"
    assert await site.runs(ahead_ms) == [ahead_ms]


async def test_a_schedule_set_while_the_clock_was_ahead_runs_after_the_correction(site: Site) -> None:
    site.now_ms += 20 * DAY_MS
    await site.schedule_all("0 6 * * *")
    assert await site.runs(10 * HOUR_MS, DAY_MS, 30 * HOUR_MS) == [30 * HOUR_MS]


async def test_a_daily_schedule_does_not_run_twice_after_the_clock_goes_back(site: Site) -> None:
    await site.schedule_all("0 6 * * *")
    assert await site.runs(6 * HOUR_MS, 4 * HOUR_MS, 6 * HOUR_MS, 7 * HOUR_MS, 30 * HOUR_MS) == [
        6 * HOUR_MS,
        30 * HOUR_MS,
    ]


async def test_a_clock_that_was_behind_repeats_no_run_of_a_rule_and_counts_as_one_outage_otherwise(site: Site) -> None:
    await site.schedule_all("0 6 * * *")
    assert await site.runs(6 * HOUR_MS, 7 * HOUR_MS - 20 * DAY_MS) == [6 * HOUR_MS]
    started = await site.at(8 * HOUR_MS, 9 * HOUR_MS)
    assert [started.get(kind) for kind in RUNNING] == [None, [8 * HOUR_MS], [8 * HOUR_MS]]
    assert await site.runs(30 * HOUR_MS) == [30 * HOUR_MS]


async def test_retries_and_prunes_follow_the_corrected_clock(site: Site) -> None:
    await site.schedule_all("0 6 * * *")
    await site.at(20 * DAY_MS, 0)
    site.error = "no route"
    failed_ms = 6 * HOUR_MS
    await site.at(failed_ms)
    site.error = ""
    assert await site.at(failed_ms + 2 * MINUTE_MS, failed_ms + 11 * MINUTE_MS) == {
        "jobs": [failed_ms + 2 * MINUTE_MS],
        "backups": [failed_ms + 11 * MINUTE_MS],
        "prune": [failed_ms + 11 * MINUTE_MS],
    }


async def test_the_pauses_of_a_failing_file_grow_after_a_clock_was_ahead(site: Site) -> None:
    await site.schedule_all("0 6 * * *")
    await site.at(20 * DAY_MS, 0)
    run = site.ok(c.PullBegin("x", MEMBER))["run"]
    file = RemoteFile(b"a", 1, 1000)
    for _ in range(2):
        site.now_ms += MINUTE_MS
        site.ok(c.PullNote(run, 1, file.encode(), "failed", "quota", HOUR_MS))
    assert site.machine.pulls.file(1, file.key("bank")).retry_ms == site.now_ms + MINUTE_MS


async def test_ages_grow_and_a_backup_becomes_overdue_after_a_clock_was_ahead(site: Site) -> None:
    await site.schedule_all("0 6 * * *")
    await site.at(20 * DAY_MS, 0)
    (target,) = describe_targets(site.machine, MIDNIGHT_MS + DAY_MS)
    assert (target["age_seconds"], target["overdue"]) == (86_400, True)
    assert summary_of(site.machine, "x", site.now_ms).succeeded_ms == MIDNIGHT_MS


async def test_status_and_doctor_report_a_recorded_time_that_is_ahead(site: Site) -> None:
    def reported(now_ms: int) -> list[str]:
        entries = attention(site.machine, SimpleNamespace(of=lambda _: {}), [], now_ms)
        return [*(entry.text for entry in entries), *(one.found for one in clock_findings(site.machine, now_ms))]

    assert not reported(NOW_MS - MINUTE_MS)
    assert [re.search("is (.*) ahead", line)[1] for line in reported(NOW_MS - 20 * DAY_MS)] == ["20 d"] * 2
