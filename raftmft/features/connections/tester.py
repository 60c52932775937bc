"""Tests a connection from this member, with the code and the restrictions of a real transfer.

A mounted directory is tested from every member. It works if some member allows it, and all that do pass the test.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import trio

from raftmft.core.identity.admins.commands import AdminDid
from raftmft.core.machine.state_machine import Machine
from raftmft.features.connections import endpoints
from raftmft.features.connections.probe import Findings, probe, probe_directory
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.epoch import Epoch
from raftmft.outbound.dialer import DialRoute
from raftmft.outbound.remote.base import NOT_CHECKED, ConnectionStep
from raftmft.outbound.remote.endpoint import DIRECTORY, Endpoint

MAX_RUNNING = 4
MAX_RESOLVE_S = 15
MAX_PROBE_S = 70
"""The process ends by itself after 60 s, and then reports the step that it had reached."""
PASSED = "passed"
FAILED = "failed"
SKIPPED = "skipped"
REPORT = {
    "ok": bool,
    "steps": [{"step": str, "result": str, "detail": str}],
    "failed_step": str,
    "error": str,
    "presented": str,
    "member": str,
    "members": [{"member": str, "result": str, "detail": str}],
}
TestEverywhere = Callable[[Endpoint], Awaitable[dict[str, Findings]]]


class Busy(Exception):
    """MAX_RUNNING tests are in progress."""


class ConnectionTester:
    """Runs the tests of one member."""

    def __init__(
        self, machine: Machine, epoch: Epoch, settings: Settings, everywhere: TestEverywhere | None = None
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._settings = settings
        self._everywhere = everywhere
        self._running = 0

    async def test(
        self, name: str, endpoint: Endpoint, actor: str, trial: dict[str, Any] | None = None
    ) -> dict[str, Any]:
        """Records the test in the audit log, runs it, and returns a REPORT. `endpoint` has no addresses yet.

        Raises Busy, Failed if the test process fails, or RaftmftError if the test cannot be recorded.
        """
        if refusal := endpoints.refusal(self._machine, self._settings):
            return self._report(endpoint, Findings(error=refusal))
        if self._running >= MAX_RUNNING:
            raise Busy(f"{MAX_RUNNING} tests are already running on this member; try again when one has ended")
        self._running += 1
        try:
            server = endpoints.server_text(endpoint) + (", with a test file" if trial and trial["sends_file"] else "")
            await self._epoch.value(AdminDid(f"connection test {name}: {server}", actor))
            if endpoint.kind == DIRECTORY:
                return await self._test_directory(endpoint)
            return self._report(endpoint, await self._findings(endpoint, trial))
        finally:
            self._running -= 1

    async def _test_directory(self, endpoint: Endpoint) -> dict[str, Any]:
        """The steps are those of the member that decides the result."""
        me = self._settings.name
        found = (
            await self._everywhere(endpoint)
            if self._everywhere
            else {me: await probe_directory(endpoint, self._settings)}
        )
        decisive = min(found, key=lambda name: (not found[name].is_applicable, not found[name].failed, name != me))
        return self._report(endpoint, found[decisive]) | {
            "member": decisive,
            "members": [
                {
                    "member": name,
                    "result": SKIPPED if not one.is_applicable else FAILED if one.failed else PASSED,
                    "detail": one.error or one.passed[ConnectionStep.DIRECTORY],
                }
                for name, one in sorted(found.items())
            ],
        }

    async def _findings(self, endpoint: Endpoint, trial: dict[str, Any] | None) -> Findings:
        try:
            with trio.fail_after(MAX_RESOLVE_S):
                endpoint = await endpoints.resolved(endpoint, self._machine, self._settings)
        except Failed as error:
            return Findings(failed=ConnectionStep.RESOLVE.value, error=str(error))
        except trio.TooSlowError:
            return Findings(
                failed=ConnectionStep.RESOLVE.value,
                error=f"{endpoint.host} was not resolved within {MAX_RESOLVE_S} s; check this member's DNS settings",
            )
        with trio.move_on_after(MAX_PROBE_S):
            findings = await probe(endpoint, self._settings, self._machine, trial=trial)
            route = DialRoute(endpoint.addresses, endpoint.proxy)
            return replace(findings, passed={ConnectionStep.RESOLVE.value: str(route), **findings.passed})
        raise Failed(f"the test process did not finish within {MAX_PROBE_S} s; check the load of {self._settings.name}")

    def _report(self, endpoint: Endpoint, findings: Findings) -> dict[str, Any]:
        def outcome(step: str) -> dict[str, str]:
            if step == findings.failed:
                return {"step": step, "result": FAILED, "detail": findings.error}
            result = SKIPPED if findings.passed.get(step, NOT_CHECKED).startswith(NOT_CHECKED) else PASSED
            return {"step": step, "result": result, "detail": findings.passed.get(step, "")}

        steps = [
            step.value
            for step in ConnectionStep
            if step in endpoint.steps or step == findings.failed != ConnectionStep.TRANSFER
        ]
        return {
            "ok": not findings.error and not findings.failed,
            "steps": list(map(outcome, steps)),
            "failed_step": findings.failed,
            "error": findings.error,
            "presented": findings.presented,
            "member": self._settings.name,
            "members": [],
        }
