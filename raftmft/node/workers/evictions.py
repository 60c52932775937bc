"""Disconnects the sessions that the cluster has ended, as soon as this node applies the command.

That happens when an administrator kills a session, disables or removes a user, or bans an address, and when
a credential is revoked. A new command only has to return the ids as "sessions" in its value.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

import trio

from raftmft.core.commands import BanAdd, SessionKill, UserSet
from raftmft.core.identity.commands import Arrange, PlanStep
from raftmft.core.identity.credentials.bans import Network, covers, parse_host, parse_network
from raftmft.core.machine.ending_commands import MAY_END_SESSIONS
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Outcome
from raftmft.logs.lines import fields
from raftmft.node.runtime.tasks import note_run
from raftmft.node.workers.workers import Workers

log = logging.getLogger(__name__)

LOOK_AGAIN_S = 0.25
LOOKS = 8
"""How often to search for a session, which may be killed before this node has seen the outcome of its login."""


class Evictions:
    """Ends sessions on this node. Subscribe `applied` to the replicated state, and keep `run` running.

    `cut` closes the connections from a network that the listener has accepted or is relaying.
    """

    COMMANDS = MAY_END_SESSIONS
    """The commands that `applied` needs."""

    def __init__(self, workers: Workers, cut: Callable[[Network], None]) -> None:
        self._workers = workers
        self._cut = cut
        self._users: set[str] = set()
        self._sessions: dict[int, tuple[int, str]] = {}
        self._networks: set[Network] = set()
        self._wake = trio.Event()

    def applied(self, entries: Sequence[CommittedEntry], outcomes: Sequence[Outcome]) -> None:
        """Records the users, sessions and networks to disconnect."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            command = entry.envelope.command
            if not outcome.ok:
                continue
            if type(command) is UserSet and command.enabled is False:
                self._users.add(command.name)
                self._wake.set()
            elif type(command) is SessionKill:
                self._sessions[command.session] = LOOKS, "killed by an administrator"
                self._sessions.update(dict.fromkeys(outcome.value.get("sessions", ()), (LOOKS, "signed out")))
                self._wake.set()
            elif type(command) in (Arrange, PlanStep) and outcome.value["sessions"]:
                self._sessions.update(dict.fromkeys(outcome.value["sessions"], (LOOKS, "user disabled or removed")))
                self._wake.set()
            elif type(command) is BanAdd:
                self._networks.add(parse_network(outcome.value["network"]))
                self._sessions.update(dict.fromkeys(outcome.value["sessions"], (LOOKS, "address banned")))
                self._wake.set()
            elif ended := outcome.value.get("sessions"):
                why = outcome.value.get("why", "credential changed or revoked")
                self._sessions.update(dict.fromkeys(ended, (LOOKS, why)))
                self._wake.set()

    async def run(self) -> None:
        """Disconnects the recorded sessions, until cancelled."""
        while True:
            with trio.move_on_after(LOOK_AGAIN_S if self._sessions else float("inf")):
                await self._wake.wait()
            self._wake = trio.Event()
            await self._end_connections()
            users = self._users
            self._users = set()
            for worker in list(self._workers.live.values()):
                for session, user in list(worker.sessions.items()):
                    if user in users:
                        log.info(
                            "ending session %d: user %s was disabled or removed",
                            session,
                            user,
                            extra=fields(**worker.about(session)),
                        )
                        await self._workers.kill_session(session, "user disabled or removed")
            for session, (looks, reason) in list(self._sessions.items()):
                about = self._workers.about(session)
                if await self._workers.kill_session(session, reason):
                    log.info("ended session %d: %s", session, reason, extra=fields(reason=reason, **about))
                    looks = 1
                if looks <= 1:
                    del self._sessions[session]
                else:
                    self._sessions[session] = looks - 1, reason
            note_run()

    async def _end_connections(self) -> None:
        """Closes the connections from banned addresses that have not logged in yet."""
        networks = self._networks
        self._networks = set()
        for network in networks:
            self._cut(network)
        for worker in list(self._workers.live.values()):
            half_open = worker.half_open | worker.https_half_open | worker.ftp_half_open
            numbers = [
                number
                for number, (address, _) in half_open.items()
                if any(covers(network, parse_host(address)) for network in networks)
            ]
            if numbers:
                await worker.kill_half_open(numbers, "address banned")
