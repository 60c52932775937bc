"""Issues the one-time codes of share links.

A request is answered before its code is committed, so the time of the reply does not show whether the address is
listed. The commit queues the message.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import NamedTuple

import trio

from raftmft.core.links.commands import ShareLinkCodeSend
from raftmft.core.links.unlocking import TEMPLATE
from raftmft.core.mail.outbox import SEALED_AS
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links.proofs import code_hash, new_code
from raftmft.logs.lines import fields
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.tasks import note_run
from raftmft.wire.worker.https_logins import UNAVAILABLE

log = logging.getLogger(__name__)

MAX_WAITING = 100
MAX_ISSUING = 4


class CodeRequest(NamedTuple):
    """A visitor at `address` has asked for a code to be sent to `email`."""

    link: int
    token: str
    address: str
    email: str


def code_obstacle(mailer: Mailer) -> str:
    """Returns why no code can be sent to anybody, or ""."""
    obstacle = mailer.obstacle(TEMPLATE, has_button=False)
    return obstacle and f"one-time codes cannot be sent: {obstacle}"


class CodeIssuer:
    """Issues codes while `run` is running. `refused` audits a refusal, given the link, the address and the reason."""

    def __init__(
        self, epoch: Epoch, member: str, vault: Vault, mailer: Mailer, refused: Callable[[int, str, str], None]
    ) -> None:
        self._epoch = epoch
        self._member = member
        self._vault = vault
        self._mailer = mailer
        self._refused = refused
        self._add, self._requests = trio.open_memory_channel[CodeRequest](MAX_WAITING)
        self._waiting: set[tuple[int, str]] = set()

    def check_ready(self) -> None:
        """Raises Rejected if no code can be sent to anybody."""
        if obstacle := code_obstacle(self._mailer):
            raise Rejected(UNAVAILABLE, obstacle)

    def add(self, request: CodeRequest) -> bool:
        """Accepts a request. Returns False if too many are waiting, or one for this link and address."""
        key = request.link, request.email
        if key in self._waiting or len(self._waiting) >= MAX_WAITING:
            return False
        self._waiting.add(key)
        self._add.send_nowait(request)
        return True

    async def run(self) -> None:
        """Issues the requested codes, until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(MAX_ISSUING):
                nursery.start_soon(self._issue_each)

    async def _issue_each(self) -> None:
        async for request in self._requests:
            try:
                await self._issue(request)
            except RaftmftError as error:
                self._refused(request.link, request.address, f"no code was sent to {request.email}: {error}")
                if not (isinstance(error, Rejected) and error.code == Code.LIMIT):
                    log.warning(
                        "could not send the one-time code of link %d: %s",
                        request.link,
                        error,
                        extra=fields(reason=str(error)),
                    )
            finally:
                self._waiting.discard((request.link, request.email))
            note_run()

    async def _issue(self, request: CodeRequest) -> None:
        """A paused cluster refuses the command, as it refuses every use of a link."""
        code = new_code()
        hashed = code_hash(request.token, request.email, code)
        sealed = await self._vault.seal(SEALED_AS, code.encode())
        await self._epoch.value(
            ShareLinkCodeSend(request.link, self._member, request.address, request.email, hashed, sealed)
        )
