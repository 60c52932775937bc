"""Finds the members that can use a mounted directory, which may be allowed or mounted on only some of them.

Events and runs are assigned without regard to mounts. A member that cannot use the directory passes its work to one
that has just confirmed that it can, which does not count as a failure. If there is none, the work fails on a
member that allows the directory, whose error is the one that matters. A member that does not allow the directory is
not meant to use it, so only one that does is reported (node/runtime/failover.py).
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict
from typing import Any

import trio

from raftmft.core.connections import rule_references
from raftmft.core.connections.commands import PushHandOver
from raftmft.core.rules.events import Event
from raftmft.errors import RaftmftError
from raftmft.features.base import Node
from raftmft.features.connections import mounts, reachability, urls
from raftmft.features.connections.probe import Findings, probe_directory
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.asking import MemberRequest, contained
from raftmft.node.runtime.jobs import available_members
from raftmft.outbound.remote.base import ConnectionStep
from raftmft.outbound.remote.endpoint import DIRECTORY, Endpoint

CHECK_LIMIT_S = mounts.MAX_CHECK_S + 5
TEST_LIMIT_S = 70.0
USABLE = "usable"
ALLOWED = "allowed"
NOT_ALLOWED = "not allowed"


class MountFinder:
    """Asks the other members about directories, and answers them."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._machine = node.state.machine
        self._check = MemberRequest(node.me, node.links, "mount.check", contained(self._answer_check))
        self._test = MemberRequest(node.me, node.links, "mount.test", contained(self._answer_test))

    async def substitute(self, name: str, writes: bool) -> str:
        """Returns the member that should use a connection instead of this one, or ""."""
        connection = self._machine.connections.get(name)
        if connection is None or urls.kind_of(connection.url) != DIRECTORY:
            return ""
        node = self._node
        args = {"url": connection.url, "writes": writes}
        own, error = await self._own_state(args)
        if own == USABLE:
            return ""
        found: dict[str, str] = {}

        async def ask(member: str) -> None:
            found.setdefault(str(await self._check.ask(member, args, CHECK_LIMIT_S)), member)
            if USABLE in found:
                nursery.cancel_scope.cancel()  # another member's mount may hang

        others: set[str] = set()
        with suppress(RaftmftError):
            others = set(available_members(node.view, node.driver, omits_draining=True)) - {node.me}
        async with trio.open_nursery() as nursery:
            for member in others:
                nursery.start_soon(ask, member)
        if own == ALLOWED and USABLE in found:
            await node.failover.failed(reachability.service_of(name, writes=writes), error)
        return found.get(USABLE) or (found.get(ALLOWED, "") if own == NOT_ALLOWED else "")

    async def hand_over(self, event: Event) -> bool:
        """Returns whether the event must not be attempted now, because its next action needs another member's mount.

        Raises RaftmftError.
        """
        actions = self._machine.rules.spec_of(event.version)["actions"][event.step :]
        if not actions or not (name := rule_references.connection_of(actions[0])):
            return False
        if member := await self.substitute(name, writes=True):
            await self._node.epoch.execute(PushHandOver(event.id, event.turn, self._node.me, member))
            return True
        return self._machine.events.get(event.id) != event  # it may have changed during the check

    async def test(self, endpoint: Endpoint) -> dict[str, Findings]:
        """Returns the findings of each member that stores files, by its name."""
        names = {row.id: row.name for row in self._node.view.members() if row.stores}
        answers = await self._test.ask_all(names, {"url": endpoint.directory}, TEST_LIMIT_S)
        return {name: _findings(answers[member]) for member, name in names.items()}

    async def _answer_check(self, _: str, args: dict[str, Any]) -> str:
        return (await self._own_state(args))[0]

    async def _own_state(self, args: dict[str, Any]) -> tuple[str, str]:
        """Returns whether this member can use the directory, and the error if it cannot."""
        endpoint = _directory(args)
        settings = self._node.settings
        try:
            await mounts.mounted(endpoint, settings, writes=bool(args.get("writes")))
        except Failed as error:
            return ALLOWED if mounts.root_of(endpoint.directory, settings) else NOT_ALLOWED, str(error)
        return USABLE, ""

    async def _answer_test(self, _: str, args: dict[str, Any]) -> dict[str, Any]:
        return asdict(await probe_directory(_directory(args), self._node.settings))


def _directory(args: dict[str, Any]) -> Endpoint:
    return urls.directory_of(str(args["url"]))


def _findings(answer: Any) -> Findings:
    with suppress(TypeError):
        return Findings(**answer)
    return Findings(failed=ConnectionStep.MOUNT.value, error=f"it was not tested: {answer}", is_applicable=False)
