"""Checks the history of each member that connects, and acts on the result (cluster/DESIGN.md).

raft/history.py makes the decisions. This module exchanges the evidence, stores it, and asks over an existing peer link
whether a member that connects again is a second process.
"""

from __future__ import annotations

import logging
import secrets
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import msgpack
import trio

from raftmft.cluster.hello import Exchange, PeerRefused
from raftmft.cluster.links import PeerLinks, RequestFailed
from raftmft.core.members.timeline import TIMELINE
from raftmft.errors import MemberCloned, NotApplied, RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.host.history_file import HistoryFile
from raftmft.node.members.roster import Roster
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.raft.history import GreetingAction, HistoryRecord, HistoryStanding, ReplicaHistory, Sighting, decide
from raftmft.raft.replica import Replica
from raftmft.wakeups import beat
from raftmft.wire.frames import unpack
from raftmft.wire.history import (
    ID_BYTES,
    Finding,
    HistoryAccount,
    HistoryVerdict,
    LogPosition,
    decode_account,
    decode_position,
    decode_verdict,
)

log = logging.getLogger(__name__)

POSITION = "position"
"""The kind of control message with which a member reports its position."""
GREETED = "history.greeted"
IS_RUNNING = "history.is-running"
STILL_RUNNING = "this member is running on another host"
"""The refusal of a clone's request to rejoin. Its host recognizes this text (server/offline/rejoin.py). Members of
other versions recognize this reply by its text, so it cannot be reworded.
"""
LOOK_EVERY_S = 1.0
SAVE_EVERY_LOOKS = 30
ASK_LIMIT_S = 1.0
"""Less than the time limit of a greeting."""
MAX_NONCES = 256
"""Per member. It exceeds the number of greetings that can begin within the time limit of one."""
MIN_REGRESSIONS = 10

_GUIDE = "docs/recovery/virtual-machines.md"
_NEXT_STEP = (
    "rejoins automatically once the other members have a quorum; if they cannot form one, run raftmft "
    f"recover on a member that was not reverted ({_GUIDE})"
)
_SELF_REVERTED = f"this member has gone back in time and does not vote. It {_NEXT_STEP}"
_REVERTED = "member {} has gone back in time and does not vote. It " + _NEXT_STEP
_FORKED = (
    "the histories of member {} and this member have forked, as after hosts were reverted to snapshots. Both "
    f"keep their data; save the files of one side, and run raftmft recover on the other ({_GUIDE})"
)


