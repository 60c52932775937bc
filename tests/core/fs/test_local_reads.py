"""A worker's own answers: a real state file and board, and a link that records what the node is asked."""

from __future__ import annotations

import asyncio
import math
import os
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.fs.commands import UploadTarget
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.machine.view import StateView
from raftmft.core.outcome import Code
from raftmft.files.board import BoardReader
from raftmft.files.errors import Refused
from raftmft.memory_file import create_memory_file
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.workers.board import Board
from raftmft.store import open_journal, shared_places
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.worker.chunks import BadChunk, LocateChunks
from raftmft.wire.worker.handover import JournalFile, ReportPipe
from raftmft.wire.worker.logins import EndSession
from raftmft.wire.worker.names import ListDirectory, Stat
from raftmft.wire.worker.reads import OpenFile, ReadEnded
from raftmft.wire.worker.reports import CollectReports, OpenedLocally, RecordedId
from raftmft.wire.worker.uploads import PrepareUpload
from raftmft.worker.local_reads import LocalReads
from tests.support.core.machine_world import content, path
from tests.support.core.rules_world import Ruled
from tests.support.database_images import copy_state

pytestmark = pytest.mark.slow

NODE = "the node's reply"
PLACE = ("w-000001.seg", 80, 10)


class Setup:
    """ann has the file `a`, whose location is known. The lease never ends, and every entry is applied at once."""

    def __init__(self, file: Path) -> None:
        self.world = world = Ruled(file)
        self.ann = world.ann
        self.file = world.put(world.ann, "a")["file"]
        world.ok(c.ConfigSet("audit.opens", "relaxed"))
        self.state = ReplicatedState(world.machine)
        self.board = Board(self.state, lambda: True)
        self.show()
        self.sent: list[Any] = []
        self.reads = LocalReads(self, BoardReader(self.board.descriptor), str(file))
        os.ftruncate(fd := create_memory_file("places"), shared_places.SIZE_BYTES)
        self.places = shared_places.SharedPlaces(fd)
        self.places.put(content(10).ids, *PLACE)
        self.pipe, self.write_end = os.pipe2(os.O_NONBLOCK)
        os.close(fd)
        self.reads.use_places(self.places)
        self.reads.take_file(ReportPipe(), self.write_end)
        self.reads.may_open = True

    async def request(self, message: Any, operation_id: str = "") -> Any:
        self.sent.append(message)
        return [PLACE] if type(message) is LocateChunks else NODE

    def notify(self, message: Any) -> None:
        self.sent.append(message)

    def show(self) -> None:
        """Tells the board of the entries that the world has applied."""
        while self.world.entries:
            entry = self.world.entries.pop(0)
            self.board.note(entry.index, entry.envelope.command)
        self.board.show(math.inf, self.world.index)

    def receive(self, command: c.Command) -> None:
        """An entry arrives that is not applied yet."""
        self.show()
        self.board.note(self.world.index + 1, command)
        self.board.show(math.inf, self.world.index)

    def ask(self, message: Any) -> Any:
        """The reply, or the code of the refusal."""
        if self.world.entries:
            self.show()
        try:
            return asyncio.run(self.reads.request(message, "op.1"))
        except Refused as refusal:
            return refusal.code

    def stat(self, name: str) -> Any:
        return self.ask(Stat(self.ann, path(name), True, []))

    def list(self, name: str = "") -> Any:
        return self.ask(ListDirectory(self.ann, path(name), None, 100))

    def open(self, name: str) -> Any:
        return self.ask(OpenFile(self.ann, path(name)))

    def reports(self) -> Any:
        with suppress(BlockingIOError):
            return [wire.parse(frame).message() for frame in frames.FrameReader().feed(os.read(self.pipe, 1 << 20))]
        return []


@pytest.fixture
def it(tmp_path: Path) -> Iterator[Setup]:
    setup = Setup(tmp_path / "state.db")
    yield setup
    if setup.reads._reader is not None:
        setup.reads._reader.close()
    os.close(setup.pipe)
    os.close(setup.write_end)
    setup.board.close()
    setup.world.machine.close()


