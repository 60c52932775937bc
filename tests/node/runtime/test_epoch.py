"""The node learns that its boot epoch is over, however a command reports it."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from raftmft.coordination.swim import LoadReport, WorkReport
from raftmft.core import levels
from raftmft.core.commands import Envelope, ExpireMember, Login, MemberBoot, NoOp
from raftmft.core.identity.credentials.commands import TotpTry
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.errors import FailureCondition, NotApplied, OutcomeUnknown
from raftmft.node.members.quorum import QuorumWatch
from raftmft.node.runtime.epoch import OPERATION_LIMIT_S, Epoch
from raftmft.server.app import Node
from tests.support.next_level import FEATURES, NEXT, MarkedMkdir
from tests.support.raft.callback_driver import CallbackDriver

STALE = Outcome(9, rejection=Rejection(Code.STALE_EPOCH, "the member's epoch is 8"))


class FakeDriver(CallbackDriver):
    """Boots at once; then answers by script."""

    def __init__(self, *answers: Outcome | OutcomeUnknown) -> None:
        self._answers = list(answers)

    async def propose(self, envelope: Envelope, *, timeout_s: float) -> Outcome:
        await trio.lowlevel.checkpoint()
        if isinstance(envelope.command, MemberBoot):
            return Outcome(3, {"epoch": 7})
        answer = self._answers.pop(0)
        if isinstance(answer, OutcomeUnknown):
            raise answer
        return answer


async def test_a_boot_is_repeated_until_the_old_sessions_have_ended() -> None:
    async def propose(envelope: Envelope, *, timeout_s: float) -> Outcome:
        assert not epoch.is_valid
        boots.append(envelope.command)
        return Outcome(3, {"epoch": 7, "more": len(boots) < 3})

    boots = []
    driver = FakeDriver()
    driver.propose = propose
    epoch = Epoch(driver, "m")
    assert await epoch.begin() == 7 and boots == boots[:1] * 3


async def test_a_stale_epoch_rejection_ends_the_epoch() -> None:
    epoch = Epoch(FakeDriver(STALE), "m")  # type: ignore[arg-type]
    await epoch.begin()
    assert await epoch.execute(NoOp()) == STALE and epoch.over.is_set()


async def test_a_command_waits_for_the_first_boot_within_its_deadline(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    async def boot_late() -> None:
        await trio.sleep(OPERATION_LIMIT_S + 1)
        await epoch.begin()

    epoch = Epoch(FakeDriver(Outcome(4)), "m")  # type: ignore[arg-type]
    nursery.start_soon(boot_late)
    with pytest.raises(NotApplied, match="not joined") as refusal:
        await epoch.execute(NoOp())
    assert refusal.value.condition == FailureCondition.OUTAGE
    assert trio.current_time() == OPERATION_LIMIT_S
    assert await epoch.execute(NoOp()) == Outcome(4)


async def test_a_command_above_the_current_feature_level_is_not_proposed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(levels, "CURRENT", FEATURES)
    level = NEXT - 1
    done = Outcome(4)
    epoch = Epoch(FakeDriver(done), "m", lambda: level)  # type: ignore[arg-type]
    await epoch.begin()
    outcome = await epoch.execute(MarkedMkdir(1, (b"d",), None, "m"))
    assert outcome.rejection is not None and f"this needs feature level {NEXT}" in outcome.rejection.text
    level = NEXT
    assert await epoch.execute(MarkedMkdir(1, (b"d",), None, "m")) == done


async def test_a_stale_epoch_ends_even_if_the_outcome_of_the_command_is_unknown(
    autojump_clock: trio.testing.MockClock,
) -> None:
    epoch = Epoch(FakeDriver(OutcomeUnknown("?"), STALE), "m")  # type: ignore[arg-type]
    await epoch.begin()
    with pytest.raises(OutcomeUnknown):
        await epoch.execute(NoOp())
    assert epoch.over.is_set()


async def test_a_node_is_not_ready_between_two_epochs() -> None:
    epoch = Epoch(FakeDriver(STALE), "m")  # type: ignore[arg-type]
    await epoch.begin()
    node = SimpleNamespace(
        epoch=epoch,
        stop=trio.Event(),
        level_gate=SimpleNamespace(is_open=True),
        serving=epoch.begun,
        _was_ready=True,
        measured=LoadReport(),
        workers=SimpleNamespace(live={1: None}, load=0),
        watch=SimpleNamespace(has_given_up=False),
        view=SimpleNamespace(has_quorum=lambda: True, states=dict, arrivals=tuple),
        pressure=SimpleNamespace(activity=lambda: None),
        replica=SimpleNamespace(can_apply=lambda: False),
        repairer=SimpleNamespace(overdue=0, missing=0, caught_up=True, lacking=0),
        state=SimpleNamespace(applied=1),
        replicator=SimpleNamespace(owed=0),
        mode=lambda: "active",
        _is_joined=lambda: True,
        distance_monitor=LoadReport(),
        settings=SimpleNamespace(https_port=0, wrap_secret=""),
        health_monitor=SimpleNamespace(work=WorkReport()),
        reserve=LoadReport(),
        assurance=SimpleNamespace(share=LoadReport().share, reach=lambda: None, why_unfit=lambda: None),
        partition_monitor=LoadReport(),
        ports=SimpleNamespace(audience=LoadReport().https_audience, ftp_routing=SimpleNamespace(audience=0)),
    )
    await epoch.execute(NoOp())
    assert "declared dead" in str(Node.not_ready(node)) and "declared dead" in str(Node.not_wanted(node))
    assert not Node._load(node).has_quorum
    await epoch.begin()
    assert (Node.not_ready(node), Node.not_wanted(node), Node._load(node).has_quorum) == (None, None, True)


LOGIN = Login("m", 1, "ann", "192.0.2.1:5000", "publickey", 4)


class Leader(CallbackDriver):
    """Keeps the member's epoch as the state machine does. A command is applied at once and answered after a second."""

    def __init__(self) -> None:
        self.number = 0
        self.accepted: list[int] = []
        """The epoch of each accepted command."""
        self.answer_s = 1.0
        self.epoch = Epoch(self, "m", recorded=lambda: self.number)

    async def propose(self, envelope: Envelope, *, timeout_s: float) -> Outcome:
        if isinstance(envelope.command, MemberBoot):
            self.number += 1
            outcome = Outcome(3, {"epoch": self.number})
        elif envelope.id.epoch == getattr(envelope.command, "epoch", self.number) == self.number:
            self.accepted.append(self.number)
            outcome = Outcome(4, {"epoch": self.number})
        else:
            outcome = STALE
        await trio.sleep(self.answer_s)
        return outcome

    def expire(self) -> None:
        self.number += 1
        self.epoch.applied([SimpleNamespace(envelope=Envelope(ExpireMember("m", self.number - 1)))], [Outcome(5)])

    async def expire_soon(self) -> None:
        await trio.sleep(self.answer_s / 2)
        self.expire()


