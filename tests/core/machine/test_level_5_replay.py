"""Until feature level 6 is in force, this program applies every entry exactly as version 0.2.0 does."""

import random
import subprocess
import sys
from contextlib import suppress

import msgpack
import pytest

from raftmft.core.levels import AUTOMATION
from raftmft.wire.commands import encode_envelope
from tests.support.cluster.released import RELEASED_0_2, is_in_history, unpack
from tests.support.core.random_workflows import MOVES, set_rule
from tests.support.core.replay import OldPlay
from tests.support.core.retention_world import Keeps
from tests.support.tiers import scaled

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not is_in_history(RELEASED_0_2), reason="the git history of the releases is missing"),
]
REPLAY = """
import sys, msgpack
from raftmft.core.machine import Entry, Machine
from raftmft.wire.commands import decode_envelope, decode_outcome, encode_outcome
for log in msgpack.unpack(sys.stdin.buffer):
    machine = Machine(":memory:", encode_outcome=encode_outcome, decode_outcome=decode_outcome)
    machine.apply_batch([Entry(index, stamp, decode_envelope(body)) for index, stamp, body in log])
    print(machine.digest())
"""


class AtLevel5(Keeps):
    def rise(self):
        super().rise(AUTOMATION)


def test_a_random_log_gives_the_released_programs_state_and_outcomes(tmp_path):
    moves = {move.__name__: weight for move, weight in MOVES.items()} | {"finish": 4, "read": 3, "regrant": 1}
    logs = []
    digests = []
    for seed in range(scaled(2, 40)):
        w = AtLevel5(":memory:")
        dice = random.Random(seed)
        w.policy("/:f", versions=2, write_once_s=1200 * (seed & 1))
        w.do("set folder g", quota_bytes=2000)
        set_rule(w, "all", on=["upload", "download", "rename", "delete", "quota"])
        set_rule(w, "scan", on=["inspect"], names="*.csv", hold=seed % 4 > 0)
        play = OldPlay(w, dice)
        for name in dice.choices(list(moves), list(moves.values()), k=500):
            with suppress(IndexError):  # nothing to choose from
                getattr(play, name)()
        logs.append([(entry.index, entry.stamp_ms, encode_envelope(entry.envelope)) for entry in w.entries])
        digests.append(w.machine.digest())
    unpack(RELEASED_0_2, tmp_path)
    replayed = subprocess.run(
        [sys.executable, "-c", REPLAY], input=msgpack.packb(logs), cwd=tmp_path, stdout=subprocess.PIPE, check=True
    )
    assert replayed.stdout.decode().split() == digests, "the position in the list is the seed"
