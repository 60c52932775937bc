"""Runs one drill: the clients run on the event loop while a thread injects the fault."""

from __future__ import annotations

import asyncio
import secrets
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from raftmft.cli.common.client import Conflict
from raftmft.cli.common.member_health import condition, is_working
from raftmft.cli.load.drill_restore import try_restore
from raftmft.cli.load.target import LoadTarget
from raftmft.drill.outage import Outage
from raftmft.drill.traffic import SESSION_LIMIT_S, Traffic
from raftmft.drill.verdict import KINDS, judge
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.node.members.faults import SLOW_DISK

CALM_S = 1.5
POLL_S = 0.2
WELL_LIMIT_S = 600.0
"""How long a member may take to recover after a fault has ended."""
REFUSED_LIMIT_S = 10.0
"""A member of a busy cluster is often briefly not ready, so a refused fault is retried for this long."""


class NotBegun(RaftmftError):
    """The cluster refused the fault, so nothing was affected."""


@immutable
class DrillSettings:
    """The settings of a drill. `member` is None to fail each in turn. `restore_options` go to raftmft restore."""

    rate: int
    fault_s: int
    max_gap_s: float
    member: str | None
    restore_options: tuple[str, ...]


def utc_now() -> str:
    """Returns the current time in the format of reports."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class Drill:
    """One drill. `turn` counts the drills of this kind, and `tell` reports progress. Only lose-zone has a `zone`."""

    def __init__(
        self, target: LoadTarget, kind: str, zone: str, turn: int, settings: DrillSettings, tell: Callable[[str], None]
    ) -> None:
        self._target = target
        self._kind = kind
        self._outage = Outage(zone) if zone else None
        self._fault_s = max(settings.fault_s, KINDS[kind].min_fault_s)
        self._errors: list[str] = []
        self._turn = turn
        self._settings = settings
        self._tell = tell
        self._traffic = Traffic(target.commands(), f"raftmft-drill-{secrets.token_hex(4)}", settings.rate)
        self._events: list[dict[str, Any]] = []
        self._is_interrupted = threading.Event()

    async def run(self) -> dict[str, Any]:
        """Runs the drill and returns its section of the report. Raises RaftmftError if it could not start."""
        began = utc_now()
        errors = self._errors
        damage = None
        async with self._traffic.flowing():
            await asyncio.sleep(CALM_S)
            try:
                await (self._lose_zone(self._outage) if self._outage else asyncio.to_thread(self._act))
            except RaftmftError as error:
                if isinstance(error, NotBegun) and not self._events:
                    raise
                errors.append(str(error))
            finally:
                self._is_interrupted.set()
            await asyncio.sleep(CALM_S)
        self._tell("verifying the uploaded files")
        try:
            damage = await self._traffic.damage()
        except (RaftmftError, TimeoutError) as error:
            errors.append(f"the files could not be read back: {str(error) or 'no answer in time'}")
        lost, torn = damage or ([], [])
        return {
            "kind": self._kind,
            "began": began,
            "events": self._events,
            "outage": asdict(self._outage) if self._outage else None,
            "read_back": damage is not None,
            **judge(self._kind, self._traffic.record, lost, torn, errors, self._settings.max_gap_s),
        }

    def _act(self) -> None:
        status = self._target.client.get("/api/v1/status")
        leader = status["leader"]
        if leader is None:
            raise NotBegun("the cluster has no leader; see raftmft status")
        # Voters come first, because the failure of a non-voter does not test the quorum.
        members = sorted(status["members"], key=lambda member: member["role"] == "non-voter")
        followers = [member["name"] for member in members if member["name"] != leader]
        if self._kind == "restore-backup":
            try_restore(self._target, dict(self._traffic.record.stored), self._settings.restore_options, self._note)
        elif self._kind == "rolling-restart":
            for name in (*followers, leader):
                self._fail(name, "restart")
        elif self._kind == "kill-leader":
            self._fail(leader, "kill")
        else:
            names = followers if self._kind == "kill-node" and followers else [leader, *followers]
            self._fail(self._settings.member or names[self._turn % len(names)], self._kind.removesuffix("-node"))

    def _fail(self, name: str, fault: str) -> None:
        """Injects a fault, and returns when the member has recovered."""
        self._request(f"/api/v1/members/{name}/fault", kind=fault)
        self._note(f"{fault} of {name} begins")
        failure = self._await_reaction(name, self._fault_s) if fault == SLOW_DISK else ""
        self._await_recovery(name, [name])
        if failure:
            raise RaftmftError(failure)

    async def _lose_zone(self, outage: Outage) -> None:
        try:
            await asyncio.wait_for(self._traffic.upload_each_size(0, "before"), SESSION_LIMIT_S)
        except (RaftmftError, TimeoutError) as error:
            why = str(error) or "no answer in time"
            raise NotBegun(f"an upload failed before the drill began: {why}; see raftmft status") from None
        await asyncio.to_thread(self._fail_zone, outage, asyncio.get_running_loop())

    def _fail_zone(self, outage: Outage, loop: asyncio.AbstractEventLoop) -> None:
        """Takes a zone down, has the clients on `loop` check the cluster, and returns when the zone has recovered.

        The node that this command talks to may be in the zone, so the outage is timed instead of observed.
        """
        client = self._target.client
        members = client.get("/api/v1/members")["members"]
        tolerated = [zone["name"] for zone in client.get("/api/v1/status")["zones"] if zone["can_lose"]]
        names = sorted(member["name"] for member in members if member["zone"] == outage.zone)
        others = {(m["host"], m["sftp_port"]): m["name"] for m in members if m["name"] not in names}
        remaining = {others[address]: at for at, address in enumerate(self._target.addresses) if address in others}
        try:
            earliest_return = self._request(f"/api/v1/zones/{outage.zone}/fault") + self._fault_s
        except NotBegun:
            raise
        except RaftmftError as error:  # Members may have failed nevertheless.
            self._errors.append(str(error))
        else:
            self._note(f"loss of zone {outage.zone} ({', '.join(names)}) begins")
            failover_s = min(max(self._settings.max_gap_s, CALM_S), self._fault_s / 2)
            if not self._is_interrupted.wait(failover_s):
                self._note("the checks during the outage begin")
                checks = outage.check(self._traffic, remaining, earliest_return - time.monotonic())
                with suppress(CancelledError):  # The drill was interrupted.
                    self._errors += asyncio.run_coroutine_threadsafe(checks, loop).result()
                self._note("the checks during the outage have ended")
        self._await_recovery(f"zone {outage.zone}", names, tolerated)

    def _request(self, path: str, **body: str) -> float:
        """Requests a fault, and returns the monotonic time at which the accepted request was sent."""
        deadline = time.monotonic() + REFUSED_LIMIT_S
        while not self._is_interrupted.is_set():
            sent = time.monotonic()
            try:
                self._target.client.call("POST", path, {**body, "seconds": self._fault_s})
                return sent
            except Conflict as refusal:
                if time.monotonic() > deadline:
                    raise NotBegun(str(refusal)) from None
                time.sleep(5 * POLL_S)
        raise NotBegun("it was interrupted")

    def _await_recovery(self, what: str, names: Sequence[str], zones: Sequence[str] = ()) -> None:
        """Waits until these members are ready, and each of these zones can be lost again."""
        deadline = time.monotonic() + self._fault_s + WELL_LIMIT_S
        while why := self._why_unwell(names, zones):  # even if interrupted: the node may be needed for cleanup
            if time.monotonic() > deadline:
                raise RaftmftError(f"{what} has not recovered after {WELL_LIMIT_S:g} s: {why}")
            time.sleep(POLL_S)
        self._note(f"{what} has recovered")

    def _await_reaction(self, name: str, fault_s: int) -> str:
        """Waits until the status reports the slow member and another leader. Returns what did not happen, or ""."""
        deadline = time.monotonic() + fault_s
        is_reported = False
        while time.monotonic() < deadline:
            with suppress(RaftmftError):
                status = self._target.client.get("/api/v1/status")
                health = next((m["health"] for m in status["members"] if m["name"] == name), None)
                if not is_reported and health not in (None, "healthy"):
                    is_reported = True
                    self._note(f"{name} is reported as {health}")
                if is_reported and status["leader"] not in (None, name):
                    self._note(f"{status['leader']} is the leader")
                    return ""
            time.sleep(POLL_S)
        return f"no other member took the lead from {name}" if is_reported else f"the status did not report {name}"

    def _why_unwell(self, names: Sequence[str], zones: Sequence[str]) -> str:
        try:
            answers = [self._target.client.get(f"/api/v1/members/{name}/fault") for name in names]
            status = self._target.client.get("/api/v1/status")
        except RaftmftError as error:
            return str(error)
        reasons = [answer["fault"] or answer["not_ready"] for answer in answers]
        reasons += [f"{m['name']} is {condition(m)}" for m in status["members"] if not is_working(m)]
        reasons += [zone["reason"] for zone in status["zones"] if zone["name"] in zones]
        return ", ".join(filter(None, reasons))

    def _note(self, what: str) -> None:
        self._events.append({"at_s": round(time.monotonic() - self._traffic.record.began, 1), "what": what})
        self._tell(what)
