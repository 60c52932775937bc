"""Replays logs with an older program from the git history, and compares its results with this program's."""

from __future__ import annotations

import random
import subprocess
import sys
from contextlib import suppress
from itertools import product

import msgpack

from raftmft.core import commands as c
from raftmft.core.options import OPTIONS
from raftmft.core.rules.actions.commands import EventFile
from raftmft.core.rules.commands import EventStep
from raftmft.wire.commands import decode_outcome, encode_envelope, encode_outcome
from tests.support.cluster.released import unpack
from tests.support.core.machine_world import HOUR_MS, World, path
from tests.support.core.random_commands import WEIGHTED, Author
from tests.support.core.random_workflows import MOVES, Play, set_rule
from tests.support.core.retention_world import Keeps
from tests.support.core.tenant_world import change
from tests.support.tiers import scaled

REPLAY = """
import os, sys, msgpack, raftmft
assert os.path.samefile(raftmft.__path__[0], "raftmft"), "this is not the older program"
if os.path.isdir("raftmft/core/machine"):
    from raftmft.core.machine.state_machine import Entry, Machine
else:  # 0.1.0 and 0.2.0
    from raftmft.core.machine import Entry, Machine
from raftmft.wire.commands import decode_envelope, decode_outcome, encode_outcome
results = []
for log, checkpoints in msgpack.unpack(sys.stdin.buffer):
    machine = Machine(":memory:", encode_outcome=encode_outcome, decode_outcome=decode_outcome)
    entries = [Entry(index, stamp, decode_envelope(body)) for index, stamp, body in log]
    outcomes, digests = [], []
    # In the batch that raises the level, SQLite parses the whole schema again after each rejected command.
    for end in sorted({min(20, len(entries)), *checkpoints}):
        outcomes += machine.apply_batch(entries[len(outcomes):end])
        if end in checkpoints:
            digests.append(machine.digest())
    results.append(([encode_outcome(outcome) for outcome in outcomes], digests))
msgpack.pack(results, sys.stdout.buffer)
"""
NAMES = ("a.csv", "b", "d/b", "a.csv.filepart", "b.tmp", ".a.csv")


class Recorded(World):
    """A world that keeps the outcomes and digests with which a replay is compared."""

    def __init__(self, file=":memory:", **options):
        self.outcomes = []
        self.digests = {}
        super().__init__(file, **options)

    def apply(self, command, **options):
        self.outcomes.append(encode_outcome(outcome := super().apply(command, **options)))
        return outcome

    def record_state(self):
        """Makes the replay compare the current state, which later entries may overwrite."""
        self.digests[len(self.entries)] = self.machine.digest()

    def accepted(self):
        """Returns the types of the commands that have succeeded at least once."""
        return {
            type(entry.envelope.command)
            for entry, outcome in zip(self.entries, self.outcomes, strict=True)
            if decode_outcome(outcome).ok
        }


class AtLevel(Recorded, Keeps):
    def __init__(self, level, file=":memory:"):
        self.highest = level
        super().__init__(file)

    def rise(self):
        super().rise(self.highest)


def commands_of(level):
    """Returns the types of the commands that a level has added."""
    return [command for command in c.COMMANDS.values() if command.feature_level == level]


def use_newer_options(w):
    """Applies old commands that contain new options. Some rejections list the names that the program knows."""
    newer = [key for key, option in OPTIONS.items() if option.level > w.machine.settings.level]
    for key, text in product((*newer, "unknown"), ("12", "0", "invalid", "")):
        assert not w.apply(c.ConfigSet(key, text)).ok
        assert not w.apply(change(f"set option {key}", value=text)).ok
    for holder in ("user ann", "group all", "folder f"):
        assert not w.apply(change(f"set {holder}", unknown=1)).ok


def set_every_option(w):
    for key, option in OPTIONS.items():
        for text in ("invalid", "1", option.default, ""):
            w.apply(c.ConfigSet(key, text))


def repeat_at_random(w, first, dice):
    """Repeats the commands from the position `first` out of order and at later times, so that many are rejected."""
    commands = list({repr(entry.envelope): entry.envelope.command for entry in w.entries[first:]}.values())
    for command in dice.choices(commands, k=scaled(150, 3000)):
        w.now_ms += dice.choice((0, 0, 1000, 60_000, HOUR_MS))
        w.apply(command)


