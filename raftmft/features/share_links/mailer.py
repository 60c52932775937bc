"""Sends the one-time codes of share links through the mail server of a rule (the option links.mail_rule).

A request only queues its mail, so the time of its reply does not show whether the address is listed. A mail is tried
once. If that fails, the audit log has the reason, and the visitor can ask again.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from email.mime.text import MIMEText
from typing import Any, NamedTuple

import trio

from raftmft.core.links.commands import ShareLinkCodeIssue
from raftmft.core.links.unlocking import CODE_LIFETIME_MS
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import LINK_MAIL_KEY
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.features.rules import specs
from raftmft.features.rules.actions import mail
from raftmft.features.rules.actions.base import Job
from raftmft.features.rules.model import Action
from raftmft.features.share_links.proofs import code_hash, new_code
from raftmft.logs.lines import fields
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.tasks import note_run
from raftmft.wire.worker.https_logins import UNAVAILABLE

log = logging.getLogger(__name__)

MAX_QUEUED = 100
MAX_SENDING = 4
MAX_SEND_S = 30.0
NO_SERVER = f"one-time codes cannot be sent; an administrator must set the option {LINK_MAIL_KEY}"
SUBJECT = "Your one-time code"
TEXT = """Your one-time code is:

    {code}

Enter it on the page of the link that you have opened. It works once, within {minutes} minutes.
If you did not ask for a code, you can ignore this message.
"""


class CodeRequest(NamedTuple):
    """A visitor at `address` has asked for a code to be sent to `email`."""

    link: int
    token: str
    address: str
    email: str


def mail_action(machine: Machine) -> dict[str, Any] | None:
    """Returns the stored action whose server sends the codes, or None if there is none."""
    rule = machine.rules.all.get(machine.options.get(LINK_MAIL_KEY))
    actions = rule.spec["actions"] if rule else ()
    return next((action for action in actions if Action.parse(action["line"]).name == "mail"), None)


class CodeMailer:
    """Sends codes while `run` is running. `refused` audits a refusal, given the link, the address and the reason."""

    def __init__(self, machine: Machine, epoch: Epoch, member: str, vault: Vault, settings: Settings,
                 refused: Callable[[int, str, str], None]) -> None:
        self._machine, self._epoch, self._member = machine, epoch, member
        self._vault, self._settings, self._refused = vault, settings, refused
        self._queue, self._queued = trio.open_memory_channel[CodeRequest](MAX_QUEUED)
        self._waiting: set[tuple[int, str]] = set()

    def check_ready(self) -> None:
        """Raises Rejected if no code can be sent to anybody."""
        if mail_action(self._machine) is None:
            raise Rejected(UNAVAILABLE, NO_SERVER)

    def add(self, request: CodeRequest) -> bool:
        """Queues a mail. Returns False if the queue is full, or already has one for this link and address."""
        key = request.link, request.email
        if key in self._waiting or len(self._waiting) >= MAX_QUEUED:
            return False
        self._waiting.add(key)
        self._queue.send_nowait(request)
        return True

    async def run(self) -> None:
        """Sends the queued mails, until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(MAX_SENDING):
                nursery.start_soon(self._send_queued)

    async def _send_queued(self) -> None:
        async for request in self._queued:
            try:
                with trio.fail_after(MAX_SEND_S):
                    await self._send(request)
            except (Failed, RaftmftError, trio.TooSlowError) as error:
                reason = str(error) or f"the mail server did not finish within {MAX_SEND_S:.0f} s"
                reason = reason.replace("and run raftmft event retry", "and ask for a new code")
                self._refused(request.link, request.address, f"no code was sent to {request.email}: {reason}")
                if not (isinstance(error, Rejected) and error.code == Code.LIMIT):
                    log.warning("could not send the one-time code of link %d: %s", request.link, reason,
                                extra=fields(reason=reason))
            finally:
                self._waiting.discard((request.link, request.email))
            note_run()

    async def _send(self, request: CodeRequest) -> None:
        if (action := mail_action(self._machine)) is None:
            raise Rejected(UNAVAILABLE, NO_SERVER)
        options, code = {**specs.opened(action, self._vault)[2], "to": request.email}, new_code()
        # A paused cluster refuses this, as it refuses every use of a link.
        await self._epoch.value(ShareLinkCodeIssue(
            request.link, self._member, request.address, request.email, code_hash(request.token, request.email, code)))
        job = Job(secrets.token_hex(16), {}, self._machine, self._settings, _no_content, _no_write)
        text = MIMEText(TEXT.format(code=code, minutes=CODE_LIFETIME_MS // 60_000), "plain", "us-ascii")
        await mail.deliver(options, job, SUBJECT, text)


async def _no_content() -> AsyncGenerator[bytes, None]:
    yield b""


async def _no_write(_path: str, _content: AsyncIterator[bytes]) -> None:
    raise Failed("the mail of a link writes no file", final=True)
