"""Until feature level 11 is in force, this program applies every entry exactly as the program of level 10 does."""

import random
import subprocess
import sys
from contextlib import suppress

import msgpack
import pytest

from raftmft.core import commands as c
from raftmft.core.levels import EXPECTED_FILES
from raftmft.core.options import OPTIONS
from raftmft.wire.commands import encode_envelope, encode_outcome
from tests.core.machine.test_level_5_replay import OldPlay
from tests.core.rules.test_with_inspection_and_retention import MOVES, set_rule
from tests.support.cluster.released import is_in_history, unpack
from tests.support.core.retention_world import Keeps
from tests.support.core.tenant_world import change
from tests.support.tiers import scaled

LEVEL_10 = "3e87925"
pytestmark = pytest.mark.skipif(not is_in_history(LEVEL_10), reason="the git history of level 10 is missing")
REPLAY = """
import os, sys, msgpack, raftmft
assert os.path.samefile(raftmft.__path__[0], "raftmft"), "this is not the older program"
from raftmft.core.machine.state_machine import Entry, Machine
from raftmft.wire.commands import decode_envelope, decode_outcome, encode_outcome
results = []
for log in msgpack.unpack(sys.stdin.buffer):
    machine = Machine(":memory:", encode_outcome=encode_outcome, decode_outcome=decode_outcome)
    entries = [Entry(index, stamp, decode_envelope(body)) for index, stamp, body in log]
    # In the batch that raises the level, SQLite parses the whole schema again after each rejected command.
    outcomes = [*machine.apply_batch(entries[:20]), *machine.apply_batch(entries[20:])]
    results.append(([encode_outcome(outcome) for outcome in outcomes], machine.digest()))
msgpack.pack(results, sys.stdout.buffer)
"""


class AtLevel(Keeps):
    def __init__(self, level, file=":memory:"):
        self.outcomes, self.highest = [], level
        super().__init__(file)

    def rise(self):
        super().rise(self.highest)

    def apply(self, command, **options):
        self.outcomes.append(encode_outcome(outcome := super().apply(command, **options)))
        return outcome


def use_names_of_level_11(w):
    """Applies old commands that contain new fields, options, triggers and conditions."""
    for holder in ("user ann", "group all", "folder f"):
        for fields in ({"protocols": "all"}, {"links": "share"}, {"links": 1}, {"unknown": 1}):
            w.apply(change(f"set {holder}", **fields))
    for key in (*(key for key, option in OPTIONS.items() if option.level > EXPECTED_FILES), "unknown"):
        w.apply(c.ConfigSet(key, "1"))
    for number, spec in enumerate(({"on": ["link-used"]}, {"protocols": "https"}, {"protocols": 1})):
        set_rule(w, f"new{number}", **{"on": ["upload"], **spec})


def change_accounts(w):
    """Applies the commands that end web sign-ins and HTTPS sessions from level 11 on."""
    w.ok(change("set user bob", max_sessions=2))
    member = "id-n1"
    for _ in range(3):
        w.apply(c.Login(member, w.machine.members.epoch(member), "bob", "192.0.2.1:5000", "password",
                        w.machine.users.get("bob").credential))
    w.ok(c.LoginRefused(member, (("192.0.2.1:5000", "bob", "wrong password", 2),)))
    w.apply(c.UserTotp("bob", b"sealed"))
    w.ok(c.UserSet("bob", password_hash="", enabled=False))
    for fields in ({"enabled": True}, {"must_change_password": True}, {"enabled": False}):
        w.apply(change("set user bob", **fields))
    w.apply(c.UserRemove("bob"))


def assert_same_as_released(commit, level, use_newer_names, folder):
    """Plays random logs at a level, and compares the outcomes and states with those of the program of `commit`."""
    moves = {move.__name__: weight for move, weight in MOVES.items()} | {"finish": 4, "read": 3, "regrant": 1}
    worlds = []
    for seed in range(scaled(1, 20)):
        w, dice = AtLevel(level), random.Random(seed)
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
    assert_same_replay(commit, worlds, folder)


def assert_same_replay(commit, worlds, folder):
    """The program of `commit` must get the same outcomes and the same final state from the log of each world."""
    logs = [[(entry.index, entry.stamp_ms, encode_envelope(entry.envelope)) for entry in w.entries] for w in worlds]
    unpack(commit, folder)
    replayed = subprocess.run([sys.executable, "-c", REPLAY], input=msgpack.packb(logs), cwd=folder,
                              stdout=subprocess.PIPE, check=True)
    for w, (outcomes, digest) in zip(worlds, msgpack.unpackb(replayed.stdout), strict=True):
        for entry, ours, theirs in zip(w.entries, w.outcomes, outcomes, strict=True):
            assert ours == theirs, entry
        assert w.machine.digest() == digest


@pytest.mark.slow
@pytest.mark.soak
def test_a_random_log_gives_the_older_programs_state_and_outcomes(tmp_path):
    assert_same_as_released(LEVEL_10, EXPECTED_FILES, use_names_of_level_11, tmp_path)
