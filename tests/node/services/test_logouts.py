"""Sessions that no worker serves any more are ended in the state, even if the first attempt had no quorum."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from raftmft.errors import NoQuorum
from raftmft.node.services.logouts import CHECK_EVERY_S, Logouts
from tests.support.core.machine_world import World


class Member:
    """The member id-n1 with one worker, over a real state machine. It also stands in for its epoch and services."""

    def __init__(self) -> None:
        self.world = World(":memory:")
        self.world.user()
        self.has_quorum = True
        self.reasons: dict[int, str] = {}
        self.worker = SimpleNamespace(sessions={})
        self.logouts = Logouts(self.world.machine, self, "id-n1", self, self, lambda: [self.worker])

    async def execute(self, command):
        if not self.has_quorum:
            raise NoQuorum("no quorum")
        self.reasons[command.session] = command.reason
        return self.world.apply(command)

    async def finish(self) -> None: ...

    async def end_session(self, session: int) -> None: ...

    def live(self) -> list[int]:
        return [row.id for row in self.world.machine.sessions.list()]


@pytest.fixture
async def member(nursery):
    member = Member()
    nursery.start_soon(member.logouts.run)
    return member


async def test_a_failed_logout_is_committed_with_its_reason_when_the_quorum_returns(member, autojump_clock):
    session = member.world.login()
    member.has_quorum = False
    member.logouts.note(session, "killed")
    with pytest.raises(NoQuorum):
        await member.logouts.commit(session)
    await trio.sleep(10 * CHECK_EVERY_S)
    assert member.live() == [session]
    member.has_quorum = True
    await trio.sleep(CHECK_EVERY_S + 1)
    assert member.live() == [] and member.reasons == {session: "killed"}


async def test_a_login_that_was_committed_after_its_client_had_left_is_ended(member, autojump_clock):
    session = member.world.login()
    await trio.sleep(3 * CHECK_EVERY_S)
    assert member.live() == [] and member.reasons == {session: "login not completed"}


async def test_served_sessions_and_those_of_other_members_are_kept(member, autojump_clock):
    ours = member.world.login()
    theirs = member.world.login(member="id-n2")
    await trio.sleep(CHECK_EVERY_S + 1)  # a check between the commit of the login and its registration
    member.worker.sessions[ours] = "ann"
    await trio.sleep(10 * CHECK_EVERY_S)
    assert member.live() == [ours, theirs]
