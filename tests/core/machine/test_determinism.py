"""Whatever is committed: the same state however entries are cut into batches, after reopening, replay and retries."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftmft.core.machine.state_machine import CommittedEntry, Machine
from raftmft.wire.commands import decode_envelope, encode_envelope, encode_outcome
from tests.support.core.machine_world import World, open_machine
from tests.support.core.random_commands import STEPS, Author
from tests.support.tiers import scaled

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]


def author(folder: Path, steps: list[tuple[str, int, int, bool]]) -> Author:
    author = Author(World(folder / "author", bootstrap=False))
    for step in steps:
        author.step(*step)
    return author


def check_invariants(machine: Machine) -> None:
    db = machine._db
    assert machine.audit.verify() is None
    for uid, files, size, partial in db.execute("SELECT uid, files, file_bytes, partial_bytes FROM users"):
        published = db.execute(
            "SELECT count(*), coalesce(sum(size), 0) FROM inodes WHERE kind=1 AND nlink>0 AND uid=?", (uid,)
        ).fetchone()
        waiting = db.execute("SELECT coalesce(sum(size), 0) FROM partials WHERE uid=?", (uid,)).fetchone()
        assert (files, size, partial) == (*published, *waiting), "what a user has stored is counted right"
    empty: list[Any] = []
    for rule in (
        "SELECT * FROM partials p JOIN dentries d ON d.parent = p.parent AND d.name = p.name WHERE d.kind != 1",
        "SELECT * FROM partials WHERE size = 0",
        "SELECT * FROM partials WHERE parent NOT IN (SELECT id FROM inodes WHERE kind = 0)",
        "SELECT * FROM partials WHERE upload > 0 AND upload NOT IN (SELECT id FROM uploads)",
        "SELECT * FROM partials p JOIN uploads u ON u.id = p.upload WHERE (u.parent, u.name, u.uid) != "
        "(p.parent, p.name, p.uid)",
        "SELECT * FROM dentries WHERE inode NOT IN (SELECT id FROM inodes)",
        "SELECT * FROM dentries WHERE parent NOT IN (SELECT id FROM inodes WHERE kind = 0)",
        "SELECT * FROM dentries d JOIN inodes i ON i.id = d.inode WHERE i.kind != d.kind "
        "OR (i.kind = 0 AND i.nlink != 1)",
        "SELECT inode FROM dentries d JOIN inodes i ON i.id = d.inode GROUP BY inode HAVING count(*) != i.nlink",
        "SELECT * FROM inodes WHERE nlink > 0 AND id NOT IN (SELECT inode FROM dentries) "
        "AND id NOT IN (SELECT home FROM users)",
        "SELECT * FROM inodes WHERE nlink = 0 AND id NOT IN (SELECT inode FROM opens) "
        "AND id NOT IN (SELECT file FROM uploads)",
        "SELECT * FROM sources WHERE upload NOT IN (SELECT id FROM uploads)",
        "SELECT * FROM sessions WHERE uid NOT IN (SELECT uid FROM users)",
        "SELECT * FROM sessions s JOIN members m ON m.id = s.member WHERE m.epoch != s.epoch",
        "SELECT * FROM uploads WHERE session NOT IN (SELECT id FROM sessions)",
        "SELECT * FROM opens WHERE left_ms = 0 AND session NOT IN (SELECT id FROM sessions)",
    ):
        assert db.execute(rule).fetchall() == empty, rule
    reachable = db.execute(
        "WITH RECURSIVE t(id) AS (SELECT home FROM users UNION ALL SELECT d.inode FROM t JOIN dentries d "
        "ON d.parent = t.id) SELECT count(DISTINCT id) FROM t"
    ).fetchone()
    assert reachable == db.execute("SELECT count(*) FROM inodes WHERE nlink > 0").fetchone(), "no loops, no islands"


@settings(max_examples=scaled(20, 40), deadline=None, suppress_health_check=list(HealthCheck))
@given(steps=STEPS, cuts=st.lists(st.integers(0, 90), max_size=6), replay=st.integers(0, 30))
def test_state_does_not_depend_on_batches_reopening_replay_or_encoding(
    steps: list[tuple[str, int, int, bool]], cuts: list[int], replay: int
) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        first = author(folder, steps)
        machine = first.world.machine
        entries = first.world.entries
        check_invariants(machine)
        digest = machine.digest()
        machine.close()
        carried = [CommittedEntry(e.index, e.stamp_ms, decode_envelope(encode_envelope(e.envelope))) for e in entries]

        whole = open_machine(folder / "whole")
        assert list(map(encode_outcome, whole.apply_batch(carried))) == list(map(encode_outcome, first.outcomes))
        assert whole.digest() == digest and whole.applied == entries[-1].index
        whole.close()

        other = open_machine(folder / "cut")
        at = 0
        for cut in [*sorted(cut % (len(entries) + 1) for cut in cuts), len(entries)]:
            other.apply_batch(carried[max(0, at - replay) : cut])
            other.close()
            other, at = open_machine(folder / "cut"), max(at, cut)
        assert other.digest() == digest
        check_invariants(other)
        other.close()
