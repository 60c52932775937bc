"""Moves work away from a member that cannot use an outside service, and notices when it can again.

A feature reports each failure that has delivered nothing and that another member might not have: that of a proxy, a
resolver, a route, a trust store, a mount or a program. It need not know whether the service itself is down, because
core/members/local_failures.py finds that out. It also reports its successes, which normally costs one query.

A member that is avoided gets no work that could show its repair. It therefore runs the feature's *check* instead.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from raftmft.core.members import local_failures
from raftmft.core.members.commands import LocalFailureEnd, LocalFailureReport
from raftmft.core.members.local_failures import CONFIRMED, FAILED, IGNORED, SUSPECTED, LocalFailure
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.jobs import JobNode, available_members
from raftmft.node.runtime.tasks import Task, contain, note_run
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

# The range of the time between two rounds of checks.
FIRST_PAUSE_S = 2.0
MAX_PAUSE_S = 60.0

SERVER_DELAYS_S = (60.0, 300.0, 900.0)
"""Between the checks of a partner's server. By default, fail2ban bans an address after five failures in ten minutes."""
MAX_CHECK_S = 90.0
MAX_CHECKS = 8
MAX_ROUND = 200
"""A round checks this many failures of each state, and the next one continues after them."""
REPORT_EVERY_MS = 60_000
"""Repeated failures need no further log entry within this time."""
FORGET_AFTER_MS = 2 * 86_400_000
"""Applies to a failure after which no member has succeeded."""


class Service(NamedTuple):
    """`name` identifies the service and completes "n1 cannot use ...". `kind` selects the check, which gets `detail`.
    Viewers can read the name.
    """

    kind: str
    name: str
    detail: str = ""


Check = Callable[[LocalFailure], Awaitable[object]]
"""Tries a service without delivering anything, and raises Failed, RaftmftError or OSError. It also returns normally if
the service is no longer configured.
"""


class _NotDue(Exception):
    """Ends a check without a result."""


