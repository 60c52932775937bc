"""The date on which the disks would be full follows the net growth, whatever the daily rhythm."""

from dataclasses import replace

import pytest

from raftmft.core.audit.formats import iso
from raftmft.core.validity import DAY_MS
from raftmft.features.overview.space import EVERY_MS, MAX_SAMPLES, SpaceHistory, SpaceUsage, usage_of
from tests.support.node.member_facts import ALIVE, FACTS

START_MS = 20_000 * DAY_MS
ROOM = 1_200_000


async def lived(path, hours, used_at):
    """Records each hour's usage with a node that was just restarted, and returns the last growth."""
    for hour in range(hours + 1):
        space = await SpaceHistory(path).record(SpaceUsage(used_at(hour), ROOM, True), START_MS + hour * EVERY_MS)
    return space["growth"]


@pytest.mark.parametrize(("hours", "basis_hours"), [(5, 5), (60, 48), (MAX_SAMPLES + 20, 7 * 24)])
async def test_the_rate_is_that_of_whole_days_and_of_at_most_a_week(tmp_path, hours, basis_hours):
    now_ms = START_MS + hours * EVERY_MS
    assert await lived(tmp_path / "space", hours, lambda hour: 1000 * hour) == {
        "bytes_per_day": 24_000,
        "since": iso(now_ms - basis_hours * EVERY_MS),
        "full": iso(now_ms + 50 * DAY_MS),
    }


async def test_files_that_are_deleted_each_night_are_no_growth(tmp_path):
    growth = await lived(tmp_path / "space", 40, lambda hour: 50_000 * (hour % 24))
    assert (growth["bytes_per_day"], growth["full"]) == (0, None)


async def test_a_growing_default_trash_is_no_growth(tmp_path):
    history = SpaceHistory(tmp_path / "space")
    for hour in range(3):
        usage = SpaceUsage(500 + 1000 * hour, ROOM, True, trash_bytes=1000 * hour)
        space = await history.record(usage, START_MS + hour * EVERY_MS)
    assert (space["used_bytes"], space["growth"]["bytes_per_day"]) == (2500, 0)


async def test_the_figures_of_a_cluster_with_a_silent_member_are_not_recorded_or_compared(tmp_path):
    await lived(tmp_path / "space", 2, lambda hour: 1000 * hour)
    history = SpaceHistory(tmp_path / "space")
    for hour in (3, 4):
        space = await history.record(SpaceUsage(0, ROOM, False), START_MS + hour * EVERY_MS)
        assert space["growth"]["bytes_per_day"] == 24_000


async def test_the_history_begins_again_after_damage_or_when_the_clock_is_set_back(tmp_path):
    (path := tmp_path / "space").write_text('{"raftmft": "space history", "format": 1, "samples": [[1]]}')
    assert await lived(path, 0, int) is None
    assert await lived(path, 2, int)
    history = SpaceHistory(path)
    assert (await history.record(SpaceUsage(7, ROOM, True), START_MS - DAY_MS))["growth"] is None
    assert (await history.record(SpaceUsage(9, ROOM, True), START_MS - DAY_MS // 2))["growth"]["bytes_per_day"] == 4


def test_the_usage_is_unknown_until_each_live_member_has_reported():
    load = {"disk_mib": 100, "room_mib": 60, "live_mib": 30}
    facts = replace(FACTS, loads={"id1": load, "id2": load})
    assert usage_of(facts) is None
    assert usage_of(replace(facts, states={**ALIVE, "id3": "dead"})) == SpaceUsage(30 << 20, 60 << 20, False)
