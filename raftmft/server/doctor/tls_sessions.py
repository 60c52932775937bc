"""Asks a worker of each member with an FTP port whether it can control TLS sessions (protocols/ftp/ticket_probe.py)."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import trio

from raftmft.errors import RaftmftError
from raftmft.features.base import Node
from raftmft.node.api.finding import OK, WARNING, Finding
from raftmft.node.runtime.asking import MemberRequest, contained
from raftmft.server.doctor.network import LIMIT_S
from raftmft.text.display import clipped
from raftmft.wire.worker.control import ProbeTickets

FIX = (
    "install the raftmft package or single file on that host, or use a CPython that links OpenSSL 3 dynamically; "
    "also check that no security policy forbids the callbacks of ctypes"
)


class TlsSessionCheck:
    """Its warnings are advisory, because many clients are not affected."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._request = MemberRequest(node.me, node.links, "doctor.tls_sessions", contained(self._probe))

    async def examine(self) -> list[Finding]:
        """Returns a finding for each such member. Other checks report those that are down."""
        node = self._node
        names = {one.name: one.id for one in node.view.members() if one.id == node.me or node.view.is_here(one.id)}
        answers = await self._request.ask_all(names.values(), {}, 2 * LIMIT_S)
        return [finding_of(name, answers[member]) for name, member in sorted(names.items()) if answers[member]]

    async def _probe(self, _member: str, _arguments: dict[str, Any]) -> dict[str, list[str]]:
        if not self._node.ports.ftp:
            return {}
        if worker := next(iter(self._node.workers.live.values()), None):
            with trio.move_on_after(LIMIT_S), suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                return {"faults": await worker.link.request(ProbeTickets())}
        raise RaftmftError("no worker responds")


def finding_of(name: str, answer: Any) -> Finding:
    """Judges a member's answer, or the text of its error."""
    check = f"TLS session reuse on {name}"
    match answer:
        case {"faults": []}:
            return Finding(check, OK, "FTPS sessions can be extended, and new tickets are sent")
        case {"faults": [*faults]}:
            return Finding(check, WARNING, clipped("; ".join(map(str, faults)), 300), FIX, is_advisory=True)
    return Finding(
        check, WARNING, f"not checked: {clipped(str(answer), 200)}", "see that member's log", is_advisory=True
    )
