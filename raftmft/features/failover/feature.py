"""Declares the checks and the reports of local failures (node/runtime/failover.py)."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.members.commands import LocalFailuresIgnore
from raftmft.core.members.local_failures import CONFIRMED, IGNORED, MAX_CHANGED, LocalFailure
from raftmft.core.outcome import Code
from raftmft.core.rules.destinations.names import label_of
from raftmft.features.base import Feature
from raftmft.node.api.attention import AttentionEntry, count_of, named, only
from raftmft.node.api.fields import Field
from raftmft.node.api.finding import WARNING, Finding
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.tasks import Task
from raftmft.text.display import clipped, counted

KIND = "local-failures"
COMMAND = "raftmft member failures list"
MAX_LISTED = 500
"""For each member and state. A broken proxy causes a failure for every partner."""
_FAILURE = {"member": str, "service": str, "error": str, "since": str, "ignored": bool}


class FailoverFeature(Feature):
    """Only confirmed failures of current members are shown."""

    panel = "failover"
    gauges = {
        "local_failures": "Outside services that a member cannot use although others can, in the whole cluster; "
        f"see {COMMAND}"
    }

    def tasks(self) -> list[Task]:
        return self._node.failover.tasks()

    def operations(self) -> list[ApiOperation]:
        body = (Field("service", "text", "the service, as it is listed; default: all that fail now"),)
        path = f"{V1}/local-failures"
        return [
            ApiOperation(
                "GET",
                path,
                "List the outside services that a member cannot use although others can",
                self._list,
                {"failures": [_FAILURE], "truncated": bool},
            ),
            ApiOperation(
                "POST",
                f"{path}/{{name}}/ignore",
                "Omit a member's local failures from the status",
                partial(self._ignore, True),
                {"failures": int},
                OPERATOR,
                body=body,
            ),
            ApiOperation(
                "POST",
                f"{path}/{{name}}/report",
                "Show a member's ignored failures in the status again",
                partial(self._ignore, False),
                {"failures": int},
                OPERATOR,
                body=body,
            ),
        ]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        if found := self._by_member(CONFIRMED):
            first, *others = found
            also = f"Some work also fails on {named('member', others)}. " if others else ""
            yield AttentionEntry(
                KIND,
                sum(map(len, found.values())),
                f"The member {_summary(first, found[first])}. {also}Last error: {found[first][0].error}",
                COMMAND,
                only(found),
            )

    def findings(self, now_ms: int) -> list[Finding]:
        return [
            Finding(
                "outbound",
                WARNING,
                f"{_summary(name, failures)}: {failures[0].error}",
                f"fix this on {name}, or if it is intended, run raftmft member failures ignore {shlex.quote(name)}",
            )
            for name, failures in self._by_member(CONFIRMED).items()
        ]

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        return {"local_failures": count_of(status, KIND)}

    def _by_member(self, state: str) -> dict[str, list[LocalFailure]]:
        return {
            row.name: failures
            for row in sorted(self._machine.members.list(), key=lambda row: row.name)
            if (failures := self._machine.local_failures.of_member(row.id, state, MAX_LISTED))
        }

    async def _list(self, _: Call) -> Any:
        await self._node.epoch.barrier()
        found = [*self._by_member(CONFIRMED).items(), *self._by_member(IGNORED).items()]
        return {
            "failures": [
                {
                    "member": name,
                    "service": label_of(one.service),
                    "error": one.error,
                    "since": iso(one.since_ms),
                    "ignored": one.state == IGNORED,
                }
                for name, failures in found
                for one in failures
            ],
            "truncated": any(len(failures) == MAX_LISTED for _, failures in found),
        }

    async def _ignore(self, is_ignored: bool, call: Call) -> Any:
        await self._node.epoch.barrier()
        name = call.path["name"]
        wanted = call.body.get("service")
        count = 0
        after = ""
        member = next((row.id for row in self._machine.members.list() if row.name == name), "")
        while page := self._machine.local_failures.of_member(
            member, CONFIRMED if is_ignored else IGNORED, MAX_CHANGED, after
        ):
            after = page[-1].service
            if services := tuple(one.service for one in page if wanted in (None, label_of(one.service))):
                value = await self._node.epoch.value(LocalFailuresIgnore(member, services, is_ignored, call.actor))
                count += value["failures"]
        if not count:
            raise Rejected(
                Code.NOT_FOUND,
                f"{clipped(name, 64)} has no {'such ' * bool(wanted)}"
                f"{'reported' if is_ignored else 'ignored'} failure; see {COMMAND}",
            )
        return {"failures": count}


def _summary(name: str, failures: list[LocalFailure]) -> str:
    others = f" and {'at least ' * (len(failures) == MAX_LISTED)}{counted(len(failures) - 1, 'other service')}"
    return (
        f"{name} cannot use the {label_of(failures[0].service).removeprefix('the ')}"
        f"{others * (len(failures) > 1)}, so other members do that work"
    )
