"""A search finds a transfer by the files that were made from it, and its timeline can be narrowed to them."""

from contextlib import closing

import pytest
import trio
from click.testing import CliRunner

from raftmft.cli.transfers.transfer import transfer
from raftmft.core.audit.kinds import Unpacked
from raftmft.core.audit.log import AuditWriter
from raftmft.features.transfers import blocks, derived, pruning, search
from tests.support.core.machine_world import content
from tests.support.core.transfers_world import Indexed, digest
from tests.support.node.indexed_node import Node

pytestmark = pytest.mark.slow


@pytest.fixture
def w(tmp_path, monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_RECORDS", 16)
    monkeypatch.setattr(derived, "PART_LINES", 2)
    world = Indexed(tmp_path / "state.db")
    with closing(world.db):
        yield world
        world.check_batches(monkeypatch)


def found(w, name, **filters):
    return [(one.location, *one.matched) for one in w.transfers(name=name, **filters)]


def write(w, event, target):
    w.act(event, "write", target, content=content(30), digest=digest(30), placement=w.placement)


def test_every_name_in_a_chain_of_rules_finds_the_upload_once(w):
    w.rule("decrypt", names="*.pgp")
    w.rule("forward", steps=2, names="*.csv", folders=["f"])
    w.send("a.pgp")
    for number in range(10):  # the upload's block is complete before the rules run
        w.send(f"other{number}")
    w.indexed()
    write(w, 1, "/:f/Plain.csv")
    w.act(2, "copy", "/bob/copy.csv")
    w.act(2, "move", "/:g/moved.csv")
    assert found(w, "plain.CSV") == [("/ann/a.pgp", "/:f/Plain.csv")]
    assert found(w, "*.csv") == [("/ann/a.pgp", "/:f/Plain.csv", "/bob/copy.csv", "/:g/moved.csv")]
    assert found(w, "/copy.csv") == found(w, "/bob/*") == [("/ann/a.pgp", "/bob/copy.csv")]
    assert found(w, "/:g/*") == found(w, "*.csv", folder="g", user="ann") == [("/ann/a.pgp", "/:g/moved.csv")]
    assert found(w, "*.*") == [("/ann/a.pgp",)]
    for filters in (
        {"user": "bob"},
        {"kind": "download"},
        {"failed": True},
        {"folder": "g"},
        {"before": w.transfers()[0].id},
    ):
        assert found(w, "plain.csv", **filters) == [], filters
    assert len(w.transfers()) == 11 and w.transfers(folder="g") == []


def test_a_derived_file_does_not_find_the_upload_that_has_replaced_its_source(w):
    w.rule(names="*.pgp")
    w.send("a.pgp", 10)
    w.send("a.pgp", 11)
    write(w, 1, "/:g/plain")
    assert [one.size for one in w.transfers(name="plain")] == [10]


def test_the_names_of_removed_transfers_are_deleted(tmp_path, monkeypatch):
    monkeypatch.setattr(derived, "PART_LINES", 2)
    monkeypatch.setattr(derived, "PRUNED_PARTS", 1)
    w = Indexed(tmp_path / "state.db")
    w.rule(names="*.pgp")
    w.send("old.pgp")
    start = w.machine.audit.count, w.index
    w.send("new.pgp")
    write(w, 1, "/:g/removed.csv")
    write(w, 2, "/:g/kept.csv")
    with closing(w.indexed()) as db:
        db.execute("UPDATE start SET count = ?, idx = ?", start)
        assert found(w, "*.csv") == [("/ann/new.pgp", "/:g/kept.csv")]
        while pruning.step(db):
            pass
        assert found(w, "*.csv") == [("/ann/new.pgp", "/:g/kept.csv")]
        assert "removed" not in str(db.execute("SELECT text FROM derived").fetchall())


def test_one_of_10000_entries_is_found_and_followed_to_its_download(tmp_path, monkeypatch):
    def run(line):
        return CliRunner().invoke(transfer, line, env={"RAFTMFT_DATA_DIR": "."}, catch_exceptions=False)

    node = Node(tmp_path / "node").serve_commands(monkeypatch)
    node.upload("/all.zip")
    state = node.machine._state
    upload = state.index
    audit = AuditWriter(state)
    state.db.execute("BEGIN")
    for number in range(10_000):
        state.index = state.applied = state.applied + 1
        audit.record(
            "copy",
            user="rule:unpack",
            path="/ann/all.zip",
            target=f"/ann/in/{number}.csv",
            size=1,
            outcome=Unpacked(1, upload).text,
        )
    state.save()
    state.db.execute("COMMIT")
    node.upload("/in/4711.csv", kind="rename", target="/in/invoice")
    node.upload("/in", kind="rename", target="/out")
    for path in ("/out/invoice", "/out/4712.csv"):
        node.upload(path, kind="read_end")

    assert "/all.zip -> /ann/in/4711.csv  " in run("list --name 4711.csv").stdout
    assert "/all.zip -> /ann/in/0.csv and others" in run("list --name *.csv").stdout
    assert run("list --name *.csv -o json").stdout.count("/ann/in/") == search.MAX_MATCHED
    assert "--name" in run(f"show {upload}").stderr
    assert "now at:   /ann/out/invoice\n" in run(f"show {upload} --name 4711.csv").stdout
    assert "no file of this transfer matches" in run(f"show {upload} --name other").stderr
    shown = trio.run(node.transfers.timeline, str(upload), "4711.csv")
    assert [step.step for step in shown.steps] == ["uploaded", "copied", "renamed", "moved", "downloaded"]
    assert not shown.more
