"""No move, flood or slip of a unit takes a file beyond the reach of `file restore`."""

import pytest

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from raftmft.core.retention import commands as rc
from raftmft.core.retention.commands import TrashEvict
from raftmft.core.retention.enforcement import gate
from raftmft.core.retention.enforcement.policies import NO_TRASH, OFF
from raftmft.core.retention.forecast import forecast, forecast_of
from raftmft.core.retention.tables import FIRST_SYNTHETIC_VERSION
from tests.support.core.machine_world import path
from tests.support.core.retention_world import HOUR

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]

DAY = 24 * HOUR


def trash(w, where="/:f"):
    return sorted(
        (row["path"], row["size"])
        for row in w.machine.retention.trash_store.kept(where, trash=True, after=0, limit=10_000)
    )


def discard(w, session, name, size, times=1):
    for _ in range(times):
        w.put(session, name, size)
        w.ok(c.Remove(session, path(name)))


# --- moves -----------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("target", ["x", "g/x"])
def test_files_that_are_moved_out_and_deleted_there_are_restored_with_their_versions(r, target):
    r.policy(versions=2, trash_s=DAY)
    r.ok(c.Mkdir(r.ann, path("f/d/e")))
    for name, size in (("f/d/a", 1), ("f/d/a", 2), ("f/d/e/b", 3)):
        r.put(r.ann, name, size)
    r.ok(r.rename("f/d", target))
    for name in ("a", "e/b"):
        r.ok(c.Remove(r.ann, path(f"{target}/{name}")))
    assert trash(r) == [("/:f/d/a", 1), ("/:f/d/a", 2), ("/:f/d/e/b", 3)]
    r.ok(rc.FileRestore("/:f/d/a"))
    assert r.stat("f/d/a")["size"] == 2 and r.kept("/:f/d/a") == [1, 2]


def test_many_files_that_leave_at_once_have_one_audit_record(monkeypatch, r):
    monkeypatch.setattr(gate, "MAX_RECORDED", 2)
    r.policy(trash_s=DAY)
    for size in (1, 2, 3):
        r.put(r.ann, f"f/d/a{size}", size)
    r.ok(r.rename("f/d", "x"))
    assert trash(r) == [(f"/:f/d/a{size}", size) for size in (1, 2, 3)]
    (record,) = r.machine.audit.query(kind="retention")
    assert (record["path"], record["size"], record["outcome"]) == ("/:f/d", 6, "kept 3 files")
    assert r.machine.retention.policies.all()[0].kept_bytes == 6


def test_a_move_within_the_tree_and_an_archive_leave_no_trash(r):
    r.grant("user ann", "all", at="/again")
    r.policy(trash_s=DAY, expire_s=HOUR, archive="/:g")
    r.put(r.ann, "f/a")
    r.ok(r.rename("f/a", "again/b"))
    r.wait(HOUR)
    assert r.names("g") == [b"b"] and trash(r) == []


def test_a_move_by_a_rule_leaves_trash(r):
    r.policy(trash_s=DAY)
    r.rule(folders=["f"])
    r.put(r.ann, "f/d/a", 7)
    r.act(1, "move", "/ann/a")
    assert trash(r) == [("/:f/d/a", 7)]


def test_one_version_can_be_kept_in_several_trees_and_several_times(r):
    for tree in ("/:f", "/:g"):
        r.policy(tree, trash_s=DAY)
    version = r.put(r.ann, "f/a", 7)["version"]
    for source, target in (("f/a", "g/a"), ("g/a", "f/b")):
        r.ok(r.rename(source, target))
    r.ok(c.Remove(r.ann, path("f/b")))
    assert [r.ok(rc.FileRestore(where))["version"] for where in ("/:f/a", "/:g/a", "/:f/b")] == [
        version,
        FIRST_SYNTHETIC_VERSION,
        FIRST_SYNTHETIC_VERSION + 1,
    ]


# --- floods ----------------------------------------------------------------------------------------------------------
@pytest.fixture
def full(r):
    """bob has deleted a file of 400 bytes, in a trash of 1000."""
    r.policy(trash_s=DAY, versions=3, max_kept_bytes=1000)
    discard(r, r.bob, "f/ledger", 400)
    return r


def test_a_flood_purges_the_flooders_oldest_trash_only(full):
    for number in range(250):
        discard(full, full.ann, f"f/{number:03}", 10)
    full.settle()
    assert trash(full) == [(f"/:f/{number}", 10) for number in range(190, 250)] + [("/:f/ledger", 400)]
    assert full.last()["outcome"].endswith("for room")


def test_a_flood_of_overwrites_purges_no_content_of_other_users(full):
    full.put(full.bob, "f/shared", 50)
    for _ in range(20):
        full.put(full.ann, "f/shared", 100)
    full.settle()
    assert ("/:f/ledger", 400) in trash(full) and sorted(full.kept("/:f/shared")) == [50, *[100] * 5]