def play_basic_commands(w, dice, count):
    """Bootstraps a world, and applies random commands of the first level, some of them twice with the same id."""
    author = Author(w)
    for operation in dice.choices(WEIGHTED, k=count):
        author.step(operation, dice.randrange(1000), dice.randrange(1000), dice.random() < 0.5)
        if len(w.entries) % 20 == 0:
            w.record_state()


def change_accounts(w):
    """Applies the commands that end web sign-ins and HTTPS sessions from level 11 on."""
    w.ok(change("set user bob", max_sessions=2))
    member = "id-n1"
    for _ in range(3):
        w.apply(
            c.Login(
                member,
                w.machine.members.epoch(member),
                "bob",
                "192.0.2.1:5000",
                "password",
                w.machine.users.get("bob").credential,
            )
        )
    w.ok(c.LoginRefused(member, (("192.0.2.1:5000", "bob", "wrong password", 2),)))
    w.apply(c.UserTotp("bob", b"sealed"))
    w.ok(c.UserSet("bob", password_hash="", enabled=False))
    for fields in ({"enabled": True}, {"must_change_password": True}, {"enabled": False}):
        w.apply(change("set user bob", **fields))
    w.apply(c.UserRemove("bob"))


def random_logs(level, use_newer_names):
    """Returns worlds that have played random commands at a level, after those of `use_newer_names`."""
    moves = {move.__name__: weight for move, weight in MOVES.items()} | {"finish": 4, "read": 3, "regrant": 1}
    worlds = []
    for seed in range(scaled(1, 20)):
        w = AtLevel(level)
        dice = random.Random(seed)
        w.policy("/:f", versions=2, write_once_s=1200 * (seed & 1))
        set_rule(w, "all", on=["upload", "download", "rename", "delete", "login", "login-refused", "upload-failed"])
        set_rule(w, "scan", on=["inspect"], names="*.csv", hold=seed % 2 == 0)
        use_newer_names(w)
        play = OldPlay(w, dice)
        for name in dice.choices(list(moves), list(moves.values()), k=400):
            with suppress(IndexError):  # nothing to choose from
                getattr(play, name)()
        change_accounts(w)
        worlds.append(w)
    return worlds


def assert_same_replay(commit, worlds, folder):
    """The program of `commit` must get the same outcomes and the same recorded and final states from each log."""
    logs = []
    for w in worlds:
        w.record_state()
        entries = [(entry.index, entry.stamp_ms, encode_envelope(entry.envelope)) for entry in w.entries]
        logs.append((entries, list(w.digests)))
    unpack(commit, folder)
    replayed = subprocess.run(
        [sys.executable, "-c", REPLAY], input=msgpack.packb(logs), cwd=folder, stdout=subprocess.PIPE, check=True
    )
    for w, (outcomes, digests) in zip(worlds, msgpack.unpackb(replayed.stdout), strict=True):
        for entry, ours, theirs in zip(w.entries, w.outcomes, outcomes, strict=True):
            assert ours == theirs, entry
        for (count, ours), theirs in zip(w.digests.items(), digests, strict=True):
            assert ours == theirs, f"the states differ after {w.entries[count - 1]}"


class OldPlay(Play):
    """With the commands of feature level 5."""

    def _name(self, names=NAMES):
        return super()._name(names if "e" in names else NAMES)

    def act(self):
        event = self.dice.choice(self.w.machine.events.page(state="waiting", limit=4))
        self._do(
            self.dice.choice(
                (
                    EventStep(event.id, event.turn, "later", 10**8),
                    *(
                        EventFile(event.id, event.turn, verb, self._name()[1], self._flag())
                        for verb in ("copy", "move", "move", "delete")
                    ),
                )
            )
        )

    def finish(self):
        source, target = (path(f"f/{self.dice.choice(NAMES)}") for _ in range(2))
        self._do(c.Rename(self.w.ann, source, target, self._flag()))

    def read(self):
        if opened := self._do(c.OpenRead(self.w.ann, self._name()[0])):
            self._do(c.ReadEnd(((self.w.ann, opened["open"], opened["size"] - self._flag(), True),)))

    def regrant(self):
        self.w.grant("user ann", self.dice.choice(("all", "drop-box", "drop-box,read,overwrite")))
