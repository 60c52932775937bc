"""Serves the requests with which users manage their own share links."""

from __future__ import annotations

from collections import Counter
from dataclasses import astuple, replace
from datetime import UTC, datetime, timedelta
from functools import partial

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.identity.access.fields import EMAIL, USER
from raftmft.core.links import notices
from raftmft.core.links.commands import (
    Addressee,
    ShareLinkCreate,
    ShareLinkRevoke,
    ShareLinkSend,
    ShareLinkSendLimited,
    ShareLinkWithdraw,
)
from raftmft.core.links.history import ShareLinkHistoryEntry
from raftmft.core.links.records import DAY_MS, ShareLink
from raftmft.core.links.registry import MAX_EMAILS
from raftmft.core.links.selection import MAX_SELECTED
from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.outbox import SEALED_AS
from raftmft.core.options import PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links.codes import code_obstacle
from raftmft.features.share_links.history import search
from raftmft.features.share_links.proofs import email_of, new_token, token_hash
from raftmft.features.share_links.warnings import warnings_of
from raftmft.node.auth.logins import hash_password
from raftmft.node.auth.new_passwords import chosen_password_problem, password_problem, password_requirements
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.text.amounts import moment_of
from raftmft.text.mail_addresses import MAX_ADDRESS_CHARS
from raftmft.wire.worker import share_links as m
from raftmft.wire.worker.routing import handles

DEFAULT_DAYS = 7
MAX_HASHING_OF_USER = 8
"""Limits the passwords of one user that wait to be hashed."""