class HistoryGuard:
    """This member's side of the history checks. `run` must be running.

    `restart` stops the node and starts it again, so that it rejoins. `is_other_host` returns whether this host has
    neither the name nor the address of its member.
    """

    def __init__(
        self,
        file: HistoryFile,
        record: HistoryRecord,
        replica: Replica,
        state: ReplicatedState,
        links: PeerLinks,
        roster: Roster,
        restart: Callable[[], None],
        is_other_host: Callable[[], bool],
    ) -> None:
        self._file = file
        self._record = record
        self._engine = replica.engine
        self._links = links
        self._roster = roster
        self._restart = restart
        self._is_other_host = is_other_host
        self._history = ReplicaHistory(replica, record, lambda: state.machine.settings.get(TIMELINE, b""))
        self._nonces: defaultdict[str, deque[bytes]] = defaultdict(lambda: deque(maxlen=MAX_NONCES))
        self._problems: dict[str, str] = {}
        self._contradicting: set[str] = set()
        self._regressions: dict[str, int] = {}
        self._to_save = dict(record.sightings)
        self._changed = trio.Event()
        self.ask_limit_s = ASK_LIMIT_S
        links.on_message(POSITION, self._reported)
        links.handle(GREETED, self._has_greeted)
        links.handle(IS_RUNNING, lambda _, args: self._is_running(str(args["member"])))

    def problems(self) -> list[str]:
        """Returns a line for `status` about each reverted or forked member."""
        own = [] if self._record.standing is HistoryStanding.INTACT else [_SELF_REVERTED]
        return own + [
            self._problems[row.id].format(row.name) for row in self._roster.rows() if row.id in self._problems
        ]

    def has_fork(self) -> bool:
        """Returns whether a listed member is known to have another history."""
        return any(self._problems.get(row.id) == _FORKED for row in self._roster.rows())

    # --- greetings ----------------------------------------------------------------------------------------------------
    def begin_check(self, member: str) -> Callable[[Exchange], Awaitable[None]]:
        """See hello.HistoryCheck."""
        if member in self._links.connected():
            self._history.observe(member)
        # Read the sighting before the peer makes its account: a later one could be ahead of an honest account.
        return partial(self._check, member, self._record.sightings.get(member))

    async def _check(self, member: str, seen: Sighting | None, exchange: Exchange) -> None:
        nonce = secrets.token_bytes(ID_BYTES)
        self._nonces[member].append(nonce)
        account = decode_account(await exchange(self._history.account(nonce)))
        finding = await self._compare_with_link(member, account)
        if finding is None:
            finding = Finding.FORKED if member in self._contradicting else self._history.judge(account, seen)
        verdict = decode_verdict(await exchange(HistoryVerdict(finding, self._history.can_readmit(member))))
        action = decide(finding, verdict, has_quorum=self._engine.has_quorum())
        if action is not GreetingAction.LINK:
            raise PeerRefused(self._refuse(member, action))
        self._ensure_intact()
        latest = self._record.sightings.get(member)
        seen_run = seen.run if seen else None
        if latest is not None and latest.run not in (account.runs[-1], seen_run):
            raise PeerRefused(self._refuse(member, GreetingAction.RETRY))  # another process has connected meanwhile
        self._history.accept(member, account.runs[-1])
        self._problems.pop(member, None)
        self._save_sighting(member)

    async def _compare_with_link(self, member: str, account: HistoryAccount) -> Finding | None:
        """Returns a finding if the member's existing link belongs to another process, or may."""
        try:
            is_same = await self._links.request(member, GREETED, {"nonce": account.nonce}, timeout_s=self.ask_limit_s)
        except RaftmftError:
            is_other_run = member in self._links.connected() and self._record.sightings[member].run != account.runs[-1]
            return Finding.UNDECIDED if is_other_run else None
        return None if is_same else Finding.CLONE

    async def _has_greeted(self, member: str, args: dict[str, Any]) -> bool:
        return args["nonce"] in self._nonces[member]

    def _ensure_intact(self) -> None:
        if self._record.standing is not HistoryStanding.INTACT:
            raise PeerRefused(_SELF_REVERTED)

    def _refuse(self, member: str, action: GreetingAction) -> str:
        """Performs the action, and returns the reason for closing the connection."""
        if action is GreetingAction.RETRY:
            return f"the history of member {self._name(member)} cannot be compared yet; retrying"
        if action is GreetingAction.REFUSE_CLONE:
            return f"is a clone of member {self._name(member)}, which is running; the clone is refused"
        if action in (GreetingAction.REPORT_FORK, GreetingAction.REFUSE_REVERTED):
            self._links.cut_off(member)
            return self._report(member, _FORKED if action is GreetingAction.REPORT_FORK else _REVERTED)
        if action is GreetingAction.EXIT or self._is_other_host():
            self._isolate(HistoryStanding.CLONE)
            return str(MemberCloned())
        self._isolate(HistoryStanding.REJOINING if action is GreetingAction.REJOIN else HistoryStanding.REVERTED)
        return _SELF_REVERTED

    def _isolate(self, standing: HistoryStanding) -> None:
        """Closes all peer links, and records the standing unless the recorded one is at least as bad."""
        order = list(HistoryStanding)
        if order.index(standing) > order.index(self._record.standing):
            self._record.standing = standing
            self._changed.set()
            log.error("%s", MemberCloned() if standing is HistoryStanding.CLONE else _SELF_REVERTED)
        for member in self._links.connected():
            self._links.cut_off(member)

    def _report(self, member: str, problem: str) -> str:
        text = problem.format(self._name(member))
        if self._problems.get(member) != problem:
            self._problems[member] = problem
            log.error("%s", text, extra=fields(member=member))
        return text

    def _name(self, member: str) -> str:
        return next((row.name for row in self._roster.rows() if row.id == member), member)

    # --- open links ---------------------------------------------------------------------------------------------------
    def link_up(self, member: str) -> None:
        """Reports this member's position. Closes a link whose greeting ended just before this member was isolated."""
        if self._record.standing is not HistoryStanding.INTACT:
            self._links.cut_off(member)
        else:
            self._links.send(member, POSITION, msgpack.packb(self._history.position()))

    def link_down(self, member: str) -> None:
        """Saves the member's last known position."""
        self._history.observe(member)
        self._save_sighting(member)

    def contradicted(self, member: str) -> None:
        """Refuses a leader that has contradicted a committed entry, for as long as this process runs."""
        self._contradicting.add(member)
        self._refuse(member, GreetingAction.REPORT_FORK)

    def _reported(self, member: str, body: bytes) -> None:
        self._history.advance(member, decode_position(unpack(body)))

    # --- requests to rejoin -------------------------------------------------------------------------------------------
    async def ensure_stopped(self, member: str) -> None:
        """Raises RaftmftError if the member answers this one or the leader, and NotApplied if that is unknown."""
        is_running = await self._is_running(member)
        leader = self._engine.leader()
        if is_running is False and leader is not None and leader != self._engine.member:
            try:
                is_running = await self._links.request(
                    leader, IS_RUNNING, {"member": member}, timeout_s=2 * self.ask_limit_s
                )
            except RaftmftError:
                is_running = None
        if is_running:
            raise RaftmftError(STILL_RUNNING)
        if is_running is None:
            raise NotApplied("the member's previous process may still be running")

    async def _is_running(self, member: str) -> bool | None:
        """Returns whether the member answers a request, or None if its link is open but silent."""
        if member == self._engine.member:
            return True
        try:
            with suppress(RequestFailed):  # a refusal is an answer too
                await self._links.request(member, GREETED, {"nonce": b""}, timeout_s=self.ask_limit_s)
        except RaftmftError:
            return None if member in self._links.connected() else False
        return True

    # --- background work ----------------------------------------------------------------------------------------------
    async def run(self) -> None:
        """Reports positions and saves the record until cancelled. Raises MemberCloned if this host is a clone."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_positions)
            while self._record.standing is not HistoryStanding.CLONE or self._changed.is_set():
                await self._changed.wait()
                self._changed = trio.Event()
                standing = self._record.standing
                if not await self.save():
                    await beat(SAVE_EVERY_LOOKS * LOOK_EVERY_S)
                    self._changed.set()
                elif standing is HistoryStanding.REJOINING:
                    self._restart()
            nursery.cancel_scope.cancel()
        raise MemberCloned

    async def save(self) -> bool:
        """Writes the record, and returns whether that succeeded. Call it once more after `run` has ended."""
        known = self._roster.peer_addresses()
        sightings = {member: seen for member, seen in self._to_save.items() if member in known}
        try:
            await trio.to_thread.run_sync(self._file.write, replace(self._record, sightings=sightings))
        except OSError as error:
            note_error(error)
            log.warning("cannot save the members' history: %s; check the disk and its free space", error)
            return False
        return True

    def _save_sighting(self, member: str, seen: Sighting | None = None) -> None:
        seen = seen or self._record.sightings[member]
        if self._to_save.get(member) != seen:
            self._to_save[member] = seen
            self._changed.set()

    async def _follow_positions(self) -> None:
        reported = self._history.position()
        while True:
            # Positions are saved late, so that snapshots of all running hosts need not be exactly simultaneous.
            earlier = dict(self._record.sightings)
            for _ in range(SAVE_EVERY_LOOKS):
                await beat(LOOK_EVERY_S)
                if (position := self._history.position()) != reported:
                    reported = position
                    for member in self._links.connected():
                        self._links.send(member, POSITION, msgpack.packb(position))
                self._find_regressions()
                note_run()
            for member, seen in earlier.items():
                if seen.run == self._to_save[member].run and seen.position > self._to_save[member].position:
                    self._save_sighting(member, seen)

    def _find_regressions(self) -> None:
        """Notices followers that keep refusing entries which they have acknowledged to this leader."""
        before = self._regressions
        progress = self._engine.progress
        self._regressions = {
            member: one.regressions for member, one in progress.items() if one.regressions >= MIN_REGRESSIONS
        }
        for member, count in before.items():
            if self._regressions.get(member, 0) > count:  # the next greeting makes it rejoin
                self._history.advance(member, LogPosition(self._engine.term(), progress[member].match))
                self._links.cut_off(member)
