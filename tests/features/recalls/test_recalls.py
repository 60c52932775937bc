"""`file remove` and `file move` do what their previews say, together with the other features."""

import re
from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.commands import ArchivedFile
from raftmft.core.fs.downloads import ARCHIVED
from raftmft.core.outcome import Code
from raftmft.core.recalls.queries import AT_ONCE
from raftmft.errors import NoQuorum, RaftmftError
from raftmft.features.recalls import api
from raftmft.node.runtime.epoch import MAX_TOGETHER
from tests.support.core import inspections
from tests.support.core.expectations_world import Expecting
from tests.support.core.machine_world import content, path
from tests.support.core.transfers_world import digest

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]


async def test_a_moved_file_keeps_its_timeline_but_no_versions_and_triggers_no_rule(w):
    w.policy(versions=3)
    w.send("f/a", 5)
    w.send("f/a")
    w.rule(on=["upload", "rename", "delete"])
    assert "raftmft rule run r /:f/d/a" in (await w.preview("/:f/a", to="/:f/d"))["text"]
    await w.recall("/:f/a", to="/:f/d")
    assert w.machine.user_trash.versions(w.bob, path("f/d/a")) == []
    await w.recall("/:f/d/a", to="/bob/new/", reason="for bob")
    assert (w.stored("folder f"), w.stored("user bob"), w.events(), w.users_trash()) == ((0, 0), (1, 10), [], [])
    w.fetch("new/a", w.bob)
    assert w.story(1) == [
        "uploaded /:f/a",
        "moved /:f/d/a",
        "moved /bob/new/a",
        "downloaded /bob/new/a",
        ["/bob/new/a"],
    ]
    assert w.timeline(1).steps[2].text.endswith("by admin token one: for bob")


async def test_the_preview_names_everyone_who_has_the_file_and_open_handles_end(w):
    w.rule(steps=2, folders=["f"])
    file = w.send("f/a")["version"]
    assert "No finished or interrupted download" in (await w.preview("/:f/a"))["text"]
    w.act(1, "copy", "/:g/a")
    w.attempt(1)
    w.fetch("f/a", w.bob)
    w.fetch("f/a", ending="lost", part=(0, 4))
    w.read("f/a", ended := w.login())
    w.ok(c.SessionKill(ended))
    w.ok(c.ArchiveEnded(w.bob, (ArchivedFile(path=path("g/a"), id=0, version=file, size=10, digest=digest(10)),), True))
    w.ok(c.Link(w.ann, path("f/a"), path("f/b")))
    w.read("f/a", w.bob)
    w.begin(writer := w.login(), "f/a")
    preview = await w.preview("/:f/a")
    assert [(one["user"], one["complete"]) for one in preview["downloads"]] == [
        ("bob", True),
        ("ann", False),
        ("bob", True),
    ]
    for part in (
        "Already downloaded by bob 2 times",
        "Partly downloaded by ann",
        "Being downloaded now by bob",
        "Just downloaded, at least in part, by ann",
        "overwritten or copied now by ann",
        "webhook https://erp succeeded",
        "/:g/a",
        "(hard links): /:f/b",
    ):
        assert part in preview["text"]
    assert (await w.recall("/:f/a"))["sessions"] == 2
    assert [w.apply(c.OpenRead(one, path("f/b"))).ok for one in (w.bob, writer, w.ann)] == [False, False, True]


async def test_downloads_of_an_imported_file_are_found_and_a_failed_index_is_reported(w):
    w.ok(
        c.ImportEntry(
            w.machine.users.get("ann").uid,
            (b"a",),
            1,
            0o644,
            1,
            1,
            "stamp",
            20,
            "d",
            has_content=True,
            manifest=content(20),
            placement=w.placement,
        )
    )
    w.report("/a", "permission", "download_failed")
    assert (await w.preview("/ann/a"))["downloads"] == []
    w.fetch("a")
    assert "Already downloaded by ann" in (await w.preview("/ann/a"))["text"]

    async def fail(work):
        raise RaftmftError("the index lags")

    w.read_index = fail
    preview = await w.preview("/ann/a")
    assert not preview["history_complete"] and "the index lags" in preview["text"]
    assert "No finished" not in preview["text"]


