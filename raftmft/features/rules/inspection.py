"""Runs inspectors and supplies their verdicts to the state machine, while a client waits or for pending files.

A pending file is inspected by the member that received it. While that member is down, the live members divide its files
among themselves, without a change of owner in the state. If two members inspect the same file, the first verdict
applies. A member that cannot use a rule's scanner has another member run it (node/runtime/delegation.py).
"""

from __future__ import annotations

import json
import logging
import math
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any
from weakref import WeakValueDictionary

import trio

from raftmft.core.command import Verdict
from raftmft.core.commands import Path
from raftmft.core.inspection.commands import HeldVerdict
from raftmft.core.inspection.scope import Case
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.members.local_failures import LocalFailure
from raftmft.core.rules.commands import RuleSet
from raftmft.core.rules.registry import StoredRule
from raftmft.core.rules.store import triggers_of
from raftmft.core.rules.triggers import INSPECT
from raftmft.errors import RaftmftError, TemporaryOutage
from raftmft.features.rules.action_tests import SAMPLE_FACTS, read_sample
from raftmft.features.rules.actions.base import ActionJob
from raftmft.features.rules.actions.inspectors import INSPECTORS, Objection
from raftmft.features.rules.facts import placeholder_values
from raftmft.features.rules.specs import opened
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.egress.errors import Failed
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.backoff import delay_ms
from raftmft.node.runtime.delegation import Delegated
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.failover import Failover, Service
from raftmft.node.runtime.jobs import JobNode
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import contain, note_run
from raftmft.text.amounts import duration_of
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

MAX_WAITING = 128
"""The limit on clients that wait for a verdict. Each occupies one of a worker's limited concurrent requests."""
MAX_RUNNING = 64
"""The limit on pending files that are being inspected."""
LOOK_EVERY_S = 1.0
PAUSE_S = 0.05
MAX_DELAY_S = 300.0
SETTLE_LIMIT_S = 10.0
Read = Callable[[], AsyncGenerator[bytes]]
SCANNER = "scanner"
PENDING_TIMEOUTS = 3
"""Other members may scan a pending file for this many times the timeout of its rule."""


def scanner_of(rule: str) -> Service:
    """Returns the service that stands for all inspectors of a rule."""
    return Service(SCANNER, f"scanner of rule {rule}", rule)


class NotInspected(Failed):
    """The scanner of `rule` has no verdict on content that is not stored yet, and that no other member can read."""

    def __init__(self, text: str, rule: str) -> None:
        super().__init__(text, is_local=True)
        self.rule = rule


