"""Serves the requests with which users manage their own share links."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime, timedelta

import trio

from raftmft.core.links.commands import ShareLinkCreate, ShareLinkRevoke
from raftmft.core.links.records import DAY_MS, ShareLink
from raftmft.core.links.registry import MAX_EMAILS
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.features.share_links.mailer import NO_SERVER, mail_action
from raftmft.features.share_links.proofs import email_of, new_token, token_hash
from raftmft.features.share_links.warnings import warnings_of
from raftmft.node.auth.logins import hash_password, password_problem
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.text.amounts import moment_of
from raftmft.wire.worker import share_links as m
from raftmft.wire.worker.routing import handles

DEFAULT_DAYS = 7
MAX_HASHING_OF_USER = 8
"""Limits the passwords of one user that wait to be hashed."""


class LinkOwners:
    """Creates, lists and revokes links. `threads` limits the threads that hash passwords."""

    def __init__(self, machine: Machine, epoch: Epoch, settings: Settings, threads: trio.CapacityLimiter) -> None:
        self._machine, self._epoch, self._threads = machine, epoch, threads
        self._records, self._settings = machine.share_links.records, settings
        self._hashing: Counter[str] = Counter()

    @handles
    async def _create(self, worker: Worker, request: m.CreateLink) -> m.CreatedLink:
        machine, user = self._machine, worker.sessions[own_session(worker, request.session)]
        # The expiry is compared with the leader's time, which may differ from this host's.
        await self._epoch.barrier(timed=True)
        is_allowed = request.kind in self._records.kinds_of(user)  # otherwise the command is refused for that reason
        if is_allowed and request.emails and mail_action(machine) is None:
            raise Rejected(Code.CONFLICT, NO_SERVER)
        expires_ms, token = self._expiry_ms(request.expires), new_token()
        password_hash = await self._hashed(user, request.password) if is_allowed and request.password else ""
        emails = tuple(dict.fromkeys(map(email_of, request.emails)))[:MAX_EMAILS + 1]
        value = await self._epoch.value(ShareLinkCreate(
            request.session, request.kind, request.path, token_hash(token), expires_ms, password_hash, emails,
            request.max_downloads))
        if (link := self._records.get(value["id"])) is None:
            raise Rejected(Code.CONFLICT, "the link has already expired or was revoked; create another")
        return m.CreatedLink(self._shown(link, request.origin), machine.options.get(PUBLIC_URL_KEY), token)

    @handles
    async def _list(self, worker: Worker, request: m.ListLinks) -> m.OwnLinks:
        user, records = worker.sessions[own_session(worker, request.session)], self._records
        await self._epoch.barrier()
        links = [self._shown(link, request.origin) for link in list(records.active(now_ms(), user))]
        return m.OwnLinks(links, records.kinds_of(user), records.max_age_ms // DAY_MS,
                          mail_action(self._machine) is not None)

    @handles
    async def _revoke(self, worker: Worker, request: m.RevokeLink) -> None:
        await self._epoch.value(ShareLinkRevoke(request.link, own_session(worker, request.session)))

    def _expiry_ms(self, text: str) -> int:
        start_ms = self._machine.now_ms
        if not text:
            return start_ms + min(DEFAULT_DAYS * DAY_MS, self._records.max_age_ms)
        try:
            moment = moment_of(text, datetime.fromtimestamp(start_ms / 1000, UTC), day=timedelta(days=1, seconds=-1))
        except ValueError as error:
            raise Rejected(Code.INVALID, f"expires: {error}") from None
        return round(moment.timestamp() * 1000)

    async def _hashed(self, user: str, password: str) -> str:
        if problem := password_problem(self._machine.options, "", password):
            raise Rejected(Code.INVALID, problem)
        if self._hashing[user] >= MAX_HASHING_OF_USER:
            raise Rejected(Code.LIMIT, "too many links are being created at once; try again")
        self._hashing[user] += 1
        try:
            return await trio.to_thread.run_sync(hash_password, password, limiter=self._threads)
        finally:
            self._hashing -= Counter([user])

    def _shown(self, link: ShareLink, origin: str) -> m.OwnLink:
        return m.OwnLink(link.id, link.kind, link.path, bool(link.version), link.created_ms, link.expires_ms,
                         bool(link.password_hash), link.emails, link.max_downloads, link.downloads, link.uploads,
                         link.used_ms, self._records.status(link, now_ms()),
                         warnings_of(self._machine, self._settings, link, origin))
