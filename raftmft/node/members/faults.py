"""The faults that a member injects into itself during a drill. Each fault ends automatically, even if its requester
dies.

The member, not the command, decides whether a fault is safe. It first marks itself as being in a drill and then asks
all other members whether they are. If two members begin at the same time, at least one backs off. A dead or paused
member does not answer, which also prevents the fault.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.errors import RaftmftError
from raftmft.node.members.facts import Facts
from raftmft.node.members.redundancy import why_needed
from raftmft.node.members.status import describe

log = logging.getLogger(__name__)

KILL, RESTART, PAUSE, DISK_FULL, PARTITION, SLOW_DISK = KINDS = (
    "kill",
    "restart",
    "pause",
    "disk-full",
    "partition",
    "slow-disk",
)
MAX_SECONDS = 60
BEGIN = "drill.begin"
STANDING = "drill.standing"
ANSWER_LIMIT_S = 2.0
ANSWER_LEAVES_S = 0.3
Harm = Callable[[float], Awaitable[None]]


def why_not(facts: Facts, member: str) -> str:
    """Returns why the cluster cannot currently tolerate the loss of this member, or "" if it can."""
    for one in facts.members:
        if not facts.is_working(one) or not one.joined:
            return f"{one.name} is {facts.condition_of(one) if one.joined else 'joining'}"
    return why_needed(facts, member) or (
        "" if describe(facts)["can_lose"]["disks"] else "it cannot tolerate the loss of a disk"
    )


class Faults:
    """Injects faults on request. `run` must be running.

    `harms` maps each available kind of fault to its implementation. `not_ready()` returns why this node is not ready,
    or None if it is.
    """

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        facts: Callable[[], Facts],
        injectors: Mapping[str, Harm],
        not_ready: Callable[[], str | None],
    ) -> None:
        self._me = me
        self._links = links
        self._facts = facts
        self._injectors = injectors
        self._not_ready = not_ready
        self._present = ""
        self._order, self._orders = trio.open_memory_channel[float](1)
        links.handle(BEGIN, self._begin)
        links.handle(STANDING, self._standing)

    async def run(self) -> None:
        """Executes the accepted faults until cancelled."""
        async for seconds in self._orders:
            await trio.sleep(ANSWER_LEAVES_S)
            log.warning("drill: %s", self._present)
            await self._injectors[self._present](seconds)
            log.warning("drill: %s is over", self._present)
            self._present = ""

    async def begin(self, member: str, kind: str, seconds: int) -> str:
        """Asks a member to inject a fault. Returns its reason for refusing, or "" if the fault is about to begin."""
        if kind == SLOW_DISK and kind not in (await self.standing(member))["kinds"]:
            return "its version does not have this fault, so upgrade it to 0.5.0 or later"
        order = {"kind": kind, "seconds": seconds}
        return str(
            await (
                self._begin(member, order)
                if member == self._me
                else self._links.request(member, BEGIN, order, timeout_s=3 * ANSWER_LIMIT_S)
            )
        )

    async def standing(self, member: str) -> dict[str, Any]:
        """Returns a member's current fault, why it is not ready, and the kinds of fault that it supports.

        Raises RaftmftError if the member does not answer.
        """
        return dict(
            await (
                self._standing(member, {})
                if member == self._me
                else self._links.request(member, STANDING, timeout_s=ANSWER_LIMIT_S)
            )
        )

    async def _standing(self, _: str, __: dict[str, Any]) -> dict[str, Any]:
        return {"fault": self._present, "not_ready": self._not_ready() or "", "kinds": list(self._injectors)}

    async def _begin(self, _: str, order: dict[str, Any]) -> str:
        kind = order["kind"]
        seconds = max(0, min(MAX_SECONDS, int(order["seconds"])))
        if kind not in self._injectors:
            return "this fault is only available in clusters started by raftmft dev"
        if self._present:
            return "it is already in a drill"
        self._present = kind
        refusal = "cancelled"
        try:
            refusal = why_not(self._facts(), self._me) or await self._objection()
        finally:
            if refusal:
                self._present = ""
        if not refusal:
            self._order.send_nowait(seconds)
        return refusal

    async def _objection(self) -> str:
        for other in (member for member in self._facts().members if member.id != self._me):
            try:
                reply = await self.standing(other.id)
            except RaftmftError:
                return f"{other.name} does not answer, or runs a version without drills"
            if reply["fault"] or reply["not_ready"]:
                return f"{other.name} is {'in a drill' if reply['fault'] else 'not ready'}"
        return ""
