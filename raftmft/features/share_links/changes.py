"""Serves the requests with which users change their own share links."""

from __future__ import annotations

from raftmft.core.links import commands as c
from raftmft.core.links import notices
from raftmft.core.links.registry import MAX_EMAILS
from raftmft.core.outcome import Code
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links.owners import ShareLinkOwners
from raftmft.features.share_links.proofs import email_of
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.text.mail_addresses import MAX_ADDRESS_CHARS
from raftmft.wire.worker import link_changes as m
from raftmft.wire.worker.routing import handles


class ShareLinkChangeRequests:
    """Proposes the commands of core/links/changes.py."""

    def __init__(self, epoch: Epoch, mailer: Mailer, owners: ShareLinkOwners) -> None:
        self._epoch = epoch
        self._mailer = mailer
        self._owners = owners

    @handles
    async def _extend(self, worker: Worker, request: m.ExtendLink) -> None:
        session = own_session(worker, request.session)
        await self._epoch.barrier(timed=True)
        await self._epoch.value(c.ShareLinkExtend(session, request.link, self._owners.expiry_ms(request.expires)))

    @handles
    async def _mail(self, worker: Worker, request: m.MailLink) -> None:
        await self._epoch.value(
            c.ShareLinkMail(
                own_session(worker, request.session),
                request.link,
                await self._addressees(request.recipients),
                email_of(request.replaces)[:MAX_ADDRESS_CHARS],
                request.is_resend,
            )
        )

    @handles
    async def _limit(self, worker: Worker, request: m.LimitLink) -> None:
        session = own_session(worker, request.session)
        await self._epoch.value(c.ShareLinkLimit(session, request.link, request.max_per_recipient))

    async def _addressees(self, addresses: list[str]) -> tuple[c.Addressee, ...]:
        await self._epoch.barrier()
        if problem := self._mailer.obstacle(notices.TEMPLATE):
            raise Rejected(Code.CONFLICT, problem)
        emails = list(dict.fromkeys(map(email_of, addresses)))[: MAX_EMAILS + 1]  # enough to be refused
        return tuple([await self._owners.addressee(email[: MAX_ADDRESS_CHARS + 1]) for email in emails])
