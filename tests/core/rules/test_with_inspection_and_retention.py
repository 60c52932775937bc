"""Rules, inspection and retention on the same few names, in random order: each keeps its word beside the others."""

import json
import random
from contextlib import closing, suppress

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import HeldDecide, HeldVerdict, ScreenedPublish, ScreenedRename
from raftmft.core.outcome import Code
from raftmft.core.retention import commands as r
from raftmft.core.rules.actions.commands import EventAction
from raftmft.core.rules.actions.targets import EXISTS
from raftmft.core.rules.commands import EventRetry, EventStep, RuleSet
from raftmft.core.rules.registry import READ_HERE
from tests.support.core.machine_world import content, open_machine, path
from tests.support.core.retention_world import HOUR, Keeps
from tests.support.tiers import scaled

TREES = {"f/": "/:f/", "g/": "/:g/", "": "/ann/"}
NAMES = ("a.csv", "b", "d/a.csv", "d/b", "a.part")
STEPS = 300


def set_rule(w, name, **spec):
    version = getattr(w.machine.rules.all.get(name), "version", 0)
    w.ok(RuleSet(name, json.dumps({**READ_HERE, "actions": [{"line": "a"}, {"line": "b"}], **spec}), version))


class Play:
    """Each public method is a move, which may well be refused."""

    def __init__(self, w, dice):
        self.w, self.dice, self.uploads = w, dice, []

    def _name(self, names=NAMES):
        """As its user and as administrators write it."""
        (mount, tree), name = self.dice.choice(list(TREES.items())), self.dice.choice(names)
        return path(mount + name), tree + name

    def _flag(self):
        return self.dice.random() < 0.5

    def _verdict(self):
        good = Verdict((self.w.machine.rules.all["scan"].version,))
        return self.dice.choice((good, good, Verdict(), Verdict((), "scan", "bad"), Verdict((), "scan", "down", True)))

    def _do(self, command):
        outcome = self.w.apply(command)
        assert outcome.ok or outcome.rejection.code != Code.INTERNAL, command
        return outcome.value

    def begin(self):
        if value := self._do(c.BeginUpload(self.w.ann, self._name()[0], truncate=self.dice.random() < 0.8)):
            self.uploads.append(value["upload"])

    def close(self, goes_on=False):
        upload, verdict = self.dice.choice(self.uploads), self._verdict() if self._flag() else Verdict()
        size = self.w.index if self.dice.random() < 0.8 else 0
        self._do(ScreenedPublish(self.w.ann, upload, content(size), self.w.placement, "d", c.Attrs(), 0,
                                 goes_on, verdict))
        if not goes_on:
            self._do(c.EndUpload(self.w.ann, upload, False))
            self.uploads.remove(upload)

    def put(self):
        self.begin()
        self.close()

    def sync(self):
        self.close(goes_on=True)

    def rename(self):
        names = self.dice.choice((NAMES, NAMES, ("d", "e")))
        source, target = self._name(names)[0], self._name(names)[0]
        entry = self.w.stat(b"/".join(source).decode())
        version = entry.get("version", 0) if isinstance(entry, dict) else 0
        self._do(ScreenedRename(self.w.ann, source, target, self._flag(), version, self._verdict()))

    def tidy(self):
        name, directory = self._name()[0], self._name(("d",))[0]
        self._do(self.dice.choice((
            c.Remove(self.w.ann, name), c.Link(self.w.ann, self._name()[0], name), c.Rmdir(self.w.ann, directory),
            c.Mkdir(self.w.ann, directory), c.SetStat(self.w.ann, name, c.Attrs(mode=0o600)))))

    def judge(self):
        held = self.dice.choice(self.w.machine.inspection.pending.page(100)).id
        self._do(self.dice.choice((HeldVerdict(held, self._verdict()), HeldDecide(held, self._flag()))))

    def act(self):
        event = self.dice.choice(self.w.machine.events.page(state="waiting", limit=4))
        verb = self.dice.choice(("copy", "move", "delete"))
        self._do(EventAction(event.id, event.turn, verb, self._name()[1], self.dice.choice(EXISTS),
                             verdict=self._verdict()))

    def give_up(self):
        event = self.dice.choice(self.w.machine.events.page())
        self._do(self.dice.choice((EventStep(event.id, event.turn, "no"), EventRetry((event.id,), self._flag()))))

    def restore(self):
        self._do(r.FileRestore(self._name()[1], to=self._name()[1] * self._flag(), overwrite=self._flag()))

    def hold(self):
        if self.w.machine.retention.holds():
            self.w.release("h")
        else:
            self._do(r.HoldAdd("h", self._name(("d", "b"))[1]))

    def wait(self):
        self.w.wait(600)


