"""The admin API operation that reports how much CPU and disk time each member has used.

The values are counters. `raftmft bench` reads them before and after its measurement to find the bottleneck.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any

import trio

from raftmft.core.members.registry import MemberRow
from raftmft.errors import RaftmftError
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.host.usage import disk_busy_s, host_busy_s, process_cpu_s
from raftmft.server.components import Components

OPERATION = "usage"
ASK_LIMIT_S = 2.0

# The limits for another member's reply.
MAX_WORKERS = 1024
MAX_COUNTER = 1e15

_DEVICES = ("host_busy_s", "log_disk_busy_s", "content_disk_busy_s")
USAGE = {
    "members": [
        {
            "name": str,
            "clock_s": float,
            "node_cpu_s": float,
            **dict.fromkeys(_DEVICES, (float, None)),
            "workers": [{"pid": int, "cpu_s": float}],
        }
    ]
}


class UsageApi:
    """Collects the counters of all members, and answers the other members' requests for those of this node."""

    def __init__(self, node: Components) -> None:
        self._node = node
        node.links.handle(OPERATION, self._answer)

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/usage",
                "Show counters of the CPU and disk time of each member that responds",
                self._show,
                USAGE,
            )
        ]

    async def _show(self, _: Call) -> Any:
        async def ask(member: MemberRow) -> None:
            with suppress(RaftmftError, KeyError, TypeError, ValueError):
                reply = await node.links.request(member.id, OPERATION, timeout_s=ASK_LIMIT_S)
                rows.append({"name": member.name, **checked(reply)})

        node = self._node
        rows = [{"name": node.settings.name, **self._counters()}]
        async with trio.open_nursery() as nursery:
            for member in node.view.members():
                if member.id != node.seed.me:
                    nursery.start_soon(ask, member)
        return {"members": sorted(rows, key=lambda row: row["name"])}

    async def _answer(self, _: str, __: dict[str, Any]) -> dict[str, Any]:
        return self._counters()

    def _counters(self) -> dict[str, Any]:
        data_dir = self._node.data_dir
        workers = {worker.process.pid: process_cpu_s(worker.process.pid) for worker in self._node.workers.live.values()}
        return {
            "clock_s": time.monotonic(),
            "node_cpu_s": time.process_time(),
            "host_busy_s": host_busy_s(),
            "log_disk_busy_s": disk_busy_s(data_dir.journal.parent),
            "content_disk_busy_s": disk_busy_s(data_dir.chunks),
            "workers": [{"pid": pid, "cpu_s": cpu_s} for pid, cpu_s in workers.items() if cpu_s is not None],
        }


def checked(reply: Any) -> dict[str, Any]:
    """Returns the known fields of a member's reply. Raises KeyError, TypeError or ValueError if it is malformed."""
    return {
        "clock_s": _counter(reply["clock_s"]),
        "node_cpu_s": _counter(reply["node_cpu_s"]),
        **{name: None if reply[name] is None else _counter(reply[name]) for name in _DEVICES},
        "workers": [
            {"pid": int(_counter(worker["pid"])), "cpu_s": _counter(worker["cpu_s"])}
            for worker in reply["workers"][:MAX_WORKERS]
        ],
    }


def _counter(value: Any) -> float:
    if not 0 <= value <= MAX_COUNTER:
        raise ValueError("not a counter")
    return float(value)
