"""The leader's tasks: bootstrapping the cluster, ending the sessions of dead members, and promoting listed members.

A listed host first becomes a learner. Once it is running and has nearly the whole log, it becomes a voter unless there
are enough of them (raft/voters.py). In both cases, MemberReady then adds it to the placement.

A member that is no longer listed is removed from the Raft configuration.
Each step is derived from the current state, so if the leader dies between two steps, the next leader continues. The
feature level is raised in the same way.

A member's sessions expire if gossip reports it as dead *and* it has sent no Raft acknowledgment for 3 s, or if it is
alive but has failed (cluster/DESIGN.md, "Member health").
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping

import trio

from raftmft.core import levels
from raftmft.core.commands import Bootstrap, Envelope, ExpireMember, FeatureRaise, MemberReady
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import idle_until, note_error, note_run
from raftmft.raft.driver import RaftDriver
from raftmft.raft.voters import VoterCandidate, VoterPolicy

log = logging.getLogger(__name__)

LOOK_EVERY_S = 0.25
SILENT_FOR_S = 3.0
ATTEMPT_S = 4.0
HAND_OVER_LIMIT_S = 2.0


class LeaderDuties:
    """Runs on every member, but acts only on the leader. All of its commands are idempotent."""

    def __init__(
        self,
        driver: RaftDriver,
        state: ReplicatedState,
        bootstrap: Bootstrap | None,
        dead_members: Callable[[], Mapping[str, float]],
        me: str,
        avoided: Callable[[], Collection[str]] = frozenset,
        outlying: Callable[[], Collection[str]] = frozenset,
    ) -> None:
        self._driver = driver
        self._state = state
        self._bootstrap = bootstrap
        self._dead = dead_members
        self._me = me
        self._avoided = avoided
        self._outlying = outlying
        self._voters = VoterPolicy()

    async def run(self) -> None:
        """Checks for work every LOOK_EVERY_S until cancelled."""
        while True:
            if self._driver.is_leader():
                try:
                    await self._act()
                except RaftmftError as error:
                    note_error(error)
                    log.info("a leader task is postponed: %s", error)
            note_run()
            await idle_until(self._driver.is_leader, LOOK_EVERY_S)

    def nominate(self, member: str) -> None:
        """Makes `member` a voter if necessary, because the leadership is to be transferred to it."""
        self._voters.nominate(member, trio.current_time())

    def level_due(self) -> int:
        """Returns the feature level that the leader is about to activate, or 0 if there is none."""
        machine = self._state.machine
        if machine.settings.level >= levels.CURRENT.newest:
            return 0
        level = min((row.supports for row in machine.members.list()), default=0)
        return level if machine.settings.level < level <= levels.CURRENT.newest else 0

    async def _act(self) -> None:
        machine = self._state.machine
        if not machine.is_bootstrapped:
            if self._bootstrap is None:
                return  # a joined member that leads has applied the bootstrap, or is about to
            await self._driver.propose(Envelope(self._bootstrap), timeout_s=ATTEMPT_S)
            return
        await self._expire_dead_members()
        await self._reconcile_members()
        await self._raise_level()

    async def _expire_dead_members(self) -> None:
        machine = self._state.machine
        for member, silent_s in self._dead().items():
            if silent_s < SILENT_FOR_S:
                continue
            epoch = machine.members.epoch(member)
            if machine.sessions.count(member) or machine.writers.has(member):
                log.warning(
                    "member %s is %s; ending its sessions",
                    member,
                    "not working" if member in self._avoided() else "dead",
                    extra=fields(member=member, epoch=epoch),
                )
                expiry = Envelope(ExpireMember(member, epoch))
                while (await self._driver.propose(expiry, timeout_s=ATTEMPT_S)).value.get("more"):
                    pass

    async def _raise_level(self) -> None:
        """Activates the highest feature level that every listed member supports."""
        if level := self.level_due():
            log.info(
                "every member supports feature level %d: upgrading the cluster from level %d",
                level,
                self._state.machine.settings.level,
            )
            await self._driver.propose(Envelope(FeatureRaise(level)), timeout_s=ATTEMPT_S)

    async def _reconcile_members(self) -> None:
        """Takes the next step that brings the Raft configuration in line with the member list."""
        members = self._state.machine.members
        status = self._driver.status()
        rows = members.list()
        if not any(row.id == self._me for row in rows):
            with trio.move_on_after(HAND_OVER_LIMIT_S):
                await self._driver.hand_over()  # the next leader removes this member from the configuration
            return
        if status.role != "leader":
            return
        candidates = [
            VoterCandidate(
                row.id,
                row.zone,
                is_retiring=row.mode in ("draining", "leaving"),
                is_witness=row.is_witness,
                has_booted=row.epoch > 0,
                is_avoided=row.id in self._avoided(),
                is_outlying=row.id in self._outlying(),
            )
            for row in rows
        ]
        plan = self._voters.plan(status, candidates, self._state.machine.options.voter_limit, trio.current_time())
        if not status.is_settled:
            return
        self._driver.want_members([row.id for row in rows], plan.promote, plan.demote)
        for row in rows:
            if row.joined and row.id in plan.promote + plan.demote:
                log.info(
                    "making member %s a %s",
                    row.name,
                    "voter" if plan.promote else "non-voter",
                    extra=fields(member=row.id),
                )
            elif not row.joined and row.id in plan.in_place:
                log.info(
                    "member %s has caught up and is now a %s",
                    row.name,
                    "voter" if row.id in status.configuration.voters else "non-voter",
                    extra=fields(member=row.id),
                )
                await self._driver.propose(Envelope(MemberReady(row.id)), timeout_s=ATTEMPT_S)