def test_a_worker_marks_unfinished_files_only_on_request(it: Setup) -> None:
    it.world.put(it.ann, "b.part")
    assert it.list().unfinished == ()
    marked = it.ask(ListDirectory(it.ann, (), b"", 100, unfinished=True))
    assert dict(marked.unfinished)[b"b.part"] == "temporary-name"


@pytest.mark.parametrize("case", ["synced", "failed", "cancelled"])
def test_a_journaled_open_is_returned_only_when_it_is_durable(it: Setup, tmp_path: Path, case: str) -> None:
    async def open_with_journal() -> None:
        it.reads.take_file(JournalFile(file.name), os.open(file, os.O_RDONLY if case == "failed" else os.O_WRONLY))
        it.reads._busy_s = 0.0  # otherwise the request may yield before it begins
        opening = asyncio.create_task(it.reads.request(OpenFile(it.ann, path("a"))))
        if case == "cancelled":
            asyncio.get_running_loop().call_soon(opening.cancel)
        with suppress(asyncio.CancelledError):
            assert (await opening).content == content(10)

    it.world.ok(c.ConfigSet("audit.opens", "journaled"))
    assert it.open("a") == NODE and not it.reports(), "the worker has no journal yet"
    open_journal.create(file := tmp_path / "journal", "cluster")
    asyncio.run(open_with_journal())
    report, *ends = it.reports()
    assert [end.ending for end in ends] == ["failed"] * (case == "cancelled")
    if case == "synced":
        assert [end for end, _ in open_journal.read(file, 0).records] == [report.position]
    elif case == "failed":
        assert it.sent[1:] == [RecordedId(it.ann, report.open)] and it.open("a") == NODE
    it.reads._journal.close()


def test_a_repeated_lookup_needs_no_statement_until_the_state_changes(it: Setup) -> None:
    assert it.stat("a").entry.size == 10
    statements: list[str] = []
    it.reads._reader._questions.view.state.db.set_trace_callback(statements.append)
    assert it.stat("a").entry.size == 10 and not statements
    for size in (20, 30):
        it.world.put(it.ann, "a", size)
        assert it.stat("a").entry.size == size
    it.world.ok(c.Symlink(it.ann, path("link"), b"a"))
    assert [it.ask(Stat(it.ann, path("link"), follow, [])).entry.kind for follow in (False, True, False)] == [
        "link",
        "file",
        "link",
    ]
    it.world.ok(c.Mkdir(it.ann, path("old")))
    assert it.stat("old/a").entry is None
    it.world.ok(c.Rmdir(it.ann, path("old")))
    assert it.stat("old/a") == Code.NOT_FOUND


def test_a_download_sends_no_message_and_is_reported_before_its_reply(it: Setup) -> None:
    assert it.stat("a").entry.size == 10 and it.stat("b").entry is None and it.stat("b/c") == Code.NOT_FOUND
    assert [row[0] for row in it.list().rows][:3] == [b".", b"..", b"a"]
    opened = it.open("a")
    assert (opened.content, opened.places) == (content(10), [PLACE])
    (report,) = it.reports()
    assert type(report) is OpenedLocally
    assert (report.open, report.resolved, report.file, report.at) == (opened.open, "/a", it.file, it.world.index)
    it.reads.notify(end := ReadEnded(it.ann, opened.open, 10, 10, "closed", ((0, 10),)))
    assert it.reports() == [end] and not it.sent
    it.ask(EndSession(it.ann, "closed"))
    assert it.sent == [CollectReports(), EndSession(it.ann, "closed")]


def test_local_read_reports_are_collected_before_the_end_of_a_read_that_the_node_opened(it: Setup) -> None:
    it.reads.notify(ReadEnded(it.ann, it.open("a").open, 0, 10, "closed", ()))
    it.reads.notify(end := ReadEnded(it.ann, -1, 0, 10, "closed", ()))
    assert it.sent == [CollectReports(), end]