class InspectionRunner:
    """Inspects uploads. `living` returns the live members that store chunks.

    `on_result(rule, version, error)` is called without an error when a rule's inspectors reach a verdict, and with one
    when their failure makes a waiting client's upload fail.
    """

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        epoch: Epoch,
        vault: Vault,
        contents: ContentStore,
        settings: Settings,
        living: Callable[[], list[str]],
    ) -> None:
        self._me = me
        self._machine = state.machine
        self._epoch = epoch
        self._living = living
        self._vault = vault
        self._contents = contents
        self._settings = settings
        self._slots: WeakValueDictionary[str, trio.CapacityLimiter] = WeakValueDictionary()
        self._waiting = 0
        self._delegated: Delegated | None = None
        self._running: set[int] = set()
        self._backoff: dict[int, tuple[int, float]] = {}  # (failures, time of the next attempt)
        self._wake = trio.Event()
        self._caveat_log = LimitedLog(log)
        self.on_result: Callable[[str, int, str], None] = lambda rule, version, error: None
        state.subscribe(lambda *_: self._backoff.clear(), (RuleSet,))
        state.subscribe(self._applied)
        state.on_installed(lambda: self._wake.set())

    def share_with_members(self, failover: Failover, node: JobNode) -> None:
        """Lets this member scan for the others, and the reverse."""
        self._delegated = Delegated(failover, node, "inspection.scan", self._scan_for_member)
        failover.checks[SCANNER] = self._check

    # --- while a client waits --------------------------------------------------------------------
    async def verdict(self, case: Case) -> Verdict:
        """Returns the verdict within the sum of the inspectors' timeouts. Raises RaftmftError if too many wait."""
        if case.rules and self._waiting >= MAX_WAITING:
            raise TemporaryOutage("too many files are waiting for inspection; try again later")
        self._waiting += 1
        try:
            return await self.judge(case, is_awaited=True)
        finally:
            self._waiting -= 1

    def is_pending(self, user: str, path: Path) -> bool:
        """Returns whether `settled` has anything to wait for."""
        return self._machine.inspection.pending.own(user, path) is not None

    async def settled(self, user: str, path: Path) -> None:
        """Waits briefly for the verdict on the user's pending file, because clients reopen files right after CLOSE."""
        if self._waiting < MAX_WAITING and self.is_pending(user, path):
            self._waiting += 1
            try:
                with trio.move_on_after(SETTLE_LIMIT_S):
                    while self.is_pending(user, path):
                        await trio.sleep(PAUSE_S)
            finally:
                self._waiting -= 1

    # --- pending files ---------------------------------------------------------------------------
    async def run(self) -> None:
        """Inspects pending files until cancelled. It does not poll while there are none."""
        self._running.clear()
        async with trio.open_nursery() as nursery:
            while True:
                self._wake = trio.Event()
                owners, living, now = self._machine.inspection.pending.owners(), self._living(), trio.current_time()
                self._backoff = {number: when for number, when in self._backoff.items() if number in owners}
                for number, member in owners.items():
                    owner = member if member in living or not living else living[number % len(living)]
                    if (
                        owner == self._me
                        and number not in self._running
                        and len(self._running) < MAX_RUNNING
                        and self._backoff.get(number, (0, now))[1] <= now
                    ):
                        self._running.add(number)
                        nursery.start_soon(self._inspect_pending, number)
                await trio.sleep(PAUSE_S)
                with trio.move_on_after(LOOK_EVERY_S if owners else math.inf):
                    await self._wake.wait()

    def _applied(self, *_: object) -> None:
        held = self._machine.inspection.pending
        if held.is_stirred:
            held.is_stirred = False
            self._wake.set()

    async def _inspect_pending(self, number: int) -> None:
        with suppress(RaftmftError):
            await self._epoch.barrier()
            if (row := self._machine.inspection.pending.get(number)) is not None:
                try:
                    case = self._machine.inspection.case_of_pending(row)
                    # Without an inspector, nothing reads the content, and a lost file could replace a good one.
                    await self._contents.require(case.content, f"held file {number}")
                    verdict = await self.judge(case)
                except RaftmftError as error:
                    verdict = Verdict((), "storage", str(error), is_doubt=True)
                except Exception as error:
                    verdict = Verdict((), "inspection", contain(error, f"the inspection of held file {number}"), True)
                if not verdict.is_doubt or verdict.text != row.error:
                    await self._epoch.execute(HeldVerdict(number, verdict))
        note_run()
        failures = self._backoff.get(number, (0, 0.0))[0] + 1  # Dropped once the file is not pending.
        self._backoff[number] = failures, trio.current_time() + min(delay_ms(failures) / 1000, MAX_DELAY_S)
        self._running.discard(number)
        self._wake.set()

    # --- inspectors ------------------------------------------------------------------------------
    async def judge(self, case: Case, *, is_awaited: bool = False, read: Read | None = None) -> Verdict:
        """Runs the case's inspectors. Time spent in their queue counts toward the timeout only if `is_awaited`.

        `read` supplies content that is not stored yet.
        """
        caveats = []
        for rule in case.rules:
            verdict = await self._verdict_of(case, rule, is_awaited, read)
            if not verdict.is_doubt:
                self.on_result(rule.name, rule.version, "")
            elif is_awaited:
                self.on_result(rule.name, rule.version, verdict.reason or "no verdict")
            if verdict.rule:
                return verdict
            if verdict.reason:
                caveats.append(f"{rule.name}: {verdict.reason}")
                file = case.facts["file"]
                self._caveat_log.say(
                    "rule %s accepted %s, but %s", rule.name, file, verdict.reason, extra=fields(file=file)
                )
        return Verdict(tuple(rule.version for rule in case.rules), reason=clipped("; ".join(caveats)))

    async def _verdict_of(self, case: Case, rule: StoredRule, is_awaited: bool, read: Read | None) -> Verdict:
        try:
            is_clean, reason = await self._scan_on_any_member(case, rule, is_awaited, read)
        except (Failed, RaftmftError, OSError) as error:
            return Verdict((), rule.name, _reason(error), True)
        except Exception as error:
            contain(error, f"an inspector of rule {rule.name}")
            return Verdict((), rule.name, "internal error; see the member's log", True)
        return Verdict((rule.version,), "", str(reason)) if is_clean is True else Verdict((), rule.name, str(reason))

    async def _scan_on_any_member(self, case: Case, rule: StoredRule, is_awaited: bool, read: Read | None) -> Any:
        here = partial(self._scan, case, rule, is_awaited, read)
        if self._delegated is None or not rule.spec["actions"]:
            return await here()
        if read:
            return await self._delegated.run_here(scanner_of(rule.name), here)
        content = case.content
        args = {
            "rule": rule.name,
            "version": rule.version,
            "facts": json.dumps(case.facts),
            "is_awaited": is_awaited,
            "content": [content.size, content.depth, content.ids],
        }
        limit_s = sum(_timeout_s(action["line"]) for action in rule.spec["actions"])
        return await self._delegated.run(
            scanner_of(rule.name), args, limit_s * (1 if is_awaited else PENDING_TIMEOUTS), here
        )

    async def _scan_for_member(self, args: dict[str, Any]) -> tuple[bool, str]:
        rule = self._machine.rules.all.get(args["rule"])
        if rule is None or rule.version != args["version"]:
            raise RaftmftError("the rule has changed")
        case = Case([rule], json.loads(args["facts"]), Manifest(*args["content"]))
        return await self._scan(case, rule, bool(args["is_awaited"]), None)

    async def _check(self, failure: LocalFailure) -> None:
        rule = self._machine.rules.all.get(failure.detail)
        if rule is not None and INSPECT in triggers_of(rule.spec):
            await self._scan(Case([rule], SAMPLE_FACTS, EMPTY), rule, False, read_sample)

    async def _scan(self, case: Case, rule: StoredRule, is_awaited: bool, read: Read | None) -> tuple[bool, str]:
        """Returns whether the rule accepts the file, and a caveat or why not. Raises Failed, RaftmftError, OSError."""
        caveat = ""
        try:
            for step in range(len(rule.spec["actions"])):
                caveat = await self._inspect(case, rule, step, is_awaited, read) or caveat
        except Objection as objection:
            return False, _reason(objection)
        return True, caveat

    async def _inspect(
        self, case: Case, rule: StoredRule, step: int, is_awaited: bool, read: Read | None
    ) -> str | None:
        machine = self._machine
        name, _, options = opened(rule.spec["actions"][step], self._vault)
        kind = INSPECTORS[name]
        assert kind.perform is not None
        key = f"{machine.settings.cluster_id[:12]}-inspect-{secrets.token_hex(8)}"
        facts = placeholder_values(
            machine,
            rule.name,
            {
                **case.facts,
                "event": INSPECT,
                "key": key,
                "index": machine.applied,
                "time": now_ms(),
                "member": self._me,
            },
        )
        job = ActionJob(
            key, facts, machine, self._settings, read or partial(self._contents.read, case.content), _no_write
        )
        limit_s = duration_of(options["timeout"])
        with trio.move_on_after(limit_s if is_awaited else math.inf):  # A client also waits for the queue.
            async with self._slots_of(rule):
                with trio.move_on_after(limit_s):
                    return await kind.perform(options, job)
        raise Failed(
            f"{name} did not finish within {options['timeout']}; find the cause, or increase timeout=", unavailable=True
        )

    def _slots_of(self, rule: StoredRule) -> trio.CapacityLimiter:
        slots = self._slots.setdefault(rule.name, trio.CapacityLimiter(1))
        slots.total_tokens = rule.spec["parallel"]
        return slots


@lru_cache(256)
def _timeout_s(line: str) -> float:
    return duration_of(opened({"line": line})[2]["timeout"])


def _reason(error: Exception) -> str:
    return clipped(str(error).encode(errors="replace").decode())


async def _no_write(_path: str, _content: AsyncIterator[bytes]) -> None:
    raise AssertionError("inspectors must not write files")
