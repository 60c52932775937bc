"""Member operations that need more than a command: transferring leadership, and tracking a leaving member's chunks.

Each member answers for itself over the control links. The node that received the administrator's request combines the
answers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any

import trio

from raftmft.cluster.hello import PeerUnreachable
from raftmft.cluster.links import PeerLinks, RequestFailed, RequestLost
from raftmft.cluster.repairer import Repairer
from raftmft.errors import NoQuorum, RaftmftError
from raftmft.immutable import immutable
from raftmft.node.members.roster import Roster
from raftmft.raft.driver import RaftDriver

HAND_OVER = "raft.hand_over"
STANDING = "repair.standing"
HAND_OVER_LIMIT_S = 4.0
ATTEMPT_LIMIT_S = 1.0
LOOK_EVERY_S = 0.05
ANSWER_LIMIT_S = 2.0
COPYING = "copying"
STUCK = "stuck"
FULL = "full"
SILENT = "silent"
DEAD = "dead"


@immutable
class Lacking:
    """A member that does not store its full share yet.

    `state` is "copying", "full" if it has no space for the chunks that it lacks, "stuck" if no responding member has
    them, or "silent" or "dead" if it does not answer. `chunks` and `bytes` are that amount, or None if it is unknown.
    """

    name: str
    state: str
    chunks: int | None = None
    bytes: int | None = None


class Handover:
    """Performs these operations, and answers the related requests from other members.

    `states` returns each member's liveness by id: alive, suspect or dead. `is_restoring` returns whether this member
    still copies its share of a backup's content, which the repairer does not count. `nominate` makes this leader give
    a member a vote. `keep` informs a leader that it was chosen. The constructor registers the request handlers.
    """

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        driver: RaftDriver,
        roster: Roster,
        repairer: Repairer,
        states: Callable[[], Mapping[str, str]],
        is_restoring: Callable[[], bool] = lambda: False,
        nominate: Callable[[str], None] = lambda _: None,
        keep: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._me = me
        self._links = links
        self._driver = driver
        self._roster = roster
        self._repairer = repairer
        self.states = states
        self._is_restoring = is_restoring
        self._nominate = nominate
        self._keep = keep
        links.handle(HAND_OVER, self._asked_to_hand_over)
        links.handle(STANDING, self._asked_for_standing)

    async def lead(self, member: str | None, *, other_than: str = "") -> None:
        """Transfers leadership to `member` or, if that is None, to any member except `other_than`.

        Returns immediately if such a member already leads. Raises RaftmftError after HAND_OVER_LIMIT_S, without any
        permanent change.
        """
        with trio.move_on_after(HAND_OVER_LIMIT_S):
            while True:
                leader = self._driver.status().leader
                if leader is not None and (leader == member or (member is None and leader != other_than)):
                    return
                if leader == self._me:
                    with trio.move_on_after(ATTEMPT_LIMIT_S):
                        await self._hand_over(member)
                elif leader is not None:
                    try:
                        await self._links.request(leader, HAND_OVER, {"to": member}, timeout_s=ANSWER_LIMIT_S)
                    except PeerUnreachable, RequestFailed, RequestLost:
                        pass  # the next iteration asks the member that leads then
                await trio.sleep(LOOK_EVERY_S)
        if self._driver.status().leader is None:
            raise NoQuorum("no quorum: there is no leader, so leadership cannot be transferred")
        raise RaftmftError(
            "the leadership transfer timed out: check with raftmft status that the other member is "
            "alive and has caught up"
        )

    async def appoint(self, member: str) -> None:
        """Like `lead`, for an administrator's choice, which prevails over the member's distance."""
        await self.lead(member)
        if self._keep:
            await self._keep(member)

    async def lacking(self, placement: int, index: int) -> list[Lacking]:
        """Returns the storing members, sorted by name, that do not durably store their share yet.

        The share covers all content published through the Raft index `index`, under the placement epoch `placement` or
        a later one.
        """
        lacking: list[Lacking] = []

        async def ask(member: str, name: str) -> None:
            try:
                standing = await self._standing_of(member)
                if standing["restoring"]:
                    lacking.append(Lacking(name, COPYING))
                elif standing["placement"] < placement or standing["through"] < index or standing["missing"]:
                    state = FULL if standing["full"] else STUCK if standing["nowhere"] else COPYING
                    lacking.append(Lacking(name, state, standing["chunks"], standing["bytes"]))
            except PeerUnreachable, RequestFailed, RequestLost, KeyError, TypeError:
                lacking.append(Lacking(name, DEAD if self.states().get(member) == "dead" else SILENT))

        async with trio.open_nursery() as nursery:
            for row in self._roster.rows():
                if row.stores:
                    nursery.start_soon(ask, row.id, row.name)
        return sorted(lacking, key=lambda one: one.name)

    async def markers(self, placement: int) -> dict[str, int]:
        """Returns, for each storing member that answers, the Raft index through which it durably stores its share under
        this placement epoch.
        """
        markers: dict[str, int] = {}

        async def ask(member: str) -> None:
            with suppress(PeerUnreachable, RequestFailed, RequestLost, KeyError, TypeError):
                standing = await self._standing_of(member)
                if standing["placement"] == placement and type(standing["through"]) is int:
                    markers[member] = standing["through"]

        async with trio.open_nursery() as nursery:
            for row in self._roster.rows():
                if row.stores:
                    nursery.start_soon(ask, row.id)
        return markers

    async def silent(self, *, other_than: str) -> set[str]:
        """Returns the ids of the members that count as alive, but do not answer a request now."""
        silent = {member for member, state in self.states().items() if state == "alive"} - {self._me, other_than}

        async def ask(member: str) -> None:
            with suppress(PeerUnreachable, RequestFailed, RequestLost):
                await self._standing_of(member)
                silent.remove(member)

        async with trio.open_nursery() as nursery:
            for member in list(silent):
                nursery.start_soon(ask, member)
        return silent

    async def _standing_of(self, member: str) -> Any:
        """Returns a member's `_standing`. Another member's answer is unchecked."""
        if member == self._me:
            return self._standing()
        return await self._links.request(member, STANDING, timeout_s=ANSWER_LIMIT_S)

    async def _hand_over(self, to: str | None) -> None:
        if to is not None:
            self._nominate(to)
        await self._driver.hand_over(to)

    async def _asked_to_hand_over(self, _: str, args: Mapping[str, object]) -> dict[str, object]:
        to = args.get("to")
        if to is not None and not isinstance(to, str):
            raise ValueError("`to` must be a member's id")
        with trio.move_on_after(ANSWER_LIMIT_S / 2):
            await self._hand_over(to)
        return {}

    async def _asked_for_standing(self, _: str, __: object) -> dict[str, int | bool]:
        return self._standing()

    def _standing(self) -> dict[str, int | bool]:
        repairer = self._repairer
        repairer.kick()
        is_stuck = 0 < repairer.lacking <= repairer.given_up
        return {
            "placement": repairer.repaired_placement,
            "through": repairer.repaired_through,
            "missing": repairer.missing,
            "nowhere": is_stuck,
            "full": repairer.lacks_space,
            "chunks": repairer.lacking,
            "restoring": self._is_restoring(),
            "bytes": repairer.lacking_bytes,
        }
