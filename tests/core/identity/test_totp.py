"""One-time codes in the state machine: used once, never from the future, few tries; whatever comes in what order."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmft.core import commands as c
from raftmft.core.identity.credentials.totp import MAX_TRIES, STEP_MS, TRY_EVERY_MS
from raftmft.core.outcome import Code
from tests.support.core.machine_world import MEMBERS, World
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

NAMES = [member.id for member in MEMBERS]


def login(world: World, step: int, member: str = "id-n1", user: str = "ann") -> c.Login:
    row = world.machine.users.get(user)
    assert row is not None
    return c.Login(
        member, world.machine.members.epoch(member), user, "192.0.2.1:5", "password+totp", row.credential, step=step
    )


def attempt(world: World, member: str = "id-n1", credential: int | None = None) -> c.TotpTry:
    row = world.machine.users.get("ann")
    assert row is not None
    return c.TotpTry(
        member,
        world.machine.members.epoch(member),
        "ann",
        "192.0.2.1:5",
        row.credential if credential is None else credential,
    )


@pytest.fixture
def ann(world: World) -> World:
    """ann needs codes; all members are up."""
    world.user()
    for member in NAMES:
        world.boot(member)
    world.ok(c.UserTotp("ann", b"sealed", "root"))
    return world


def test_a_code_is_required_of_enrolled_users_and_refused_for_others(ann: World) -> None:
    now = ann.now_ms // STEP_MS
    assert ann.refused(login(ann, 0)) == Code.INVALID
    ann.ok(login(ann, now))
    ann.user("bob")
    assert ann.refused(login(ann, now, user="bob")) == Code.INVALID
    ann.ok(login(ann, 0, user="bob"))
    ann.ok(c.UserTotp("ann", b""))
    assert ann.machine.totp.get("ann") is None and not ann.machine.totp.is_used
    ann.ok(login(ann, 0))


def test_disabling_codes_invalidates_logins_in_progress_and_is_audited(ann: World) -> None:
    before = login(ann, 0)
    ann.ok(c.UserTotp("ann", b"", "root"))
    assert (ann.last()["kind"], ann.last()["target"]) == ("admin", "user totp disable ann")
    assert ann.refused(before) == Code.STALE_CREDENTIAL
    assert ann.refused(c.UserTotp("nobody", b"sealed")) == Code.NO_USER
    assert ann.refused(c.UserTotp("ann", b"s" * 1000)) == Code.INVALID


def test_a_used_code_stays_used_when_the_same_seed_is_enrolled_again(ann: World) -> None:
    now = ann.now_ms // STEP_MS
    ann.ok(login(ann, now))
    for sealed in (b"", b"sealed"):
        ann.ok(c.UserTotp("ann", sealed))
    assert ann.refused(login(ann, now)) == Code.CONFLICT
    ann.ok(login(ann, now + 1))
    ann.ok(c.UserRemove("ann"))
    ann.user()
    assert ann.machine.totp.get("ann") is None, "the next user of this name is another one"


def test_a_code_too_far_in_the_future_is_refused_and_blocks_no_later_code(ann: World) -> None:
    now = ann.now_ms // STEP_MS
    assert ann.refused(login(ann, now + 3)) == Code.INVALID
    ann.ok(login(ann, now + 1))


def test_codes_work_after_a_clock_jump_is_corrected(ann: World) -> None:
    real_ms = ann.now_ms
    ann.now_ms += 400 * 24 * TRY_EVERY_MS
    ann.ok(c.UserSet("ann", quota_bytes=5))
    ann.ok(attempt(ann))
    ann.now_ms = real_ms
    assert ann.ok(attempt(ann)) == {"time_ms": real_ms, "step": 0}, "the entry's own stamp, not the greatest yet"
    ann.ok(login(ann, real_ms // STEP_MS))


def test_code_attempts_are_limited_cluster_wide_and_replenish_over_time(ann: World) -> None:
    for count in range(MAX_TRIES):
        ann.ok(attempt(ann, NAMES[count % 3]))
    assert {ann.refused(attempt(ann, member)) for member in NAMES} == {Code.LIMIT}
    ann.now_ms += TRY_EVERY_MS
    ann.ok(attempt(ann))
    assert ann.refused(attempt(ann)) == Code.LIMIT
    ann.ok(c.UserSet("ann", password_hash="another"))
    ann.ok(attempt(ann))


def test_a_login_refused_for_another_reason_uses_no_code_attempt(ann: World) -> None:
    for _ in range(2 * MAX_TRIES):
        assert ann.refused(attempt(ann, credential=0)) == Code.STALE_CREDENTIAL
    ann.ok(c.UserSet("ann", max_sessions=1))
    ann.ok(login(ann, ann.now_ms // STEP_MS))
    for _ in range(2 * MAX_TRIES):
        assert ann.refused(attempt(ann)) == Code.LIMIT, "its sessions are all there; that costs no try"
    ann.ok(c.UserSet("ann", max_sessions=0))
    ann.ok(attempt(ann))


def test_the_vault_is_created_once_and_resealed_when_the_cluster_key_rotates(ann: World) -> None:
    settings = ann.machine.settings
    assert ann.refused(c.VaultMake("other", b"v0")) == Code.CONFLICT
    ann.ok(c.VaultMake("", b"v1"))
    ann.ok(c.VaultMake("", b"v2"))
    assert settings.sealed_vault == b"v1"
    assert ann.refused(c.KeyRotate("", "k1", b"h", b"c", 0)) == Code.CONFLICT, "the vault would be lost"
    ann.ok(c.KeyRotate("", "k1", b"h", b"c", 0, sealed_vault=b"v3"))
    assert settings.sealed_vault == b"v3"


EVENTS = st.lists(
    st.one_of(
        st.tuples(st.just("login"), st.integers(-3, 3), st.sampled_from(NAMES)),
        st.tuples(st.just("try"), st.just(0), st.sampled_from(NAMES)),
        st.tuples(st.just("wait"), st.integers(-200, 90_000), st.just("")),
        st.tuples(st.just("hours"), st.integers(1, 3), st.just("")),
    ),
    max_size=60,
)


@settings(max_examples=scaled(30, 60), deadline=None)
@given(events=EVENTS)
def test_no_time_step_is_accepted_twice_and_attempts_are_bounded(events: list[tuple[str, int, str]]) -> None:
    """Whatever members propose: steps only rise, none is beyond two ahead, and wrong codes come at most at the rate."""
    with tempfile.TemporaryDirectory() as folder:
        world = World(Path(folder) / "state.db")
        world.user()
        for member in NAMES:
            world.boot(member)
        world.ok(c.UserTotp("ann", b"sealed"))
        used = [0]
        begun = world.now_ms
        tries = 0
        open_tries = 0
        for event, number, member in events:
            if event == "wait":
                world.now_ms += number
            elif event == "hours":
                world.now_ms += number * TRY_EVERY_MS
            elif event == "try":
                if world.apply(attempt(world, member)).ok:
                    tries = tries + 1
                    open_tries = open_tries + 1
            elif open_tries:  # a member proposes a login only after a try
                open_tries -= 1
                now = world.now_ms // STEP_MS
                if world.apply(login(world, now + number, member)).ok:
                    tries -= 1
                    assert used[-1] < now + number <= now + 2
                    used.append(now + number)
                else:
                    assert now + number <= used[-1] or number > 2
            passed = (world.now_ms - begun + 12_000) // TRY_EVERY_MS
            assert tries <= MAX_TRIES + passed, "wrong codes"
        row = world.machine.totp.get("ann")
        assert row is not None and row.step == used[-1]
        world.machine.close()
