"""Exclusions, archives and the spellings of a remote directory, in simulated time."""

import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from raftmft.core import commands as c
from raftmft.features.pulls import attention, directories
from raftmft.features.pulls.health import summary_of
from raftmft.features.pulls.model import changed
from raftmft.outbound.remote.base import RemoteError
from tests.support.core.pull_attempts import running

pytestmark = [pytest.mark.slow, pytest.mark.contract(12)]

w = pytest.fixture(running)


def connect(w, name, directory):
    before = w.machine.connections.get(name)
    w.ok(
        c.ConnectionSet(
            name, json.dumps({"url": f"sftp://u@BANK.example:22{directory}"}), version=before.version if before else 0
        )
    )


def add_job(w, name, **changes):
    w.ok(c.PullJobSet(name, 0, replace(w.job.settings, **{"after": "keep", **changes}).encode()))


def poll(w, name):
    w.name = name
    return w.poll()


def test_an_exclusion_protects_files_whose_removal_is_pending_and_keeps_their_records(w):
    w.edit(recursive=True, after="delete")
    w.ok(c.Mkdir(w.ann, (b"f", b"Old"), None))
    for name in ("Old/a", "Old/b", "x.bak", "z"):
        w.server.put(name)
    w.poll_until_killed("remove")
    w.edit(exclude=("old", "*.bak"))
    w.server.calls.clear()
    for _ in range(2):
        assert (w.poll().lost, w.server.names()) == (0, ["Old/a", "Old/b", "x.bak"])
        w.now_ms += 100 * 86_400_000
    assert ("list", b"out/Old") not in w.server.calls
    w.edit(exclude=())
    w.poll()
    assert (w.job.taken_files, w.server.names()) == (4, [])


def test_an_equivalent_source_path_fetches_no_file_again_and_still_removes_its_marker(w):
    w.edit(if_unchanged="take", marker="{{name}}.ok")
    w.server.put("a")
    w.server.put("a.ok")
    w.poll()
    for connection, directory, source in (
        ("bank", "", "/home/out"),
        ("bank", "", "/link"),
        ("new", "/home", "out"),
        ("new", "/home/x/..//out/", ""),
        ("new", "/", "home/out"),
    ):
        connect(w, connection, directory)
        w.edit(connection=connection, source=source)
        assert w.plan().counts["done"] == w.poll().unchanged == w.server.count("fetch") == 1
    w.edit(after="delete")
    w.poll()
    assert w.server.names() == []


@pytest.mark.parametrize(("source", "max_resolved"), [("/link", 32), ("/home/out", 0), ("out", 0)])
def test_a_file_is_not_deleted_until_a_job_with_an_equivalent_path_has_fetched_it(w, source, max_resolved, monkeypatch):
    monkeypatch.setattr(directories, "MAX_RESOLVED", max_resolved)
    w.edit(after="delete", source="/home/out")
    connect(w, "second", "")
    add_job(w, "elsewhere", source="/out")
    add_job(w, "excluding", exclude=("a",))
    w.server.before = lambda operation, path: (
        operation == "fetch" and (add_job(w, "copy", connection="second", source=source), w.server.heal())
    )
    for delivery in (1, 2):
        w.server.put("a")
        assert (poll(w, "in").waiting, w.server.names()) == (1, ["a"])
        poll(w, "copy")
        assert w.job.taken_files == delivery
        poll(w, "in")
        assert w.server.names() == []


def test_a_job_waits_only_for_existing_jobs_with_the_same_source_directory(w):
    w.edit(after="delete")
    connect(w, "second", "/elsewhere")
    add_job(w, "copy", connection="second")
    for change, left in (
        (lambda: None, []),
        (lambda: connect(w, "second", "/home"), ["a"]),
        (lambda: w.ok(c.PullJobRemove("copy")), []),
    ):
        w.server.put("a")
        change()
        w.poll()
        assert w.server.names() == left


def test_archived_files_are_not_fetched_again_through_any_equivalent_path(w):
    w.edit(recursive=True)
    for number, given in enumerate(
        (
            {"after": "move", "move_to": "out/1"},
            {"move_to": "/link/2"},
            {"move_to": "/home/out/3"},
            {"after": "delete", "from": "/link"},
        ),
        1,
    ):
        w.ok(c.PullJobSet("in", w.job.version, changed(w.job.settings, given).encode()))
        w.server.put(f"file{number}")
        assert (w.poll().listed, w.poll().listed) == (1, 0)
    connect(w, "bank", "/elsewhere")
    assert (w.poll().listed, w.server.names()) == (0, ["1/file1", "2/file2", "3/file3"])


def test_a_job_does_not_move_files_to_where_they_are(w):
    w.edit(after="move", move_to="/link")
    w.server.put("a")
    with pytest.raises(RemoteError, match="same directory"):
        w.poll()
    assert w.job.taken_files == 0


@pytest.mark.parametrize("answer", [b"", b"/", b"/home", b"LIBRARY"])
def test_a_server_that_cannot_resolve_paths_still_has_its_files_moved(w, answer):
    w.server.real_path = AsyncMock(side_effect=lambda path: answer * (path in (b"", b"/", b"out", b"out/done")))
    add_job(w, "elsewhere", source="other")
    w.edit(recursive=True, after="move", move_to="out/done")
    w.server.put("a")
    assert (w.poll().listed, w.poll().listed, w.server.names()) == (1, 0, ["done/a"])


def test_subdirectories_that_look_like_archives_need_attention_until_excluded(w):
    def kinds():
        return [entry.kind for entry in attention.entries({"in": summary_of(w.machine, "in", w.now_ms)})]

    add_job(w, "mover", after="move", move_to="/link/done")
    w.edit(recursive=True, after="delete", patterns="*.csv,!old*")
    for name in ("old-2019", ".Trash-1000", "done", "eu"):
        w.server.put(f"{name}/a")
    assert w.plan().warnings == (warnings := w.poll().warnings)
    advised = tuple(line.rpartition("--exclude ")[2].strip("'") for line in warnings)
    assert (advised, kinds()) == (("old*", "/.Trash-1000", "/done"), ["job-subdirectories"])
    w.edit(exclude=advised)
    assert kinds() == w.poll().warnings == []
