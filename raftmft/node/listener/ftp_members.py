"""Collects the members' FTP settings, for `raftmft ftp show`, `raftmft doctor` and connection sheets."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.core.members.registry import MemberRow
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.node.host.settings import Settings
from raftmft.node.members.view import ClusterView

OPERATION = "ftp.describe"
ASK_LIMIT_S = 2.0


@immutable
class MemberFtp:
    """A member's FTP settings. A port is 0 if it is off. `unavailable` says why it begins no sessions, or is ""."""

    port: int = 0
    implicit_port: int = 0
    passive_ports: str = ""
    advertise: str = ""
    unavailable: str = ""

    @property
    def is_on(self) -> bool:
        """Whether the member has an FTP port."""
        return bool(self.port or self.implicit_port)


class FtpMembers:
    """Asks the members. `unavailable` returns why this node begins no FTP sessions, or ""."""

    def __init__(
        self, me: str, settings: Settings, links: PeerLinks, view: ClusterView, unavailable: Callable[[], str]
    ) -> None:
        self._me = me
        self._settings = settings
        self._links = links
        self._view = view
        self._unavailable = unavailable
        links.handle(OPERATION, self._answer)

    def own(self) -> MemberFtp:
        """Returns this node's settings."""
        settings = self._settings
        if not settings.has_ftp:
            return MemberFtp()
        return MemberFtp(
            settings.ftp_port,
            settings.ftp_implicit_port,
            settings.ftp_passive_ports,
            settings.ftp_advertise,
            self._unavailable(),
        )

    async def collect(self) -> list[tuple[MemberRow, MemberFtp | None]]:
        """Returns the members by name, each with its settings, or with None if it does not answer in ASK_LIMIT_S."""
        members = sorted(self._view.members(), key=lambda member: member.name)
        answers = {self._me: self.own()}

        async def ask(member: str) -> None:
            with suppress(RaftmftError, KeyError, TypeError, ValueError):
                answer = await self._links.request(member, OPERATION, timeout_s=ASK_LIMIT_S)
                answers[member] = MemberFtp(
                    int(answer["port"]),
                    int(answer["implicit_port"]),
                    str(answer["passive_ports"]),
                    str(answer["advertise"]),
                    str(answer["unavailable"]),
                )

        async with trio.open_nursery() as nursery:
            for member in members:
                if member.id != self._me and self._view.is_here(member.id):
                    nursery.start_soon(ask, member.id)
        return [(member, answers.get(member.id)) for member in members]

    async def _answer(self, _: str, __: dict[str, Any]) -> dict[str, Any]:
        return asdict(self.own())