def test_a_flood_of_versions_purges_neither_versions_nor_the_trash_of_other_users(full):
    for name in "abce" * 4:
        full.put(full.ann, f"f/{name}", 100)
    full.settle()
    assert trash(full) == [("/:f/ledger", 400)] and full.kept("/:f/a") == [100] * 3


def test_a_flood_delivered_by_a_rule_purges_only_the_trash_of_its_sender(r):
    r.policy("/:g", trash_s=DAY, max_kept_bytes=1000)
    r.rule(folders=["f"])
    for event, (session, name, size) in enumerate([(r.bob, "ledger", 400)] * 2 + [(r.ann, "junk", 100)] * 12, 1):
        r.put(session, f"f/{name}", size)
        r.act(event, "copy", f"/:g/{name}", exists="overwrite")
    r.settle()
    assert trash(r, "/:g") == [("/:g/junk", 100)] * 6 + [("/:g/ledger", 400)]


def test_a_user_cannot_purge_the_files_of_others_by_deleting_them_and_flooding_the_trash(full):
    full.put(full.bob, "f/evidence", 50)
    full.ok(c.Remove(full.ann, path("f/evidence")))
    for number in range(20):
        discard(full, full.ann, f"f/{number}", 100)
    full.settle()
    assert {("/:f/evidence", 50), ("/:f/ledger", 400)} < set(trash(full))


def test_a_trash_filled_by_one_user_makes_space_for_other_users(r):
    r.policy(trash_s=DAY, max_kept_bytes=1000)
    discard(r, r.ann, "f/junk", 100, times=10)
    discard(r, r.bob, "f/ledger", 400)
    r.settle()
    assert trash(r) == [("/:f/junk", 100)] * 6 + [("/:f/ledger", 400)]


def test_an_eviction_that_was_chosen_earlier_purges_nothing_once_the_limit_is_raised_or_a_hold_is_placed(full):
    discard(full, full.ann, "f/junk", 700)
    policy = full.machine.retention.policies.all()[0]
    versions = tuple(version for (version,) in full.machine._db.execute("SELECT version FROM kept"))
    full.ok(rc.RetentionSet("/:f", max_kept_bytes=2000))
    full.ok(TrashEvict(policy.tree, versions))
    full.ok(rc.HoldAdd("case", "/:f"))
    full.ok(rc.RetentionSet("/:f", max_kept_bytes=1))
    full.ok(TrashEvict(policy.tree, versions))
    assert len(trash(full)) == 2


# --- slips -----------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("before", [{}, {"expire_s": 180 * DAY}, {"max_kept_bytes": 1, "trash_s": 60}])
@pytest.mark.parametrize("afterwards", [{}, OFF, {"expire_s": 180 * DAY}])
def test_files_deleted_by_a_new_or_shortened_policy_stay_restorable_for_a_day(r, before, afterwards):
    r.switch_off_trash()
    r.policy(**before)
    r.put(r.ann, "f/old", 7)
    r.wait(HOUR)
    r.put(r.ann, "f/recent", 8)
    r.policy(expire_s=360)
    r.wait(400)
    assert r.names("f") == [b"d"]
    r.policy(**afterwards)
    r.wait(DAY - 600)
    assert trash(r) == [("/:f/old", 7), ("/:f/recent", 8)]
    r.ok(rc.FileRestore("/:f/old", to="/ann/old"))
    r.wait(60)
    assert r.stat("old")["size"] == 7 and len(trash(r)) == 2
    r.wait(1200)
    assert trash(r) == []


def test_restorable_expired_files_do_not_count_toward_the_trash_limit(full):
    full.put(full.bob, "f/large", 5000)
    full.wait(HOUR)
    full.policy(expire_s=360)
    assert trash(full) == [("/:f/large", 5000), ("/:f/ledger", 400)]


def test_files_that_expire_as_the_policy_intends_are_not_kept(r):
    r.switch_off_trash()
    r.put(r.ann, "f/existing")
    r.policy(expire_s=DAY + HOUR)
    r.policy("/:g", expire_s=60)
    r.put(r.ann, "g/new")
    r.wait(DAY + 2 * HOUR)
    assert (r.names("f"), r.names("g"), trash(r), trash(r, "/:g")) == ([b"d"], [], [], [])


def test_an_expired_file_stays_restorable_after_a_new_upload_to_its_name(r):
    r.switch_off_trash()
    r.put(r.ann, "f/a", 7)
    r.wait(HOUR)
    r.policy(expire_s=360, versions=1)
    r.put(r.ann, "f/a", 8)
    r.wait(3 * HOUR)
    assert trash(r) == [("/:f/a", 7)]