class ShareLinkOwners:
    """Creates, sends, lists and revokes links. `threads` limits the threads that hash passwords."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        settings: Settings,
        vault: Vault,
        mailer: Mailer,
        threads: trio.CapacityLimiter,
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._threads = threads
        self._vault = vault
        self._mailer = mailer
        self._records = machine.share_links.records
        self._settings = settings
        self._hashing: Counter[str] = Counter()

    @handles
    async def _create(self, worker: Worker, request: m.CreateLink) -> m.CreatedLink:
        return await self.commit(*await self.command_of(worker, request), request.origin)

    async def command_of(
        self, worker: Worker, request: m.CreateLink, *, is_private: bool = False
    ) -> tuple[ShareLinkCreate, str]:
        """Makes the node's checks of a new link, and returns its command and its token. Raises Rejected."""
        user = worker.sessions[own_session(worker, request.session)]
        # The expiry is compared with the leader's time, which may differ from this host's.
        await self._epoch.barrier(timed=True)
        is_allowed = request.kind in self._records.kinds_of(user)  # otherwise the command is refused for that reason
        recipients = list(dict.fromkeys(map(email_of, request.recipients)))
        if len(recipients) > MAX_EMAILS:
            raise Rejected(Code.INVALID, f"a link can have at most {MAX_EMAILS} recipients")
        emails = tuple(dict.fromkeys([*map(email_of, request.emails), *(recipients if request.needs_code else ())]))
        details = replace(request.details, message=_tidied(request.details.message))
        has_details = bool(is_private or recipients or request.names or any(astuple(details)))
        if is_allowed:
            self._check_mail(user, has_codes=bool(emails), has_recipients=bool(recipients), notifies=details.notifies)
        expires_ms = self.expiry_ms(request.expires)
        token = new_token()
        password_hash = await self._hashed(user, request) if is_allowed and request.password else ""
        terms = (
            request.session,
            request.kind,
            request.path,
            token_hash(token),
            expires_ms,
            password_hash,
            emails[: MAX_EMAILS + 1],
            request.max_downloads,
        )
        most = details.max_per_recipient
        send = partial(ShareLinkSendLimited, max_per_recipient=most) if most else ShareLinkSend
        command = (
            ShareLinkCreate(*terms)
            if not has_details
            else send(
                *terms,
                tuple([await self.addressee(email) for email in recipients]),
                tuple(request.names),
                details.message,
                details.shows_sender,
                details.notifies,
                details.asks_name,
                details.max_bytes,
            )
        )
        return command, token

    async def commit(self, command: ShareLinkCreate, token: str, origin: str) -> m.CreatedLink:
        """Creates a link from the result of `command_of`."""
        value = await self._epoch.value(command)
        if (link := self._records.get(value["id"])) is None:
            raise Rejected(Code.CONFLICT, "the link has already expired or was revoked; create another")
        return m.CreatedLink(self._shown(link, origin), self._machine.options.get(PUBLIC_URL_KEY), token)

    @handles
    async def _list(self, worker: Worker, request: m.ListLinks) -> m.OwnLinks:
        user = worker.sessions[own_session(worker, request.session)]
        records = self._records
        await self._epoch.barrier()
        links = [
            self._shown(link, request.origin, is_brief=True)
            async for link in Walk().over(records.active(now_ms(), user), QUERY_COST)
        ]
        can_mail = not self._mailer.obstacle(notices.TEMPLATE)
        return m.OwnLinks(
            links,
            records.kinds_of(user),
            records.max_age_ms // DAY_MS,
            not code_obstacle(self._mailer),
            can_mail,
            can_mail and self._has_address(user),
            records.protections_of(user),
            password_requirements(self._machine.options, ""),
        )

    @handles
    async def _show(self, worker: Worker, request: m.ShowLink) -> m.UsedLink:
        user = worker.sessions[own_session(worker, request.session)]
        await self._epoch.barrier()
        record = self._machine.share_links.history.get(request.link, now_ms())
        if record is None or record.link.user != user or not record.has_owner:
            raise Rejected(Code.NOT_FOUND, f"there is no link {request.link}")
        files, uses, has_more = self._machine.share_links.uses.activity(record.link, request.page)
        return m.UsedLink(self._shown(record.link, request.origin), [m.LinkUse(*use) for use in uses], *files, has_more)

    @handles
    async def _history(self, worker: Worker, request: m.ListEndedLinks) -> m.EndedLinks:
        def is_wanted(record: ShareLinkHistoryEntry) -> bool:
            return (
                bool(record.reason or request.text.strip())
                and record.has_owner
                and (not request.is_stored or self._machine.share_links.history.has_content(record.link.id))
            )

        user = worker.sessions[own_session(worker, request.session)]
        await self._epoch.barrier()
        found, following = await search(self._machine, is_wanted, user, request.text, request.before)
        return m.EndedLinks([self._shown(record.link, "", is_brief=True) for record in found], following)

    @handles
    async def _withdraw(self, worker: Worker, request: m.WithdrawLink) -> None:
        await self._epoch.value(
            ShareLinkWithdraw(
                request.link, email_of(request.email)[:MAX_ADDRESS_CHARS], own_session(worker, request.session)
            )
        )

    @handles
    async def _revoke(self, worker: Worker, request: m.RevokeLink) -> None:
        await self._epoch.value(ShareLinkRevoke(request.link, own_session(worker, request.session)))

    def _check_mail(self, user: str, *, has_codes: bool, has_recipients: bool, notifies: bool) -> None:
        """Refuses a link whose messages could not be sent."""
        if problem := (
            (has_codes and code_obstacle(self._mailer))
            or ((has_recipients or notifies) and self._mailer.obstacle(notices.TEMPLATE))
        ):
            raise Rejected(Code.CONFLICT, problem)
        if notifies and not self._has_address(user):
            raise Rejected(
                Code.CONFLICT,
                "you cannot be notified, because your account has no email address; ask an administrator to add it",
            )

    def _has_address(self, user: str) -> bool:
        return bool(self._machine.catalog.terms(USER, user).get(EMAIL))

    async def addressee(self, email: str) -> Addressee:
        """Returns a recipient with a new token."""
        token = new_token()
        return Addressee(email, token_hash(token), await self._vault.seal(SEALED_AS, token.encode()))

    def expiry_ms(self, text: str) -> int:
        """Parses a time or a duration, or returns the default for "". Call it after a timed barrier."""
        start_ms = self._machine.now_ms
        if not text:
            return start_ms + min(DEFAULT_DAYS * DAY_MS, self._records.max_age_ms)
        try:
            moment = moment_of(text, datetime.fromtimestamp(start_ms / 1000, UTC), day=timedelta(days=1, seconds=-1))
        except ValueError as error:
            raise Rejected(Code.INVALID, f"expires: {error}") from None
        return round(moment.timestamp() * 1000)

    async def _hashed(self, user: str, request: m.CreateLink) -> str:
        # A program that logs in with each request may generate short codes, which only the general policy restricts.
        is_person = self._machine.user_sign_ins.of_session(request.session) is not None
        problem_of = chosen_password_problem if is_person else password_problem
        if problem := problem_of(self._machine.options, "", request.password):
            raise Rejected(Code.INVALID, problem)
        if self._hashing[user] >= MAX_HASHING_OF_USER:
            raise Rejected(Code.LIMIT, "too many links are being created at once; try again")
        self._hashing[user] += 1
        try:
            return await trio.to_thread.run_sync(hash_password, request.password, limiter=self._threads)
        finally:
            self._hashing -= Counter([user])

    def _shown(self, link: ShareLink, origin: str, *, is_brief: bool = False) -> m.OwnLink:
        details = link.details
        records = self._records
        selected, names = self._machine.share_links.history.names(link, 1 if is_brief else MAX_SELECTED)
        record = self._machine.share_links.history.get(link.id, now_ms()) or ShareLinkHistoryEntry(link, "")
        return m.OwnLink(
            link.id,
            link.kind,
            link.path,
            bool(link.version),
            record.ended_ms,
            record.reason,
            link.created_ms,
            link.expires_ms,
            bool(link.password_hash),
            link.emails,
            link.max_downloads,
            link.downloads,
            link.uploads,
            link.used_ms,
            record.problem or records.status(link, now_ms()),
            [] if record.reason else warnings_of(self._machine, self._settings, self._mailer, link, origin),
            m.LinkDetails(
                "" if is_brief else details.message,
                details.shows_sender,
                details.notifies,
                details.asks_name,
                details.max_bytes,
                details.max_per_recipient,
            ),
            details.used_bytes,
            selected,
            names,
            [
                m.LinkRecipient(*one, self._machine.share_links.mail_problems.of(link.id, one.email))
                for one in records.recipients(link.id)
            ],
            records.is_private(link),
            *(self._machine.sendings.expiry.content_of(link.id) if records.is_private(link) else ("", 0)),
        )


def _tidied(message: str) -> str:
    """Returns a message with plain line ends, and without tabs and surrounding space."""
    return "\n".join(message.expandtabs(4).strip().splitlines())
