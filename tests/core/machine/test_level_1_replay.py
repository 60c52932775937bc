"""Until feature level 2 is in force, this program applies every entry exactly as version 0.1.0 does."""

import random

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import BASELINE
from tests.support.cluster.released import RELEASED, is_in_history
from tests.support.core.machine_world import HOUR_MS, content, key_line, path
from tests.support.core.replay import (
    Recorded,
    assert_same_replay,
    commands_of,
    play_basic_commands,
    repeat_at_random,
    set_every_option,
)
from tests.support.core.sample_commands import FULL
from tests.support.tiers import scaled

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not is_in_history(RELEASED), reason="the git history of the releases is missing"),
]
JOINER = c.MemberSpec("id-n4", "n4", "10.0.0.4", 1, 2, 3, "4" * 64)


def manage_members(w):
    w.ok(c.FeatureRaise(BASELINE))
    w.ok(c.TokenCreate("ab" * 32, "active", HOUR_MS))
    w.ok(c.MemberAdmit("ab" * 32, "key", JOINER, w.now_ms + HOUR_MS, "0.1.0", BASELINE))
    w.ok(c.MemberReady(JOINER.id))
    w.ok(c.MemberSet(JOINER.id, host="10.0.0.5"))
    for digit in "56":
        w.ok(c.CertAdd(JOINER.id, digit * 64, w.now_ms + HOUR_MS))
    w.ok(c.CertRetire(JOINER.id, "6" * 64))
    w.ok(c.CertRevoke("6" * 64))
    w.ok(c.ExpireMember(JOINER.id, w.boot(JOINER.id)))
    w.ok(c.MemberRemove(JOINER.id))


def manage_credentials(w):
    w.user(keys=(key_line(),))
    w.ok(c.UserKeyRemove("ann", w.machine.users.keys("ann")[0].fingerprint))
    w.ok(c.UserCaAdd("ca", key_line(1)))
    w.ok(c.UserCaRevoke("ca", "serial 1"))
    w.ok(c.UserCaRemove("ca"))
    w.ok(c.SessionKill(w.login(), "root"))
    w.ok(c.BanAdd("192.0.2.0/24", w.now_ms + HOUR_MS))
    w.ok(c.BanRemove("192.0.2.0/24"))
    w.ok(c.AdminTokenAdd("token", "viewer", "0" * 64))
    w.ok(c.AdminTokenRemove("token"))
    w.ok(c.VaultMake(w.machine.settings.key, b"sealed"))
    w.ok(c.UserTotp("ann", b"seed"))
    w.ok(c.TotpTry("id-n1", w.boot(), "ann", "192.0.2.1:5000", w.machine.users.get("ann").credential))
    w.ok(c.UserRemove("ann"))


def copy_a_file(w):
    w.user("bob")
    session = w.login("bob")
    w.put(session, "a")
    opened = w.ok(c.OpenRead(session, path("a")))
    w.ok(c.CopyData(session, w.begin(session, "b")["upload"], opened["open"], content(10), 10))
    w.ok(c.Link(session, path("a"), path("c")))


def replace_keys(w):
    w.ok(c.HostKeyChange("rotate", (key_line(2),), HOUR_MS, 0, w.machine.settings.key, b"sealed"))
    w.ok(c.KeyRotate(w.machine.settings.key, "second", b"host", b"ca", 0, w.machine.settings.host_keys_at))
    w.ok(c.Refound("restore", JOINER, w.now_ms + HOUR_MS, "c0ffee2", "second", "third", b"host", b"ca"))


def test_logs_give_the_released_programs_state_and_outcomes(tmp_path):
    worlds = []
    for number, scenario in enumerate(
        (manage_members, manage_credentials, copy_a_file, replace_keys, set_every_option)
    ):
        worlds.append(w := Recorded())
        scenario(w)
        w.record_state()
        repeat_at_random(w, 0, random.Random(number))
        for command in commands_of(BASELINE):  # most of these refer to something that does not exist
            if command is not c.FeatureRaise:
                w.apply(FULL[command])
    for seed in range(scaled(4, 100)):
        worlds.append(w := Recorded(bootstrap=False))
        play_basic_commands(w, random.Random(seed), 300)
    assert set(commands_of(BASELINE)) - set().union(*(w.accepted() for w in worlds)) == set()
    assert_same_replay(RELEASED, worlds, tmp_path)
