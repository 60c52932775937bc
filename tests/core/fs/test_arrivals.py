"""When a sender has finished: temporary names, fresh uploads, placeholders and tombstones."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.fs.fresh_uploads import FRESH_MS
from raftmft.core.inspection.commands import ScreenedPublish, ScreenedRename
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import HoldAdd
from raftmft.core.rules.actions.commands import OpenChecksum, TombstonesExpire
from raftmft.core.rules.actions.tombstones import GRACE_MS, SHORT_GRACE_MS
from tests.support.core.machine_world import content, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

UUID = "0f8fad5b-d9cb-469f-a165-70867728950e"
TEMPORARY = (
    "a.csv.filepart",
    "a.csv.1a2b3c4d.partial",
    ".in.a.csv",
    f"a.csv-restic-temp-{'0' * 32}",
    "a.csv._COPYING_",
    "a.csv.writing",
    "a.csv.part",
    "A.CSV.TMP",
    f".raftmft-{'0' * 24}.part",
)
DENIED = Code.PERMISSION
CHMOD = c.Attrs(mode=0o666)


def tombstone(r, name, user="ann", after_ms=0):
    found = r.machine.tombstones.at(user, path(name), r.now_ms + after_ms)
    return found and found[0].entry


# --- events ----------------------------------------------------------------------------------------------------------
def test_a_file_under_a_temporary_name_arrives_once_with_its_real_name(r):
    r.limit("drop-box")
    r.policy(write_once_s=86_400)
    r.rule(on=["upload", "rename"])
    for number, name in enumerate(TEMPORARY):
        r.put(r.ann, f"f/{name}")
        assert len(r.events()) == number, name
        r.ok(r.move(f"f/{name}", f"f/{number}.csv"))
    assert r.events() == [f"upload /:f/{number}.csv 10" for number in range(len(TEMPORARY))]


def test_the_list_of_temporary_names_is_an_option(r):
    r.rule()
    assert r.ok(c.ConfigSet("upload.temporary_names", " *.Busy; !keep.* "))["value"] == "*.busy, !keep.*"
    for name in ("a.BUSY", "keep.busy", "b.part"):
        r.put(r.ann, name)
    assert r.events() == ["upload /ann/keep.busy 10", "upload /ann/b.part 10"]
    assert r.ok(c.ConfigSet("upload.temporary_names", "none"))["value"] == "none"
    assert r.refused(c.ConfigSet("upload.temporary_names", "tmp/*")) == Code.INVALID


def test_rules_that_ask_for_temporary_names_or_only_for_renames_still_get_them(r):
    r.rule("asks", names="*.tmp,a*")
    r.rule("renames", on=["rename"])
    for name in ("b.tmp", "a.part"):
        r.put(r.ann, name)
    r.leave_alone()
    r.ok(r.move("b.tmp", "b.csv"))
    assert (r.events("asks"), r.events("renames")) == (["upload /ann/b.tmp 10"], ["rename /ann/b.csv 10"])


def test_a_senders_rename_is_an_arrival_for_the_rules_that_did_not_match_before(r):
    r.rule("csv", names="*.csv")
    r.rule("all")
    for name in ("a.upload7", "old"):
        r.put(r.ann, name)
    r.leave_alone()
    r.ok(r.move("a.upload7", "a.csv"))
    r.now_ms += FRESH_MS + 1
    r.ok(r.move("old", "old.csv"))
    assert r.events("csv") == ["upload /ann/a.csv 10"] and len(r.events("all")) == 2


def test_a_synced_file_that_is_renamed_while_open_arrives_at_its_close(r):
    r.rule()
    upload = r.begin(r.ann, "a.part")["upload"]
    r.publish(r.ann, upload, goes_on=True)
    r.ok(r.move("a.part", "a"))
    assert r.events() == []
    r.ok(c.EndUpload(r.ann, upload, keep=False))
    assert r.events() == ["upload /ann/a 10"]


def test_a_move_into_a_watched_folder_triggers_one_upload_event_per_file(r):
    for directory in ("batch", "batch/sub"):
        r.ok(c.Mkdir(r.ann, path(directory)))
    for name, size in (("one", 1), ("batch/sub/z.csv", 2), ("batch/x.part", 3), ("batch/a.fin", 0)):
        r.put(r.ann, name, size)
    r.rule(on=["upload", "rename"], folders=["f"])
    r.rule("everywhere")
    for name in ("one", "batch"):
        r.ok(r.move(name, f"f/{name}"))
    assert r.events() == ["upload /:f/one 1", "upload /:f/batch/sub/z.csv 2", "upload /:f/batch/a.fin 0"]
    assert r.events("everywhere") == [], "it had its events when the files were uploaded"
    r.act(2, "move", "/:g/z.csv")
    assert r.sizes("g") == {"z.csv": 2}


# --- placeholders ----------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("truncate", [True, False])
def test_an_empty_file_that_is_filled_is_one_upload(r, truncate):
    r.limit("drop-box")
    r.policy(write_once_s=86_400, versions=3)
    r.rule()
    r.put(r.ann, "f/a", 0)
    assert r.due(0) == []
    upload = r.begin(r.ann, "f/a", truncate=truncate)["upload"]
    r.now_ms += 2 * FRESH_MS
    r.publish(r.ann, upload, 5, goes_on=True)
    r.publish(r.ann, upload, 7)
    assert r.events() == ["upload /:f/a 7"] and r.kept("/:f/a") == []
    assert r.code(c.BeginUpload(r.ann, path("f/a"), truncate=True)) == DENIED


def test_an_empty_marker_is_an_upload_also_if_it_is_opened_again(r):
    r.rule()
    r.put(r.ann, "a.fin", 0)
    r.leave_alone()
    begun = r.begin(r.ann, "a.fin")
    assert begun["told_at_close"] and r.events() == []
    r.ok(c.EndUpload(r.ann, begun["upload"], keep=False))
    assert r.events() == ["upload /ann/a.fin 0"] and (r.due(0), r.due()) == ([], [2])


def test_an_empty_file_that_is_replaced_by_a_rename_is_one_upload(r):
    r.limit("drop-box")
    r.policy(write_once_s=86_400)
    r.rule()
    r.put(r.ann, "f/a", 0)
    r.put(r.ann, "f/a.part", 7)
    r.ok(r.move("f/a.part", "f/a", replace=True))
    assert r.events() == ["upload /:f/a 7"] and r.due() == [2]


@pytest.mark.parametrize("verb", ["move", "copy"])
def test_late_content_replaces_only_the_delivered_placeholder_of_the_same_sender(r, verb):
    r.rule(folders=["f"])
    r.put(r.ann, "f/a", 0)
    r.act(1, verb, "/:g/a")
    r.put(r.bob, "f/a", 6)
    assert r.refused(r.action(2, verb, "/:g/a")) == Code.EXISTS
    r.put(r.ann, "f/a", 7)
    r.act(3, verb, "/:g/a")
    assert r.sizes("g") == {"a": 7}


# --- rights ----------------------------------------------------------------------------------------------------------
def test_only_the_sender_may_finish_an_upload_and_only_while_it_is_fresh(r):
    for user in ("ann", "bob"):
        r.limit("drop-box", user)
    for name, size in (("f/a", 5), ("f/empty", 0)):
        r.put(r.ann, name, size)
    r.leave_alone()

    def steps(session):
        return (
            c.SetStat(session, path("f/a"), CHMOD),
            OpenChecksum(session, path("f/a")),
            c.BeginUpload(session, path("f/empty")),
            r.move("f/a", "f/b", session),
        )

    assert not any(r.apply(step).ok for step in steps(r.bob))
    for step in (*steps(r.login("ann", "id-n3")), r.move("f/b", "f/a")):
        r.ok(step)
    assert r.stat("f/a")["mode"] == 0o100644
    r.now_ms += FRESH_MS + 1
    assert not any(r.apply(step).ok for step in steps(r.ann))


def test_a_sender_cannot_withdraw_a_finished_upload_from_a_drop_box(r):
    r.limit("drop-box,read")
    r.put(r.ann, "f/a")
    r.put(r.ann, "f/taken")
    r.ok(r.move("f/taken", "f/taken.tmp", r.bob))
    r.ok(c.FinishBlocks(r.ann, path("f/a")))
    for command in (
        r.move("f/a", "f/a.tmp"),
        r.move("f/a", "a"),
        c.Remove(r.ann, path("f/a")),
        c.Remove(r.ann, path("f/taken.tmp")),
        c.BeginUpload(r.ann, path("f/a"), truncate=True),
    ):
        assert r.refused(command) == DENIED
    r.ok(c.Link(r.ann, path("f/a"), path("f/twin.tmp")))
    assert r.refused(c.BeginUpload(r.ann, path("f/twin.tmp"), truncate=True)) == DENIED


def test_a_sender_may_rewrite_and_remove_its_temporary_file_but_not_under_a_legal_hold(r):
    r.limit("drop-box")
    r.policy(write_once_s=86_400)
    r.put(r.ann, "f/a.part", 5)
    r.put(r.ann, "f/a.part", 6)
    r.ok(c.Remove(r.ann, path("f/a.part")))
    r.ok(HoldAdd("case", "/:f"))
    r.put(r.ann, "f/a.part", 7)
    r.put(r.ann, "f/a", 8)
    for command in (
        c.Remove(r.ann, path("f/a.part")),
        c.BeginUpload(r.ann, path("f/a.part"), truncate=True),
        r.move("f/a.part", "f/a"),
    ):
        assert not r.apply(command).ok
    assert r.sizes("f") == {"a": 8, "a.part": 7}


def test_a_finished_write_once_file_cannot_be_renamed(r):
    r.policy(write_once_s=86_400)
    r.put(r.ann, "f/a")
    r.leave_alone()
    r.denied(r.move("f/a", "f/b"))


# --- refusals --------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("rights", "write_once_s", "name", "stays"),
    [
        ("drop-box", 0, "a.part", False),
        ("all", 86_400, "a.part", False),
        ("drop-box", 0, "data", True),
        ("drop-box", 0, "new_a", False),
        ("drop-box", 86_400, "new_a", True),
        ("all", 0, "a.part", True),
        ("drop-box,overwrite", 0, "a.part", True),
    ],
)
def test_a_refused_final_rename_deletes_a_temporary_file_that_cannot_be_renamed_again(
    r, rights, write_once_s, name, stays
):
    r.limit(rights)
    r.policy(write_once_s=write_once_s, versions=1)
    r.rule(on=["delete"])
    r.put(r.bob, "f/a", 5)
    r.put(r.ann, f"f/{name}", 6)
    assert r.code(r.move(f"f/{name}", "f/a")) == Code.EXISTS
    assert r.sizes("f") == ({"a": 5, name: 6} if stays else {"a": 5}) and r.events() == []
    assert stays or r.last()["outcome"] == "its final rename was refused: a exists"


def test_a_temporary_file_cannot_be_renamed_out_of_a_drop_box(r):
    r.limit("drop-box")
    r.put(r.ann, "f/a.part")
    assert r.refused(r.move("f/a.part", "a")) == DENIED


def test_a_pending_temporary_file_is_deleted_if_its_final_rename_is_refused(r):
    r.limit("drop-box")
    r.put(r.bob, "f/a", 5)
    r.rule(on=["inspect"], hold=True)
    upload = r.begin(r.ann, "f/a.part")["upload"]
    r.ok(ScreenedPublish(r.ann, upload, content(6), r.placement, "d", c.Attrs(), 0, False, Verdict()))
    r.ok(c.SetStat(r.ann, path("f/a.part"), CHMOD))
    assert r.code(r.move("f/a.part", "f/a")) == Code.EXISTS
    assert r.machine.inspection.pending.is_empty() and r.stored("folder f") == (1, 5)


@pytest.mark.parametrize("is_doubt", [False, True])
@pytest.mark.parametrize(
    ("rights", "name", "stays"),
    [("all", "a.filepart", False), ("drop-box", "a.upload7", False), ("all", "a.txt", True)],
)
def test_an_upload_that_is_not_accepted_at_its_rename_is_removed(r, rights, name, stays, is_doubt):
    r.limit(rights)
    r.rule("scan", on=["inspect"], names="*.csv", quarantine="g")
    version = r.put(r.ann, f"f/{name}")["version"]
    verdict = Verdict((), "scan", "bad", is_doubt)
    assert r.ok(ScreenedRename(r.ann, path(f"f/{name}"), path("f/a.csv"), False, version, verdict))["refused"]
    assert list(r.sizes("f")) == [name] * stays and len(r.sizes("g")) == (not is_doubt)


@pytest.mark.parametrize("limit", ["set folder f quota_bytes", "set user ann max_upload_bytes"])
@pytest.mark.parametrize("command", [c.Checkpoint, c.Publish])
def test_an_upload_that_is_too_large_leaves_no_partial(r, limit, command):
    words, _, field = limit.rpartition(" ")
    r.do(words, **{field: 100})
    upload = r.begin(r.ann, "f/large")["upload"]
    r.checkpoint(r.ann, upload, 90)
    assert r.code(command(r.ann, upload, content(150), r.placement)) in (Code.QUOTA, Code.LIMIT)
    assert r.stat("f/large") == Code.NOT_FOUND and r.last()["outcome"] == "dropped"
    r.put(r.bob, "f/fits", 100)


# --- tombstones ------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("action", [("move", "/:g/a"), ("delete",)])
def test_the_sender_can_check_its_upload_after_a_rule_took_it(r, action):
    r.limit("drop-box")
    r.rule(folders=["f"])
    r.put(r.ann, "f/a", 5)
    r.act(1, *action)
    r.ok(c.SetStat(r.ann, path("f/a"), c.Attrs(atime=7, mtime=7, mode=0o600)))
    assert [tombstone(r, "f/a")[key] for key in ("size", "mtime", "mode")] == [5, 7, 0o100600]
    assert r.ok(OpenChecksum(r.ann, path("f/a")))["ids"] == content(5).ids
    assert tombstone(r, "f/a", "bob") is None and r.sizes("f") == {} and r.stored("folder f") == (0, 0)
    assert r.refused(OpenChecksum(r.bob, path("f/a"))) == Code.NOT_FOUND
    if action[0] == "move":
        assert [r.stat("g/a")[key] for key in ("mtime", "mode")] == [7, 0o100644]


def test_a_setstat_of_a_tombstone_is_never_redundant(r):
    r.rule(folders=["f"])
    r.put(r.ann, "f/a", 5)
    command = c.SetStat(r.ann, (), c.Attrs(mode=0o644), r.ok(c.OpenRead(r.ann, path("f/a")))["file"])
    assert r.machine.senders.is_redundant(command, r.now_ms)
    r.act(1, "move", "/:g/a")
    assert not r.machine.senders.is_redundant(command, r.now_ms)


def test_an_ignored_chmod_is_redundant_only_while_it_is_allowed_even_in_an_idle_cluster(r):
    for user in ("ann", "bob"):
        r.limit("drop-box", user)
    r.put(r.ann, "f/a", 5)
    is_redundant = r.machine.senders.is_redundant
    assert is_redundant(c.SetStat(r.ann, path("f/a"), CHMOD), r.now_ms)
    assert not is_redundant(c.SetStat(r.bob, path("f/a"), CHMOD), r.now_ms)
    assert not is_redundant(c.SetStat(r.ann, path("f/a"), CHMOD), r.now_ms + FRESH_MS + 1)


def test_a_tombstone_expires_and_frees_its_content(r):
    r.switch_off_trash()
    r.rule()
    r.put(r.ann, "a", 5)
    r.act(1, "delete")
    assert tombstone(r, "a", after_ms=GRACE_MS - 1) and not tombstone(r, "a", after_ms=GRACE_MS)
    r.ok(c.Logout(r.ann))
    assert tombstone(r, "a", after_ms=SHORT_GRACE_MS - 1) and not tombstone(r, "a", after_ms=SHORT_GRACE_MS)
    for after_ms, kept in ((GRACE_MS - 1, [content(5)]), (GRACE_MS, [])):
        r.ok(TombstonesExpire(r.now_ms + after_ms))
        assert [one for page in all_contents(r.machine._db) for _, one in page] == kept


def test_a_tombstone_does_not_block_the_next_upload(r):
    r.limit("drop-box")
    r.rule(folders=["f"])
    r.put(r.ann, "f/a", 5)
    r.act(1, "move", "/:g/a")
    assert r.begin(r.ann, "f/a")["taken_size"] == 5, "a resume must be noticed"
    r.put(r.ann, "f/a.filepart", 6)
    r.ok(c.Remove(r.ann, path("f/a")))
    r.ok(r.move("f/a.filepart", "f/a"))
    assert (r.sizes("f"), r.sizes("g"), tombstone(r, "f/a")) == ({"a": 6}, {"a": 5}, None)