def test_the_node_answers_without_a_lease(it: Setup) -> None:
    it.board.show(1e-9, it.world.index)
    assert (it.stat("a"), it.list(), it.open("a")) == (NODE, NODE, NODE)


@pytest.mark.parametrize("ending", ["logout", "disabled"])
def test_an_ended_session_or_disabled_user_gets_no_answer(it: Setup, ending: str) -> None:
    assert it.stat("a") != NODE
    it.world.ok(c.Logout(it.ann, "closed") if ending == "logout" else c.UserSet("ann", enabled=False))
    assert (it.stat("a"), it.list(), it.open("a"), it.reports()) == (NODE, NODE, NODE, [])


def test_a_change_of_rights_applies_to_the_next_request(it: Setup) -> None:
    it.world.put(it.ann, "f/shared")
    assert it.open("f/shared") != NODE
    it.world.limit("list")
    assert it.stat("f/shared").entry.size == 10 and it.open("f/shared") == NODE
    for holder in ("user ann", "group all"):
        it.world.do(f"revoke {holder}", folder="f", at="/f", path="/")
    assert it.stat("f/shared") == Code.NOT_FOUND


def test_a_symbolic_link_is_confined_to_its_creators_rights(it: Setup) -> None:
    it.world.put(it.ann, "f/shared")
    it.world.ok(c.Symlink(it.world.bob, path("f/link"), b"shared"))
    assert it.open("f/link").content.size == 10
    it.world.limit("drop-box", "bob")
    assert (it.stat("f/link"), it.open("f/link")) == (Code.PERMISSION, NODE)
    it.world.do("remove user bob")
    assert it.stat("f/link").entry.size == 10


def test_only_lookups_that_an_unapplied_upload_may_affect_go_to_the_node(it: Setup) -> None:
    it.world.put(it.ann, "b")
    it.world.ok(c.Symlink(it.ann, path("link"), b"a"))
    it.world.checkpoint(it.ann, it.world.begin(it.ann, "partial")["upload"], 5)
    assert it.stat("partial").entry.size == 5
    target = UploadTarget(it.world.stat("")["id"], b"a", it.file, 0, 0o644, "/a", None)
    it.receive(c.PutFile(it.ann, target, content(3), b"abc", "", c.Attrs()))
    assert {it.stat(name) for name in ("a", "link", "", "partial", "a/below")} == {NODE}
    assert (it.open("a"), it.open("link"), it.list()) == (NODE, NODE, NODE)
    assert it.stat("b").entry.size == 10 and it.stat("new").entry is None and it.open("b").content.size == 10


def test_the_worker_prepares_a_new_upload_locally_unless_rules_or_a_limit_need_the_node(it: Setup) -> None:
    def prepare(name: str) -> Any:
        return it.ask(PrepareUpload(it.ann, path(name), True, 0o666))

    it.world.ok(c.ConfigSet("upload.inline", "on"))
    home = it.world.stat("")["id"]
    assert prepare("new").target == UploadTarget(home, b"new", 0, 0, 0o644, "/new", None)
    assert prepare("f/new").target.label == "/:f/new" and (prepare("a"), prepare("missing/new")) == (NODE, NODE)
    assert it.ask(PrepareUpload(it.ann, path("new"), True, 0o666, checked_size=1)) == NODE
    unapplied = c.PutFile(it.ann, prepare("new").target, content(3), b"abc", "", c.Attrs())
    it.receive(unapplied)
    assert prepare("other") != NODE and (prepare("new"), prepare("f/other")) == (NODE, NODE)
    it.world.do("set user ann", max_files=2)
    assert prepare("other") != NODE
    it.receive(unapplied)
    assert prepare("other") == NODE
    it.world.rule()
    assert prepare("other") == NODE and it.stat("a") != NODE