@pytest.fixture
async def leader(nursery: trio.Nursery) -> Leader:
    leader = Leader()
    await leader.epoch.begin()
    nursery.start_soon(QuorumWatch(leader.epoch, lambda: True, lambda _: trio.sleep(0)).run)
    return leader


async def test_an_expiry_is_noticed_without_a_rejected_command(
    leader: Leader, autojump_clock: trio.testing.MockClock
) -> None:
    leader.epoch.applied([SimpleNamespace(envelope=Envelope(ExpireMember("other", 1)))], [Outcome(5)])
    assert leader.epoch.is_valid
    leader.expire()
    assert not leader.epoch.is_valid


@pytest.mark.parametrize("command", [LOGIN, replace(LOGIN, step=9), TotpTry("m", 1, "ann", "192.0.2.1:5000", 4)])
@pytest.mark.parametrize("is_noticed", [True, False])
async def test_a_login_is_committed_once_under_the_next_epoch(
    leader: Leader, command: Login, is_noticed: bool, autojump_clock: trio.testing.MockClock
) -> None:
    if is_noticed:
        leader.expire()
    else:
        leader.number += 1
    assert await leader.epoch.value(command) == {"epoch": 3} and leader.accepted == [3]


async def test_a_login_whose_session_expired_before_the_answer_is_repeated(
    leader: Leader, nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    nursery.start_soon(leader.expire_soon)
    assert await leader.epoch.value(LOGIN) == {"epoch": 3}
    nursery.start_soon(leader.expire_soon)
    with pytest.raises(OutcomeUnknown, match="new one-time code"):
        await leader.epoch.value(replace(LOGIN, step=9))


async def test_a_login_waits_for_the_next_epoch_only_within_its_deadline(
    leader: Leader, autojump_clock: trio.testing.MockClock
) -> None:
    leader.answer_s = 60
    leader.expire()
    began = trio.current_time()
    with pytest.raises(NotApplied):
        await leader.epoch.execute(LOGIN)
    assert trio.current_time() - began == OPERATION_LIMIT_S


async def test_a_stale_command_is_not_retried_and_does_not_end_the_next_epoch(
    leader: Leader, nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    async def notice_and_boot_quickly() -> None:
        await trio.sleep(0.1)
        leader.answer_s = 0.1
        leader.expire()

    leader.number += 1
    nursery.start_soon(notice_and_boot_quickly)
    assert await leader.epoch.execute(NoOp()) == STALE
    assert leader.epoch.is_valid and leader.epoch.number == 4 and not leader.accepted


async def test_commands_that_are_executed_together_each_get_their_own_result() -> None:
    async def propose(envelope: Envelope, *, timeout_s: float) -> Outcome:
        proposed.append(envelope.command)
        if len(proposed) == 3:
            all_proposed.set()
        await all_proposed.wait()
        return Outcome(4, {"payload": commands.index(envelope.command)})

    commands = [NoOp(b"a"), NoOp(b"b"), NoOp(b"c")]
    proposed = []
    all_proposed = trio.Event()
    epoch = Epoch(driver := FakeDriver(), "m")
    await epoch.begin()
    driver.propose = propose
    ends = await epoch.execute_all(commands, timeout_s=OPERATION_LIMIT_S)
    assert [end.value["payload"] for end in ends] == [0, 1, 2]
    assert await epoch.execute_all([], timeout_s=OPERATION_LIMIT_S) == []


async def test_cancelled_commands_are_not_proposed_again(autojump_clock: trio.testing.MockClock) -> None:
    epoch = Epoch(driver := FakeDriver(), "m")
    await epoch.begin()
    driver.propose = lambda envelope, timeout_s: trio.sleep_forever()
    with trio.move_on_after(0.1):
        await epoch.execute_all([NoOp(), NoOp()], timeout_s=OPERATION_LIMIT_S)
    assert epoch._proposer.acked_below == 3
