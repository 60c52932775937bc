"""Requests between members: asking several at the same time, and answering without a risk to the links."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.errors import RaftmftError
from raftmft.node.runtime.tasks import contain
from raftmft.wire.frames import NONSENSE

Answer = Callable[[str, dict[str, Any]], Awaitable[Any]]


def contained(answer: Answer) -> Answer:
    """Wraps a feature's handler of a request, so that a bug fails that request instead of stopping the node."""

    async def guarded(member: str, args: dict[str, Any]) -> Any:
        try:
            return await answer(member, args)
        except (RaftmftError, *NONSENSE):  # the links report these to the member that asked
            raise
        except Exception as error:
            raise RaftmftError(contain(error, f"a request from {member}")) from None

    return guarded


class MemberRequest:
    """A request on the control links, which `answer(member, args)` handles on this member."""

    def __init__(self, me: str, links: PeerLinks, operation: str, answer: Answer) -> None:
        self._me = me
        self._links = links
        self._operation = operation
        self._answer = answer
        links.handle(operation, answer)

    async def ask(self, member: str, args: dict[str, Any], limit_s: float) -> Any:
        """Returns the member's answer, which the caller must validate, or the text of its error.

        That text omits the member's id, because callers show its name.
        """
        try:
            return await (
                self._answer(member, args)
                if member == self._me
                else self._links.request(member, self._operation, args, timeout_s=limit_s)
            )
        except RaftmftError as error:
            return str(error).removeprefix(f"{member}: ").replace(f"{member} ", "the member ", 1)

    async def ask_all(self, members: Iterable[str], args: dict[str, Any], limit_s: float) -> dict[str, Any]:
        """Returns the result of `ask` for each member."""
        found: dict[str, Any] = {}

        async def ask(member: str) -> None:
            found[member] = await self.ask(member, args, limit_s)

        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(ask, member)
        return found