async def test_the_preview_names_the_links_that_lose_and_gain_the_file(w, monkeypatch):
    monkeypatch.setattr(api, "now_ms", lambda: w.now_ms)
    w.do("set group all", links="share", protocols="all")
    w.send("a")
    old, new = (
        w.ok(c.ShareLinkCreate(w.ann, "share", path(name), name, w.now_ms + 60_000))["id"] for name in ("a", "f/d")
    )
    text = (await w.preview("/ann/a", to="/:f/d/x/"))["text"]
    assert f"No longer available through link {old} of ann." in text
    assert f"Becomes available through link {new} of ann." in text


@pytest.mark.parametrize("keep_events", [False, True])
async def test_a_recall_holds_the_events_of_its_file_and_takes_it_from_batches_unless_they_are_kept(w, keep_events):
    w.rule()
    w.rule("batch", batch_marker="*.done")
    w.send("f/a")
    w.send("f/b", 20)
    text = (await w.preview("/:f/a", keep_events=keep_events))["text"]
    assert ("Can still be" in text, "Holds" in text, "Leaves" in text) == (keep_events, *[not keep_events] * 2)
    await w.recall("/:f/a", keep_events=keep_events)
    (batch,) = w.machine.batches.store.select("1")
    assert batch.files == 1 + keep_events
    assert [event.hold for event in w.machine.events.page(rule="r")] == ["", "" if keep_events else "held"]
    w.send("f/all.done")
    w.leave_alone()
    w.ok(c.BatchesStart((batch.event,)))
    assert w.machine.events.get(batch.event).state == ("waiting" if keep_events else "failed")


@pytest.mark.parametrize("protection", [c.HoldAdd("case", "/:f/d/b"), c.RetentionSet("/:f", write_once_s=3600)])
async def test_one_protected_file_refuses_the_whole_request_and_that_is_audited(w, protection):
    w.send("f/d/a")
    w.send("f/d/b")
    w.ok(protection)
    for fields in ({}, {"to": "/bob"}):
        predicted = (await w.preview("/:f/d", recursive=True, **fields))["refusal"]
        assert predicted == await w.refusal("/:f/d", recursive=True, **fields)
        assert w.last()["index"] == w.index and w.last()["outcome"].startswith("refused FileRecall")


async def test_only_the_previewed_files_are_affected(w):
    first = w.send("f/d/a")["version"]
    for name in ("f/d/a", "f/d/b"):
        fingerprint = (await w.preview("/:f/d", recursive=True))["fingerprint"]
        w.send(name)
        assert "since the preview" in await w.refusal("/:f/d", recursive=True, fingerprint=fingerprint)
    assert w.refused(c.FileRecall("/:f/d/a", w.stat("f/d/a")["id"], first)) == Code.CONFLICT


async def test_a_request_that_cannot_work_says_why_and_changes_nothing(w):
    for name in ("a", "f/d/a", "f/d/b"):
        w.send(name)
    w.begin(w.bob, "busy")
    w.ok(c.Symlink(w.bob, path=path("link"), target=b"/"))
    w.do("set folder g", quota_bytes=15)
    for source, fields, reason in [
        ("/ann", {}, "whole home"),
        ("/ann/x", {}, "there is no"),
        ("/:f/d", {}, "--recursive"),
        ("/ann/f/d/a", {}, "give /:f/d/a"),
        ("/bob/link", {}, "symbolic link"),
        ("", {}, "no such user"),
        ("/ann/a", {"version": 1}, "no such version"),
        ("/ann/a", {"to": ""}, "no such user"),
        ("/ann/a", {"to": "/:f/d"}, "exists"),
        ("/ann/a", {"to": "/bob/g/"}, "give /:g/a"),
        ("/ann/a", {"to": "/bob/busy"}, "unfinished"),
        ("/ann/a", {"to": "/bob/link/"}, "not a directory"),
        ("/ann/a", {"to": "/bob/../a"}, "name"),
        ("/:f/d", {"to": "/:f/d/e", "recursive": True}, "contains"),
        ("/:f/d", {"to": "/:g", "recursive": True}, "quota"),
    ]:
        assert reason in await w.refusal(source, **fields), (source, fields)