class Failover:
    """Records the services that this member cannot use, and names other members. Features add to `checks`."""

    def __init__(self, node: JobNode) -> None:
        self._node = node
        self._failures = node.state.machine.local_failures
        self.checks: dict[str, Check] = {}
        self._after = dict.fromkeys((SUSPECTED, CONFIRMED, IGNORED, FAILED), "")
        self._delays: dict[str, tuple[int, float]] = {}  # by service: (checks, time of the next one)
        self._suspected = trio.Event()
        node.state.subscribe(self._note_change, (LocalFailureEnd,))
        node.state.on_installed(self._note_change)

    def tasks(self) -> list[Task]:
        """Returns the task that runs the checks."""
        return [Task("failover-checks", self._run)]

    def ranked(self, service: Service, members: Sequence[str]) -> list[str]:
        """Returns the members in the given order, except that those that have failed come last."""
        return local_failures.ranked(self._failures.of_service(service.name), members)

    def candidates(self) -> list[str]:
        """Returns the other members that can take work, with the near ones first."""
        node = self._node
        with suppress(RaftmftError):
            members = available_members(node.view, node.driver, omits_draining=True)
            return sorted(set(members) - {node.me}, key=lambda one: (node.view.is_distant(one), one < node.me, one))
        return []

    def own(self, service: Service) -> LocalFailure | None:
        """Returns this member's recorded failure."""
        return self._failures.of_service(service.name).get(self._node.me)

    def has_failures(self, service: Service) -> bool:
        """Whether the success of an attempt that begins now should be reported.

        An earlier attempt proves nothing: a server that shuts down finishes its requests, and refuses new ones.
        """
        return bool(self._failures.of_service(service.name))

    async def failed(self, service: Service, error: str, work: int = 0, *, rest_ms: int = 0) -> str:
        """Records a failure, and returns the member that should try now, or "" if the failure counts. Raises nothing.

        `work` is the number of the job, which is higher for later ones. Each member gets a job only once, and none
        within `rest_ms` of its last failure. `error` must not contain secrets.
        """
        node = self._node
        if len(node.view.members()) == 1:
            return ""
        own = self.own(service)
        now_ms = node.driver.cluster_time_ms()
        try:
            if own is None or (own.work < work and not rest_ms) or abs(now_ms - own.failed_ms) > REPORT_EVERY_MS:
                await node.epoch.value(
                    LocalFailureReport(service.name, node.me, _stored(error), service.kind, service.detail, work)
                )
        except RaftmftError:
            return ""
        return local_failures.successor(
            self._failures.of_service(service.name),
            node.me,
            self.candidates(),
            work,
            now_ms - rest_ms if rest_ms else math.inf,
        )

    async def succeeded(self, service: Service) -> None:
        """Records that this member has reached the service, whatever that has answered. Raises nothing."""
        failures = self._failures.of_service(service.name)
        if self._node.me in failures or any(one.state == FAILED for one in failures.values()):
            self._delays.pop(service.name, None)
            with suppress(RaftmftError):
                await self._node.epoch.execute(LocalFailureEnd(service.name, self._node.me, has_succeeded=True))

    # --- checks ----------------------------------------------------------------------------------
    def pace(self, failure: LocalFailure) -> None:
        """A check calls this before it contacts a partner's server. It ends the check if that would be too soon."""
        now = trio.current_time()
        count, due = self._delays.get(failure.service, (0, now)) if failure.is_confirmed else (0, now)
        if now < due:
            raise _NotDue
        self._delays[failure.service] = count + 1, now + SERVER_DELAYS_S[min(count, len(SERVER_DELAYS_S) - 1)]

    def hasten(self, service: Service) -> None:
        """Lets the next round contact the service."""
        if delay := self._delays.get(service.name):
            self._delays[service.name] = delay[0], -math.inf

    def _note_change(self, *_: object) -> None:
        if self._failures.of_member(self._node.me, SUSPECTED, 1):
            self._suspected.set()

    async def _run(self) -> None:
        pause_s = FIRST_PAUSE_S
        while True:
            self._suspected = trio.Event()
            due = self._next_round()
            has_progressed = trio.Event()
            async with trio.open_nursery() as nursery:
                for _ in range(MAX_CHECKS):
                    nursery.start_soon(self._check_each, due, has_progressed)
            note_run()
            pause_s = FIRST_PAUSE_S if has_progressed.is_set() else min(2 * pause_s, MAX_PAUSE_S)
            with trio.move_on_after(pause_s):
                await self._suspected.wait()

    def _next_round(self) -> Iterator[LocalFailure]:
        """Ends early when there is a new suspicion, which should not wait for the checks of known failures."""
        for state, after in () if self._node.state.machine.settings.is_paused else list(self._after.items()):
            page = self._failures.of_member(self._node.me, state, MAX_ROUND, after)
            for one in page:
                if state != SUSPECTED and self._suspected.is_set():
                    return
                self._after[state] = one.service
                yield one
            if len(page) < MAX_ROUND:
                self._after[state] = ""

    async def _check_each(self, due: Iterator[LocalFailure], has_progressed: trio.Event) -> None:
        node = self._node
        for one in due:
            if one.state == FAILED and abs(node.driver.cluster_time_ms() - one.failed_ms) < FORGET_AFTER_MS:
                continue
            with suppress(RaftmftError, _NotDue):
                error = "" if one.state == FAILED else _stored(await self._check(one))
                if not error:
                    self._delays.pop(one.service, None)
                    await node.epoch.value(LocalFailureEnd(one.service, node.me))
                elif one.state == SUSPECTED or error != one.error:
                    await node.epoch.value(LocalFailureReport(one.service, node.me, error, is_check=True))
                    log.warning("this member cannot use %s, but others can: %s", one.service, error)
                if not error or one.state == SUSPECTED:
                    has_progressed.set()

    async def _check(self, one: LocalFailure) -> str:
        """Returns the error, or "". Raises RaftmftError if the cluster has interrupted the check."""
        with trio.move_on_after(MAX_CHECK_S):
            try:
                if check := self.checks.get(one.kind):
                    await check(one)
                return ""
            except NotApplied, OutcomeUnknown, _NotDue:
                raise
            except (Failed, RaftmftError, OSError) as error:
                return str(error) or one.error
            except Exception as bug:
                raise RaftmftError(contain(bug, f"the check of {one.service}")) from None
        return one.error


def _stored(error: str) -> str:
    return clipped(error.encode(errors="replace").decode(), local_failures.MAX_ERROR_CHARS)
