"""A series of uploads or opens has the same effects as the handlers, however the log is divided into batches."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from raftmft.core import commands as c
from raftmft.core.audit.log import AuditWriter
from raftmft.core.fs import opens
from raftmft.core.machine.divergence import POINT_EVERY
from raftmft.core.outcome import Code
from tests.support.core.machine_world import content, path
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

NAMES = [
    f"{directory}{number}{ending}"
    for directory in ("", "f/", "f/d/", "g/")
    for number in range(12)
    for ending in ("", ".filepart")
]
ATTRS = [*[c.Attrs()] * 8, c.Attrs(mode=0o100600, atime=1, mtime=2), c.Attrs(uid=12345), c.Attrs(size=3)]
SETUPS = {
    "plain": lambda world: None,
    "drop box": lambda world: world.limit("list,write"),
    "revoked": lambda world: world.limit("list,read"),
    "quota": lambda world: world.ok(c.UserSet("ann", quota_bytes=700)),
    "retention": lambda world: world.policy(versions=1),
    "no trash": lambda world: world.switch_off_trash(),
    "rule": lambda world: world.rule(on=["upload", "download"]),
    "partial uploads": lambda world: [
        world.checkpoint(world.ann, world.begin(world.ann, name)["upload"], 5) for name in NAMES[::3]
    ],
}


def play(world, chance, targets):
    """Yields commands, mostly several of one type in a row."""
    for _ in range(25):
        kind = chance.choice(["put"] * 5 + ["open"] * 3 + ["remove", "move"])
        for name in chance.choices(chance.sample(NAMES, 8), k=chance.randint(1, 12)):
            session = chance.choice((world.ann, world.bob))
            size = chance.choice((0, 100, 300))
            if kind == "put":
                command = c.PutFile(
                    session,
                    targets[session, name],
                    content(size),
                    bytes(size),
                    "digest",
                    chance.choice(ATTRS),
                    chance.random() < 0.05,
                )
                yield replace(command, stored=b"?") if chance.random() < 0.03 else command
            elif kind == "open":
                yield c.OpenRead(session, path(name))
            else:
                yield c.Remove(session, path(name)) if kind == "remove" else world.move("f/d", "g/e", world.bob)


@pytest.mark.parametrize("seed", range(scaled(1, 30)))
@pytest.mark.parametrize("setup", SETUPS)
def test_applying_entries_in_bulk_matches_applying_them_one_by_one(monkeypatch, r, setup, seed):
    monkeypatch.setattr(opens, "MAX_OPENS_PER_SESSION", 3)
    r.ok(c.ConfigSet("upload.inline", "on"))
    prepare = r.machine.inline_uploads.prepare
    chance = Random(f"{setup} {seed}")
    targets = {
        (session, name): prepare(session, path(name), truncate=True, mode=0o640).target
        for session in (r.ann, r.bob)
        for name in NAMES
    }
    SETUPS[setup](r)
    other = r.copied(":memory:")
    first = len(r.entries)
    expected = []
    r.machine._series.clear()
    r.index = POINT_EVERY // 2 - 40  # where the state's comparison reads the tables
    for command in play(r, chance, targets):
        r.now_ms += chance.choice((0, 0, 700, 5000))
        expected.append(r.apply(command))
    statements = []
    other.machine._db.set_trace_callback(statements.append)
    assert other.machine.apply_batch(r.entries[first:]) == expected
    assert other.state() == r.state() and other.machine.digest() == r.machine.digest()
    codes = Counter(outcome.rejection and outcome.rejection.code for outcome in expected)
    assert Code.INTERNAL not in codes and codes[None] > 10
    assert setup == "rule" or statements.count("SAVEPOINT entry") < len(expected)


def test_files_applied_in_bulk_count_toward_the_quota_together(r):
    r.ok(c.ConfigSet("upload.inline", "on"))
    r.ok(c.UserSet("ann", quota_bytes=700))
    other = r.copied(":memory:")
    first = len(r.entries)
    for name in "abc":
        target = other.machine.inline_uploads.prepare(r.ann, path(name), truncate=True, mode=None).target
        r.apply(c.PutFile(r.ann, target, content(300), bytes(300), "digest", c.Attrs()))
    assert [outcome.ok for outcome in other.machine.apply_batch(r.entries[first:])] == [True, True, False]


def test_a_bug_during_a_bulk_apply_rejects_only_the_failing_entry(monkeypatch, r):
    def record(self, kind, real=AuditWriter.record, **fields):
        if (kind, fields.get("path")) == ("publish", "/b"):
            raise KeyError("a bug")
        real(self, kind, **fields)

    r.ok(c.ConfigSet("upload.inline", "on"))
    other = r.copied(":memory:")
    first = len(r.entries)
    r.machine._series.clear()
    monkeypatch.setattr(AuditWriter, "record", record)
    for name in "abc":
        target = other.machine.inline_uploads.prepare(r.ann, path(name), truncate=True, mode=None).target
        r.apply(c.PutFile(r.ann, target, content(300), bytes(300), "digest", c.Attrs()))
    assert [outcome.ok for outcome in other.machine.apply_batch(r.entries[first:])] == [True, False, True]
    assert other.state() == r.state() and other.machine.digest() == r.machine.digest()