async def test_an_interrupted_move_of_a_directory_can_be_repeated(w):
    for name in ("f/d/empty", "f/d/sub"):
        w.ok(c.Mkdir(w.ann, path(name)))
    for name in ("f/d/a", "f/d/sub/b"):
        w.send(name)
    w.do("grant user bob", folder="f", at="/own", path="/", rights="all", subdirectory="/d/sub")

    async def lose_quorum(command, timeout_s):
        if command.path.endswith("b"):
            raise NoQuorum("no quorum")
        return w.apply(command)

    w.execute = lose_quorum
    with pytest.raises(NoQuorum):
        await w.recall("/:f/d", to="/:g/e", recursive=True)
    del w.execute
    assert "/:f/d/sub" in (await w.recall("/:f/d", to="/:g/e", recursive=True))["warnings"][0]
    assert (w.names("f/d"), w.names("g/e"), w.names("g/e/sub")) == ([b"sub"], [b"a", b"empty", b"sub"], [b"b"])


async def test_the_destination_inspects_a_moved_file(w):
    w.send("a")
    accepted = inspections.rule(w, folders=["g"])
    w.verdict = inspections.BAD
    assert "refused by" in await w.refusal("/ann/a", to="/:g")
    w.verdict = accepted
    await w.recall("/ann/a", to="/:g")
    assert w.names("g") == [b"a"] and w.rows() == ["upload /ann/a ok"]


async def test_a_version_that_is_only_in_the_trash_can_be_hidden(w):
    w.policy("/ann", trash_s=3600)
    w.send("a", 5)
    version = w.send("a")["version"]
    w.ok(c.Remove(w.ann, path("a")))
    assert f"--version {version}" in await w.refusal("/ann/a")
    await w.recall("/ann/a", version=version)
    assert w.users_trash() == [5] and "hidden from users" in w.timeline(1).steps[-1].text


async def test_a_file_in_a_private_draft_can_be_removed_and_restored_but_not_moved(w):
    w.do("set group all", links="share", protocols="all")
    draft = f".raftmft-sendings/{w.ok(c.DraftCreate(w.ann, 'share'))['id']}"
    w.send(f"{draft}/a")
    assert "private" in await w.refusal(f"/ann/{draft}/a", to="/bob")
    await w.recall(f"/ann/{draft}", recursive=True)
    assert w.names(draft) == []
    w.ok(c.FileRestore(f"/ann/{draft}/a", to="/ann/a"))


async def test_a_removed_file_stays_hidden_and_restorable_after_its_user_is_removed(w):
    w.switch_off_trash()
    w.send("a")
    await w.recall("/ann/a")
    w.do("remove user ann")
    (entry,) = w.machine.retention.trash_store.kept("/ann", trash=True, after=0, limit=10)
    assert entry["removed_by"] is not None and entry["kept_because"] == "recalled"


async def test_one_log_entry_ends_a_bounded_number_of_sessions(w):
    w.send("a")
    for _ in range(AT_ONCE + 1):
        w.read("a", w.login())
    before = w.index
    assert (await w.recall("/ann/a"))["sessions"] == AT_ONCE + 1 and w.index == before + 2