def test_files_that_a_mistaken_policy_has_deleted_outlive_their_folder_for_the_day(r):
    r.switch_off_trash()
    r.put(r.ann, "f/a", 7)
    r.wait(HOUR)
    r.policy(expire_s=360)
    r.policy(**OFF)
    r.do("remove folder f")
    r.wait(DAY - 600)
    assert r.kept("/:f", trash=True) == [7]
    r.wait(600)
    assert not r.machine.retention.is_in_use() and r.code(rc.FileRestore("/:f/a")) == Code.NOT_FOUND


@pytest.mark.parametrize(
    "terms",
    [
        {"expire_s": HOUR},
        {"expire_s": 10 * HOUR},
        {"expire_s": HOUR, "archive": "/:g"},
        {"trash_s": HOUR},
        {"versions": 1, "trash_s": HOUR},
        {"max_kept_bytes": 25},
        OFF,
    ],
    ids=str,
)
@pytest.mark.parametrize("is_held", [False, True])
def test_the_forecast_matches_the_effect_of_the_policy(r, terms, is_held):
    r.policy(versions=3, trash_s=DAY)
    for name in ("a", "a", "a", "b", "d/c"):
        r.put(r.ann, f"f/{name}", 10)
    discard(r, r.ann, "f/gone", 10)
    r.wait(2 * HOUR)
    r.put(r.ann, "f/new", 20)
    if is_held:
        r.ok(rc.HoldAdd("case", "/:f/d"))
    expected = forecast(r.machine._db, rc.RetentionSet("/:f", **terms), r.now_ms)
    files, size = r.stored("folder f")
    r.policy(**terms)
    purged = [one["size"] for one in r.machine.audit.query(kind="retention") if one["outcome"].startswith("purged")]
    assert (expected.expiring_files, expected.expiring_bytes) == (
        files - r.stored("folder f")[0],
        size - r.stored("folder f")[1],
    )
    assert (expected.purged_files, expected.purged_bytes) == (len(purged), sum(purged))


@pytest.mark.parametrize("lowered", [{"trash_s": 1}, {"trash_s": NO_TRASH}, OFF], ids=str)
def test_trash_stays_for_a_day_after_its_period_is_lowered(r, lowered):
    r.switch_off_trash()
    r.policy(trash_s=30 * DAY)
    discard(r, r.ann, "f/before", 1)
    r.wait(HOUR)
    old = r.machine.retention.policies.all()[0]
    r.policy(**lowered)
    expected = forecast_of(r.machine._db, old, r.machine.retention.policies.get(old.tree), r.now_ms)
    assert expected.losses() == ["1 file in the trash or kept as versions will be purged within 1 day"]
    r.wait(1)
    discard(r, r.ann, "f/after", 2)
    r.wait(DAY - 600)
    r.policy(**lowered)  # which does not extend the day
    assert trash(r) == [("/:f/before", 1)]
    r.wait(600)
    assert trash(r) == []


def test_the_day_of_grace_does_not_extend_the_former_period(r):
    r.policy(trash_s=HOUR)
    discard(r, r.ann, "f/a", 1)
    r.policy(trash_s=1)
    r.wait(HOUR - 1)
    assert trash(r) == [("/:f/a", 1)]
    r.wait(1)
    assert trash(r) == []


def test_excess_versions_stay_for_a_day_after_their_number_is_lowered(r):
    r.policy(versions=3, trash_s=NO_TRASH)
    for size in (1, 2, 3, 4):
        r.put(r.ann, "f/a", size)
    r.wait(2 * HOUR)
    r.policy(versions=1)
    r.wait(DAY - 600)
    assert trash(r) == [("/:f/a", 1), ("/:f/a", 2)]
    entries = r.machine.retention.trash_store.kept("/:f", trash=True, after=0, limit=10)
    assert {(entry["kept_because"], entry["purge_ms"]) for entry in entries} == {("policy changed", r.now_ms + 600_000)}
    r.wait(600)
    assert r.kept("/:f/a") == [3]


# --- lost content ----------------------------------------------------------------------------------------------------
def test_a_lost_version_can_be_dropped_unless_a_hold_or_write_once_protects_it(r):
    r.policy(versions=2, trash_s=DAY)
    for size in (1, 2, 3):
        r.put(r.ann, "f/d/a", size)
    store = r.machine.retention.trash_store
    first, second = (row["version"] for row in store.kept("/:f/d/a", trash=False, after=0, limit=2))
    drop = rc.KeptDrop(first, store.content_of(first), "root")
    assert r.refused(rc.KeptDrop(second, drop.content)) == Code.NOT_FOUND
    r.ok(rc.HoldAdd("case", "/:f/d"))
    r.denied(drop)
    r.release("case")
    r.policy(write_once_s=HOUR)
    r.denied(drop)
    r.wait(HOUR)
    assert r.ok(drop) == {"path": "/:f/d/a"} and r.last()["outcome"] == f"dropped lost version {first}"
    assert r.kept("/:f/d/a") == [2] and r.machine.retention.policies.all()[0].kept_bytes == 2
    assert r.refused(drop) == Code.NOT_FOUND
