"""Password logins: which are accepted, what a refusal costs and records, and that refusals cannot fill the log."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.core.commands import Login, LoginRefused
from raftmft.core.identity.credentials.key_authorization import KeyDecision
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code, Outcome
from raftmft.errors import NoQuorum, NotApplied, OutcomeUnknown, Overloaded
from raftmft.node.auth import logins
from raftmft.node.auth.logins import DUMMY_HASH, HASHER, Logins, hash_password, verify
from raftmft.node.runtime.errors import Rejected
from raftmft.wire.commands import decode_outcome, encode_outcome
from raftmft.wire.worker.logins import Verdict

pytestmark = pytest.mark.slow

HASH = hash_password("right")


class FakeEpoch:
    """Remembers commands; answers Login by script."""

    number = 1

    def __init__(self) -> None:
        self.commands: list[Any] = []
        self.answers: list[Any] = []
        self.barriers = 0
        self.timed_barriers = 0
        self.reachable = True

    async def barrier(self, *, timed: bool = False) -> None:
        self.barriers += 1
        self.timed_barriers += timed

    async def execute(self, command: Any) -> Outcome:
        if not self.reachable:
            raise NoQuorum("no quorum")
        self.commands.append(command)
        return Outcome(9)

    async def value(self, command: Any) -> dict[str, Any]:
        self.commands.append(command)
        answer = self.answers.pop(0) if self.answers else {"session": 7, "read_only": False, "uid": 1000}
        if isinstance(answer, Exception):
            raise answer
        return answer


def user(**changes: Any) -> SimpleNamespace:
    return SimpleNamespace(**{"password_hash": HASH, "enabled": True, "credential": 4, **changes})


def make(users: dict[str, Any]) -> tuple[Logins, FakeEpoch]:
    epoch = FakeEpoch()
    table = SimpleNamespace(get=users.get, keys=lambda name: [SimpleNamespace(line="ssh-ed25519 AAAA")])
    state = SimpleNamespace(machine=Machine(":memory:", encode_outcome=encode_outcome, decode_outcome=decode_outcome))
    state.machine.users = table
    return Logins(state, epoch, "m1", lambda: b""), epoch  # type: ignore[arg-type]


async def test_the_right_password_commits_a_login_against_its_credential() -> None:
    service, epoch = make({"anna": user()})
    assert (await service.password("anna", "right", "1.2.3.4:5"))["session"] == 7
    assert epoch.barriers == 1, "a user just added elsewhere is seen"
    assert epoch.commands == [Login("m1", 1, "anna", "1.2.3.4:5", "password", 4)]


@pytest.mark.parametrize(
    "row", [None, user(), user(enabled=False), user(password_hash=None), user(password_hash="junk")]
)
async def test_all_failed_password_logins_get_the_same_refusal_and_cost_one_hash(
    row: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    verified: list[str] = []

    def counting(stored: str, password: str) -> bool:
        verified.append(stored)
        return verify(stored, password)

    monkeypatch.setattr(logins, "verify", counting)
    service, epoch = make({} if row is None else {"anna": row})
    with pytest.raises(Rejected) as refusal:
        await service.password("anna", "wrong", "1.2.3.4:5")
    assert (refusal.value.code, str(refusal.value)) == (Code.PERMISSION, "wrong user or password")
    assert len(verified) == 1, "one hash is computed, whoever asks"
    await service.finish()
    assert [type(command) for command in epoch.commands] == [LoginRefused]


async def test_a_password_changed_meanwhile_is_checked_again() -> None:
    service, epoch = make({"anna": user()})
    epoch.answers = [Rejected(Code.STALE_CREDENTIAL, "changed"), {"session": 8, "read_only": False, "uid": 1}]
    assert (await service.password("anna", "right", "a:1"))["session"] == 8
    epoch.answers = [Rejected(Code.STALE_CREDENTIAL, "changed")] * 9
    with pytest.raises(NotApplied):
        await service.password("anna", "right", "a:1")
    assert len(epoch.answers) == 9 - logins.CREDENTIAL_ATTEMPTS, "not for ever"


async def test_refusals_are_aggregated_and_bounded_and_survive_a_lost_quorum() -> None:
    service, epoch = make({})
    for number in range(1000):
        service.refused("root", f"1.2.3.4:{number}", "unknown user")
    for number in range(500):
        service.refused(f"user{number}", "5.6.7.8:1", "unknown user")
    epoch.reachable = False
    await service.finish()
    epoch.reachable = True
    await service.finish()
    [command] = epoch.commands
    counts = {record[:3]: record[3] for record in command.refusals}
    assert counts["1.2.3.4", "root", "unknown user"] == 1000
    assert len(counts) == logins.MAX_REFUSALS_A_SECOND + 1 and sum(counts.values()) == 1500


async def test_a_flood_of_wrong_passwords_delays_another_address_by_one_check(monkeypatch: pytest.MonkeyPatch) -> None:
    async def slow(_: Any, stored: str, password: str, **__: Any) -> bool:
        hashed.append(password)
        await release.wait()
        return password == "right"

    async def attempt(name: str, password: str, address: str) -> None:
        end = service.queue.pending.begin(address)
        try:
            await service.password(name, password, address)
            results[address] = None
        except (Rejected, Overloaded) as error:
            results[address] = type(error)
        end()

    release = trio.Event()
    hashed = []
    results = {}
    monkeypatch.setattr(trio.to_thread, "run_sync", slow)
    service, _ = make({"anna": user(), "bert": user()})
    service.queue.password.queue.places = 1
    service.queue.password.queue.max_waiting = 10
    flood = [("anna", f"guess {number}", f"[2001:db8::{number}]:1") for number in range(20)]
    async with trio.open_nursery() as nursery:
        for login in (*flood, ("anna", "has left", "192.0.2.2:1"), ("bert", "right", "192.0.2.1:1")):
            nursery.start_soon(attempt, *login)
            await trio.testing.wait_all_tasks_blocked()
        service.queue.pending.left("192.0.2.2:1")
        await trio.testing.wait_all_tasks_blocked()
        assert list(results.values()) == [Overloaded] * 12 and not service.refused_count
        release.set()
    # The check of a wrong password ends with its fingerprint, which also covers the one-time code.
    assert hashed[:5] == ["guess 0", ("guess 0", ""), "guess 1", ("guess 1", ""), "right"] and "has left" not in hashed
    assert results["192.0.2.1:1"] is None and service.refused_count == 9


@pytest.mark.parametrize("stage", ["password", "commit"])
async def test_a_login_that_waits_too_long_is_not_a_refused_login(stage: str) -> None:
    service, _ = make({"anna": user()})
    getattr(service.queue, stage).queue.places = getattr(service.queue, stage).max_wait_s = 0
    with pytest.raises(Overloaded):
        await service.password("anna", "right", "192.0.2.1:1")
    assert not service.refused_count


async def test_a_login_on_a_node_that_was_declared_dead_is_not_a_refused_login() -> None:
    service, epoch = make({"anna": user()})
    epoch.answers = [Rejected(Code.STALE_EPOCH, "the epoch has ended")]
    with pytest.raises(NotApplied, match="try again"):
        await service.password("anna", "right", "192.0.2.1:1")
    assert not service.refused_count


def test_a_user_without_a_password_is_checked_at_the_same_cost() -> None:
    assert not HASHER.check_needs_rehash(DUMMY_HASH)


def test_long_and_unusual_wrong_passwords_are_refused_without_an_exception() -> None:
    for password in ("", "\0", "x" * 5000, "\ud800", "\U0001f600" * 100):
        assert not verify(HASH, password)
    assert verify(HASH, "right") and not verify("not a hash", "right")
    assert HASH.startswith("$argon2id$v=19$m=19456,t=2,p=1$")


@pytest.mark.parametrize(
    ("stored", "typed"),
    [("Ju\u0308rgen", "Jürgen"), ("Jürgen", "Ju\u0308rgen"), ("a b", "a\u00a0b"), ("gehµeim", "gehµeim"), ("😀", "😀")],
)
def test_a_password_is_right_however_it_is_typed(stored: str, typed: str) -> None:
    assert verify(hash_password(stored), typed)
    assert not verify(hash_password(stored), typed + "x")


@pytest.mark.parametrize(
    ("stored", "typed"),
    [("gehµeim", "gehµeim"), ("geh\u03bceim", "gehµeim"), ("Ju\u0308rgen", "Ju\u0308rgen"), ("qm2x", "qm²x")],
)
def test_hashes_from_before_password_normalization_still_verify(stored: str, typed: str) -> None:
    """They are of what was given; of what was typed to log in, one method of two had made something else."""
    assert verify(HASHER.hash(stored), typed)


def test_how_many_hashes_a_password_costs_does_not_depend_on_the_user(monkeypatch: pytest.MonkeyPatch) -> None:
    tried: list[str] = []

    monkeypatch.setattr(logins, "password_matches", lambda stored, form: tried.append(form) or form == stored)
    for stored in ("gehµeim", "geh\u03bceim", "another", DUMMY_HASH):
        tried.clear()
        verify(stored, "gehµeim")
        assert tried == ["gehµeim", "geh\u03bceim"]


def test_a_user_name_stored_without_normalization_is_found() -> None:
    service, _ = make({"Ju\u0308rgen": user(), "René": user(), "Rene\u0301": user()})
    assert service.known_as("Jürgen") == "Ju\u0308rgen"
    assert service.known_as("anna") == "anna" and service.known_as("Zoë") == "Zoë"


async def test_refusals_whose_commit_is_unknown_are_not_recorded_twice() -> None:
    service, epoch = make({})

    async def applied_but_unheard(command: Any) -> Outcome:
        epoch.commands.append(command)
        raise OutcomeUnknown("outcome unknown")

    service.refused("root", "1.2.3.4:5", "unknown user")
    answer = epoch.execute
    epoch.execute = applied_but_unheard  # type: ignore[method-assign]
    await service.finish()
    epoch.execute = answer  # type: ignore[method-assign]
    await service.finish()
    assert len(epoch.commands) == 1


class Judge:
    """Proofs whose verdict depends on how often the present time was asked for."""

    def __init__(self, epoch: FakeEpoch, *verdicts: KeyDecision) -> None:
        self.epoch = epoch
        self.verdicts = verdicts

    def judge(self, uid: int, name: str, key: bytes, address: str) -> KeyDecision:
        assert (uid, name, key, address) == (1000, "anna", b"key", "1.2.3.4:5")
        return self.verdicts[self.epoch.timed_barriers]


@pytest.mark.parametrize(
    ("verdicts", "problem", "timed"),
    [
        ([KeyDecision("")], "", 0),
        ([KeyDecision("no key of this user")], "no key of this user", 0),
        ([KeyDecision("not valid yet", is_timed=True), KeyDecision("", is_timed=True)], "", 1),
        ([KeyDecision("", is_timed=True), KeyDecision("an expired key", is_timed=True)], "an expired key", 1),
    ],
)
async def test_a_time_limited_key_is_checked_against_the_current_time(
    verdicts: list[KeyDecision], problem: str, timed: int
) -> None:
    service, epoch = make({"anna": user(uid=1000)})
    service._state.machine.sessions = SimpleNamespace(proofs=Judge(epoch, *verdicts))  # type: ignore[assignment]
    assert await service.offered("anna", b"key", "1.2.3.4:5") == Verdict(4, False, problem)
    assert epoch.timed_barriers == timed and not epoch.commands


async def test_keys_of_unknown_or_disabled_users_and_rejected_commits_give_their_reason() -> None:
    service, epoch = make({"bert": user(enabled=False)})
    service._state.machine.sessions = SimpleNamespace(proofs=None)  # type: ignore[assignment]
    assert (await service.offered("anna", b"key", "a:1")).problem == "unknown user"
    assert (await service.offered("bert", b"key", "a:1")).problem == "disabled"
    epoch.answers = [Rejected(Code.PERMISSION, "an expired key")]
    with pytest.raises(Rejected):
        await service.login("anna", "1.2.3.4:5", "publickey", 4, b"key")
    await service.finish()
    assert epoch.commands == [
        Login("m1", 1, "anna", "1.2.3.4:5", "publickey", 4, b"key"),
        LoginRefused("m1", (("1.2.3.4", "anna", "an expired key", 1),)),
    ]
