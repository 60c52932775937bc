"""Rules, inspection and retention on the same few names, in random order: each keeps its word beside the others."""

import random
from contextlib import closing, suppress

import pytest

from tests.support.core.machine_world import open_machine
from tests.support.core.random_workflows import MOVES, Play, set_rule
from tests.support.core.retention_world import HOUR, Keeps
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

STEPS = 300


def rows(w, query):
    return w.machine._db.execute(query).fetchall()


def at_held_names(w):
    """The file that each would replace, if any."""
    return {
        row[:3]: row[3]
        for row in rows(w, "SELECT id, parent, name, inode FROM held LEFT JOIN dentries USING (parent, name)")
    }


def under_holds(w):
    return set(
        rows(
            w,
            "WITH RECURSIVE below(id) AS (SELECT inode FROM holds UNION SELECT inode FROM dentries JOIN "
            "below ON parent = below.id) SELECT parent, name, version, mode FROM below JOIN dentries ON "
            "inode = below.id JOIN inodes i ON i.id = below.id WHERE version > 0 AND version < "
            "(SELECT id FROM holds)",
        )
    )


def check_counts(w):
    trees = {
        "user ann": w.machine.users.get("ann").uid,
        **{f"folder {name}": number for name, number in rows(w, "SELECT name, id FROM folders")},
    }
    for words, tree in trees.items():
        assert [w.stored(words)] == rows(
            w,
            f"SELECT count(*), coalesce(sum(size), 0) FROM inodes WHERE uid = {tree} "
            "AND version > 0 AND (nlink > 0 OR id IN (SELECT id FROM held))",
        ), words
        assert [(w.machine.namespace.directories.count(tree),)] == rows(
            w,
            f"SELECT count(*) - count(DISTINCT CASE i.kind WHEN 1 THEN id END) FROM dentries JOIN inodes i "
            f"ON id = inode WHERE uid = {tree}",
        ), words
    assert not rows(
        w,
        "SELECT * FROM held h JOIN inodes i USING (id) LEFT JOIN inodes p ON p.id = h.parent WHERE p.uid IS NOT i.uid",
    ), "a held file has lost its directory"
    assert not rows(
        w,
        "SELECT * FROM policies p WHERE (kept_files, kept_bytes) != "
        "(SELECT count(*), coalesce(sum(size), 0) FROM kept WHERE tree = p.tree)",
    )
    assert not rows(w, "SELECT * FROM ages LEFT JOIN inodes ON id = file WHERE uid IS NOT tree OR nlink = 0")
    assert not rows(
        w,
        "SELECT rule FROM events WHERE state = 'waiting' GROUP BY session, rule HAVING sum(1 - blocked) "
        "NOT BETWEEN NOT EXISTS (SELECT 1 FROM held) AND 1",
    ), "one event of a session runs at a time"
    for state in ("waiting", "failed"):
        assert [(w.machine.rules.counts()[state],)] == rows(w, f"SELECT count(*) FROM events WHERE state = '{state}'")


@pytest.mark.parametrize("seed", scaled([0, 3, 5], range(8)))
def test_random_operations_preserve_pending_names_holds_and_counts_and_replay_identically(seed):
    w = Keeps(":memory:")
    dice = random.Random(seed)
    with closing(w.machine), closing(open_machine(":memory:")) as other:
        w.policy("/:f", expire_s=1800, archive="/:g", versions=2, write_once_s=1200 * (seed & 1))
        w.policy("/:g", expire_s=HOUR * (seed >> 1 & 1), trash_s=HOUR)
        set_rule(w, "all", on=["upload", "rename", "delete", "quota"])
        set_rule(w, "scan", on=["inspect"], names="*.csv", hold=seed % 6 > 0, quarantine="g")
        play = Play(w, dice)
        for move in dice.choices(list(MOVES), list(MOVES.values()), k=STEPS):
            held, protected = at_held_names(w), under_holds(w)
            with suppress(IndexError):  # nothing to choose from
                move(play)
            for one, file in at_held_names(w).items():
                assert file in (None, held.get(one, file)), f"{move.__name__} took a held file's name"
            assert move is Play.hold or protected <= under_holds(w), f"{move.__name__} changed a file under a hold"
            check_counts(w)
        for start in range(0, len(w.entries), 25):  # one large batch is several times slower
            other.apply_batch(w.entries[start : start + 25])
        assert other.digest() == w.machine.digest()
