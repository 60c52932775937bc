"""Ends this node's sessions whose account has expired, or whose hours, network or protocol are no longer allowed."""

from __future__ import annotations

import logging
from datetime import datetime
from functools import lru_cache
from zoneinfo import ZoneInfo

from raftmft.cluster.walks import Walk
from raftmft.core.identity.access.hours import parse_hours
from raftmft.core.machine.state_machine import Machine
from raftmft.core.protocols import NOT_ALLOWED, OUTSIDE_HOURS, PULL
from raftmft.logs.lines import fields
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.tasks import idle_until, note_run
from raftmft.node.workers.workers import Workers

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0
CHECK_COST = 4
"""The work for one session (cluster/walks.py). After a change of the configuration, its profile is read again."""


def denial_reason(machine: Machine, user: str, address: str, protocol: str | None = None) -> str:
    """Returns why the user may not have a session now, by this host's clock, or "" if a session is allowed.

    The protocol is checked only if one is given. Restrictions on logins do not apply to the session of a pull job.
    """
    profile = machine.profiles.get(user)
    now = now_ms()
    if profile is None or protocol == PULL:
        return ""
    if protocol is not None and not machine.profiles.allows_protocol(user, protocol):
        return NOT_ALLOWED
    is_time = all(is_within_hours(hours, now // 60_000) for hours in profile.each("hours"))
    return profile.denial_reason(address, now) if is_time else OUTSIDE_HOURS


async def enforce_session_policy(machine: Machine, workers: Workers) -> None:
    """Checks all sessions every second until cancelled."""
    protocols: dict[int, str | None] = {}  # by session, so that the state is queried only once for each
    while True:
        await idle_until(lambda: any(worker.sessions for worker in workers.live.values()), LOOK_EVERY_S)
        protocols = await check_sessions(machine, workers, protocols)
        note_run()


async def check_sessions(machine: Machine, workers: Workers, known: dict[int, str | None]) -> dict[int, str | None]:
    """Ends the sessions that are no longer allowed. Returns the protocols of all, as `known` for the next call."""
    walk = Walk()
    protocols = {}
    for worker in list(workers.live.values()):
        async for session in walk.over(list(worker.sessions), CHECK_COST):
            if (user := worker.sessions.get(session)) is None:
                continue
            protocols[session] = known.get(session) or _protocol_of(machine, session)
            if why := denial_reason(machine, user, worker.addresses[session], protocols[session]):
                log.info("ending session %d: %s", session, why, extra=fields(reason=why, **worker.about(session)))
                await workers.kill_session(session, why)
    return protocols


def _protocol_of(machine: Machine, session: int) -> str | None:
    row = machine.sessions.get(session)
    return None if row is None else row.protocol


@lru_cache(1024)
def is_within_hours(text: str, minute: int) -> bool:
    """Returns whether login hours include this minute since 1970."""
    hours = parse_hours(text)
    try:
        return hours.hold(datetime.fromtimestamp(60 * minute, ZoneInfo(hours.zone)))
    except KeyError, ValueError, OSError:
        log.error(
            "this host does not know the time zone %s, so users with login hours in that zone are refused; "
            "update tzdata",
            hours.zone,
        )
        return False