MOVES = {Play.put: 8, Play.begin: 1, Play.close: 1, Play.sync: 1, Play.rename: 3, Play.tidy: 4, Play.judge: 1,
         Play.act: 4, Play.give_up: 1, Play.restore: 3, Play.hold: 0.5, Play.wait: 2}


def rows(w, query):
    return w.machine._db.execute(query).fetchall()


def at_held_names(w):
    """The file that each would replace, if any."""
    return {row[:3]: row[3] for row in rows(
        w, "SELECT id, parent, name, inode FROM held LEFT JOIN dentries USING (parent, name)")}


def under_holds(w):
    return set(rows(w, "WITH RECURSIVE below(id) AS (SELECT inode FROM holds UNION SELECT inode FROM dentries JOIN "
                       "below ON parent = below.id) SELECT parent, name, version, mode FROM below JOIN dentries ON "
                       "inode = below.id JOIN inodes i ON i.id = below.id WHERE version > 0 AND version < "
                       "(SELECT id FROM holds)"))


def check_counts(w):
    trees = {"user ann": w.machine.users.get("ann").uid,
             **{f"folder {name}": number for name, number in rows(w, "SELECT name, id FROM folders")}}
    for words, tree in trees.items():
        assert [w.stored(words)] == rows(w, f"SELECT count(*), coalesce(sum(size), 0) FROM inodes WHERE uid = {tree} "
                                            "AND version > 0 AND (nlink > 0 OR id IN (SELECT id FROM held))"), words
        assert [(w.machine.namespace.directories.count(tree),)] == rows(
            w, f"SELECT count(*) - count(DISTINCT CASE i.kind WHEN 1 THEN id END) FROM dentries JOIN inodes i "
               f"ON id = inode WHERE uid = {tree}"), words
    assert not rows(w, "SELECT * FROM held h JOIN inodes i USING (id) LEFT JOIN inodes p ON p.id = h.parent "
                       "WHERE p.uid IS NOT i.uid"), "a held file has lost its directory"
    assert not rows(w, "SELECT * FROM policies p WHERE (kept_files, kept_bytes) != "
                       "(SELECT count(*), coalesce(sum(size), 0) FROM kept WHERE tree = p.tree)")
    assert not rows(w, "SELECT * FROM ages LEFT JOIN inodes ON id = file WHERE uid IS NOT tree OR nlink = 0")
    assert not rows(w, "SELECT rule FROM events WHERE state = 'waiting' GROUP BY session, rule HAVING sum(1 - blocked) "
                       "NOT BETWEEN NOT EXISTS (SELECT 1 FROM held) AND 1"), "one event of a session runs at a time"
    for state in ("waiting", "failed"):
        assert [(w.machine.rules.counts()[state],)] == rows(w, f"SELECT count(*) FROM events WHERE state = '{state}'")


@pytest.mark.parametrize("seed", scaled([0, 3, 5], range(8)))
@pytest.mark.slow
def test_names_holds_and_counts_stay_right_and_a_replay_gives_the_same(seed):
    w, dice = Keeps(":memory:"), random.Random(seed)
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
