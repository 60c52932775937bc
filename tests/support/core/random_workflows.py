"""Random operations on a few names that have rules, inspection and retention."""

from __future__ import annotations

import json

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import HeldDecide, HeldVerdict, ScreenedPublish, ScreenedRename
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.outcome import Code
from raftmft.core.retention import commands as r
from raftmft.core.rules.actions.commands import EventAction
from raftmft.core.rules.actions.targets import EXISTS
from raftmft.core.rules.commands import EventRetry, RuleSet
from raftmft.core.rules.registry import READ_HERE
from tests.support.core.machine_world import content, path

TREES = {"f/": "/:f/", "g/": "/:g/", "": "/ann/"}
NAMES = ("a.csv", "b", "d/a.csv", "d/b", "a.part")


def set_rule(w, name, **spec):
    version = getattr(w.machine.rules.all.get(name), "version", 0)
    w.ok(RuleSet(name, json.dumps({**READ_HERE, "actions": [{"line": "a"}, {"line": "b"}], **spec}), version))


class Play:
    """Each public method is a move, which may well be refused."""

    def __init__(self, w, dice):
        self.w = w
        self.dice = dice
        self.uploads = []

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
        upload = self.dice.choice(self.uploads)
        verdict = self._verdict() if self._flag() else Verdict()
        size = self.w.index if self.dice.random() < 0.8 else 0
        self._do(
            ScreenedPublish(self.w.ann, upload, content(size), self.w.placement, "d", c.Attrs(), 0, goes_on, verdict)
        )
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
        source = self._name(names)[0]
        target = self._name(names)[0]
        entry = self.w.stat(b"/".join(source).decode())
        version = entry.get("version", 0) if isinstance(entry, dict) else 0
        self._do(ScreenedRename(self.w.ann, source, target, self._flag(), version, self._verdict()))

    def tidy(self):
        name = self._name()[0]
        directory = self._name(("d",))[0]
        self._do(
            self.dice.choice(
                (
                    c.Remove(self.w.ann, name),
                    c.Link(self.w.ann, self._name()[0], name),
                    c.Rmdir(self.w.ann, directory),
                    c.Mkdir(self.w.ann, directory),
                    c.SetStat(self.w.ann, name, c.Attrs(mode=0o600)),
                )
            )
        )

    def judge(self):
        held = self.dice.choice(self.w.machine.inspection.pending.page(100)).id
        self._do(self.dice.choice((HeldVerdict(held, self._verdict()), HeldDecide(held, self._flag()))))

    def act(self):
        event = self.dice.choice(self.w.machine.events.page(state="waiting", limit=4))
        verb = self.dice.choice(("copy", "move", "delete"))
        self._do(
            EventAction(event.id, event.turn, verb, self._name()[1], self.dice.choice(EXISTS), verdict=self._verdict())
        )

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


MOVES = {
    Play.put: 8,
    Play.begin: 1,
    Play.close: 1,
    Play.sync: 1,
    Play.rename: 3,
    Play.tidy: 4,
    Play.judge: 1,
    Play.act: 4,
    Play.give_up: 1,
    Play.restore: 3,
    Play.hold: 0.5,
    Play.wait: 2,
}