def test_a_pending_file_is_seen_by_its_sender_and_opened_by_the_node(it: Setup) -> None:
    it.world.rule(on=("inspect",), hold=True)
    upload = it.world.begin(it.ann, "a", truncate=True)["upload"]
    it.world.ok(ScreenedPublish(it.ann, upload, content(7), it.world.placement, "d", c.Attrs(), 0, False, Verdict()))
    assert it.stat("a").entry.size == 7 and it.open("a") == NODE


def test_a_sender_sees_its_tombstone(it: Setup, monkeypatch: pytest.MonkeyPatch) -> None:
    it.world.rule()
    it.world.put(it.ann, "taken", 4)
    it.world.settle()
    it.world.act(it.world.machine.events.page(rule="r")[0].id, "delete")
    monkeypatch.setattr("time.time_ns", lambda: it.world.now_ms * 1_000_000)
    assert it.stat("taken").entry.size == 4 and it.open("taken") == NODE


def test_a_snapshot_replaces_the_file_that_the_worker_reads(it: Setup, tmp_path: Path) -> None:
    copy_state(it.world.machine.path, snapshot := str(tmp_path / "snapshot"))
    it.world.put(it.ann, "later")
    assert it.stat("later").entry is not None
    it.state.load(snapshot)
    it.world.index = it.world.machine.applied
    it.world.put(it.ann, "other")
    assert it.stat("later").entry is None and it.stat("other").entry.size == 10
    assert it.world.stat("other")["size"] == 10, "closing the old file leaves the new one intact"


def test_an_answer_is_discarded_if_the_configuration_changes_meanwhile(
    it: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = StateView.end
    monkeypatch.setattr(StateView, "end", lambda view: (end(view), it.receive(c.UserSet("ann", enabled=False))))
    assert it.open("a") == NODE and not it.reports()


def test_the_node_answers_if_the_state_cannot_be_read(it: Setup, caplog: pytest.LogCaptureFixture) -> None:
    it.reads._state_path += ".missing"
    assert (it.stat("a"), it.stat("a")) == (NODE, NODE)
    assert caplog.text.count("could not read") == 1


def test_the_node_opens_what_the_worker_cannot_locate_or_report(it: Setup) -> None:
    it.reads.may_open = False
    assert it.open("a") == NODE
    it.reads.may_open = True
    assert it.ask(OpenFile(it.ann, path("a"), checksum=True)) == NODE
    opened = it.open("a")
    with suppress(BlockingIOError):
        while True:
            os.write(it.write_end, b"x")
    assert it.open("a") == NODE
    it.reads.notify(end := ReadEnded(it.ann, opened.open, 0, 10, "closed", ()))
    assert it.sent[-1] == CollectReports(end)
    os.read(it.pipe, 1 << 20)
    it.reads.notify(BadChunk(content(10).ids, *PLACE[:2]))
    assert it.open("a").places == [None]
    it.ask(LocateChunks([content(10).ids]))
    assert it.open("a").places == [PLACE]
    it.world.put(it.ann, "large", 2 << 20, seed=2)
    assert it.open("large") == NODE
    it.world.ok(c.ConfigSet("audit.opens", "strict"))
    assert it.open("a") == NODE


def test_the_view_reads_no_secrets_and_writes_nothing(it: Setup) -> None:
    with closing(StateView(it.world.file)) as view:
        db = view.state.db
        assert it.world.machine.settings.sealed_ca_key
        assert not db.execute("SELECT key FROM settings WHERE key LIKE '%sealed%'").fetchall()
        for statement in (
            "SELECT password_hash FROM users",
            "SELECT * FROM totp",
            "SELECT * FROM admin_tokens",
            "SELECT * FROM main.settings",
            "SELECT * FROM main.terms",
            "DELETE FROM sessions",
        ):
            with pytest.raises(sqlite3.DatabaseError, match="prohibited|not authorized"):
                db.execute(statement)


def test_a_worker_loads_the_state_machine_only_when_it_has_a_lease() -> None:
    program = "import sys, raftmft.worker.main; sys.exit('raftmft.core.machine.view' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", program], capture_output=True).returncode == 0
