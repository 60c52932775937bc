"""Until feature level 6 is in force, this program applies every entry exactly as version 0.2.0 does."""

import random
from contextlib import suppress

import pytest

from raftmft.core.levels import AUTOMATION
from tests.support.cluster.released import RELEASED_0_2, is_in_history
from tests.support.core.random_workflows import MOVES, set_rule
from tests.support.core.replay import AtLevel, OldPlay, assert_same_replay
from tests.support.tiers import scaled

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not is_in_history(RELEASED_0_2), reason="the git history of the releases is missing"),
]


def test_a_random_log_gives_the_released_programs_state_and_outcomes(tmp_path):
    moves = {move.__name__: weight for move, weight in MOVES.items()} | {"finish": 4, "read": 3, "regrant": 1}
    worlds = []
    for seed in range(scaled(2, 40)):
        w = AtLevel(AUTOMATION)
        dice = random.Random(seed)
        w.policy("/:f", versions=2, write_once_s=1200 * (seed & 1))
        w.do("set folder g", quota_bytes=2000)
        set_rule(w, "all", on=["upload", "download", "rename", "delete", "quota"])
        set_rule(w, "scan", on=["inspect"], names="*.csv", hold=seed % 4 > 0)
        play = OldPlay(w, dice)
        for name in dice.choices(list(moves), list(moves.values()), k=500):
            with suppress(IndexError):  # nothing to choose from
                getattr(play, name)()
        worlds.append(w)
    assert_same_replay(RELEASED_0_2, worlds, tmp_path)