async def test_a_download_that_is_recorded_only_after_the_removal_is_ended_too(w):
    w.ok(c.ConfigSet("audit.opens", "relaxed"))
    w.send("a")
    opened = w.machine.opens.deferred(*w.machine.opens.look(w.ann, path("a")), w.index, w.now_ms)

    async def record_late():
        if b"a" not in w.names():
            w.ok(c.RecordOpens(member="id-n1", opens=((1, *opened[:-2]),), reads_from=w.index))

    w.barrier = record_late
    done = await w.recall("/ann/a")
    assert done["sessions"] == 1 and "a download began" in done["warnings"][0]


async def test_the_preview_shows_a_renamed_user_under_the_new_name(w):
    w.send("a")
    w.fetch("a")
    w.ok(c.UserRename(uid=w.machine.users.get("ann").uid, name="ann", new_name="anna"))
    assert "downloaded by anna at" in (await w.preview("/anna/a"))["text"]


async def test_a_moved_file_awaits_collection_but_does_not_count_as_an_arrival():
    x = Expecting()
    await x.expect("old", collect_s=3600)
    await x.expect("new", folder="g", collect_s=3600)
    await x.expect("due", folder="g")
    x.upload("f/a")
    file = x.stat("f/a")
    x.ok(c.FileRecall("/:f/a", file["id"], file["version"], "/:g/a", x.machine.browser.locate("/:g")[1].uid))
    assert [len(x.machine.expectations.collection.waiting(name, 9)) for name in ("old", "new")] == [0, 1]
    assert not x.arrived("due")


@pytest.mark.parametrize("is_reported_first", [True, False])
async def test_the_preview_reports_a_zip_archive_until_its_end_is_recorded(w, is_reported_first):
    version = w.send("f/a")["version"]
    report = c.ReadReport((w.read("f/a", w.bob, ending=ARCHIVED),))
    if is_reported_first:
        w.ok(report)
        preview = await w.preview("/:f/a")
        assert "sent to bob in a ZIP archive" in preview["text"] and "No finished" not in preview["text"]
        assert not preview["history_complete"]
    w.ok(c.ArchiveEnded(w.bob, (ArchivedFile(path("f/a"), 0, version, 10, digest(10)),), True))
    if not is_reported_first:
        w.ok(report)
    preview = await w.preview("/:f/a")
    assert preview["history_complete"] and len(preview["downloads"]) == 1


async def test_the_preview_names_the_trash_entries_from_which_users_can_still_restore_the_content(w):
    w.ok(c.ConfigSet("trash.default_s", "3600"))
    w.send("copy")
    w.ok(c.Remove(w.ann, path("copy")))
    w.send("f/a")
    w.ok(w.rename("f/a", "g/a"))
    w.ok(w.rename("g/a", "a"))
    entries = re.findall(r"(\S+) --version (\d+)", (await w.preview("/ann/a"))["text"])
    assert [where for where, _ in entries] == ["/:f/a", "/:g/a", "/ann/copy"]
    await w.recall("/ann/a")
    for where, version in entries:
        await w.recall(where, version=int(version))
    assert w.users_trash() == []


async def test_the_files_of_a_directory_are_proposed_in_groups_and_the_progress_is_reported(w):
    async def execute_all(commands, timeout_s):
        (route,) = (one for one in w.api.operations() if one.method == "GET" and one.path.endswith("file/remove"))
        progress = await route.handler(SimpleNamespace(query={"path": "/ann/d"}))
        groups.append((len(commands), progress["done"]))
        return [w.apply(command) for command in commands]

    groups = []
    w.ok(c.Mkdir(w.ann, (b"d",)))
    for number in range(MAX_TOGETHER + 2):
        w.send(f"d/{number}")
    w.execute_all = execute_all
    assert (await w.recall("/ann/d", recursive=True))["files"] == MAX_TOGETHER + 2
    assert groups == [(MAX_TOGETHER, 0), (2, MAX_TOGETHER)]
