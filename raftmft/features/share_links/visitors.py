"""Serves the requests of the visitors of share links.

An unknown, expired or revoked token costs a read barrier and one lookup, and all get the same refusal. Whoever has a
valid token can cause commits, but only at the rate of the link's attempts, and a few each second to audit
refusals.
"""

from __future__ import annotations

import math
from collections import Counter
from contextlib import suppress
from typing import NamedTuple

import trio

from raftmft.core.identity.access.fields import REQUEST, SHARE
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.links import commands as c
from raftmft.core.links.recipient_limits import OWN_USED_UP, RECIPIENTS_ONLY
from raftmft.core.links.records import NO_DOWNLOADS_LEFT, UNAVAILABLE, USED_UP, ShareLink
from raftmft.core.links.repeats import Unfinished
from raftmft.core.links.unlocking import TOO_MANY_GUESSES, has_attempt
from raftmft.core.links.visitors import keys_of, method_of
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links.codes import CodeIssuer, CodeRequest
from raftmft.features.share_links.proofs import Proofs, code_hash, email_of, identity_of, token_hash
from raftmft.node.auth.failed_logins import FailedLogins, slow_fingerprint
from raftmft.node.auth.logins import verify
from raftmft.node.auth.recent_passwords import RecentPasswords
from raftmft.node.auth.session_policy import denial_reason
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.batches import Batcher
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.login_queue import LoginStage
from raftmft.node.services.files import own_session
from raftmft.node.services.https.logins import Verified
from raftmft.node.workers.workers import Worker
from raftmft.text.mail_addresses import MAX_ADDRESS_CHARS
from raftmft.wire.worker import share_links as m
from raftmft.wire.worker.https_clients import BANNED
from raftmft.wire.worker.routing import handles

REFUSAL_DELAY_S = 1.0
MAX_REFUSALS = 20
"""Limits the records of refusals in each REFUSAL_DELAY_S."""
CUT_WAIT_S = 2.0
"""A client may retry before the cut of its first attempt is committed, so it waits this long for that report."""
CUT_POLL_S = 0.05
MAX_AWAITING_CUT = 32
"""Limits the requests that wait for such a report at the same time."""
MAX_TIME_LAG_S = 1.0
"""A shared folder hides provisional files for a few seconds of the state's time, which stands still without entries."""
_PROOF_MS = 1000 * m.PROOF_LIFETIME_S


class _Refusal(NamedTuple):
    address: str
    times: int


class ShareLinkVisitors:
    """Finds and unlocks links, and counts their downloads. Keep `run` running."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        member: str,
        proofs: Proofs,
        vault: Vault,
        mailer: Mailer,
        threads: trio.CapacityLimiter,
        queue: LoginStage,
        failed_logins: FailedLogins,
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._member = member
        self._proofs = proofs
        self._threads = threads
        self._links = machine.share_links
        self._queue = queue
        self._codes = CodeIssuer(epoch, member, vault, mailer, self._refused)
        self._recent = RecentPasswords()
        self._failed_logins = failed_logins
        self._waiting: Counter[int] = Counter()
        self._awaiting_cut = trio.CapacityLimiter(MAX_AWAITING_CUT)
        self._timed_s = -math.inf
        self._turns: dict[int, trio.Lock] = {}
        self._refusals: dict[tuple[int, str], _Refusal] = {}
        self._recorder: Batcher[None] = Batcher(
            self._record_refusals, delay_s=REFUSAL_DELAY_S, most_at_once=1, most_waiting=1
        )

    async def run(self) -> None:
        """Sends codes and audits refusals, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._codes.run)
            nursery.start_soon(self._recorder.run)

    async def verify(self, _user: str, secret: str, address: str) -> Verified:
        """The verifier of the `secret` of an OpenedLink; see node/services/https/logins.py."""
        token, _, rest = secret.partition(" ")
        proof, _, rest = rest.partition(" ")
        identity, _, name = rest.partition(" ")
        link = self._usable(token, address)
        if (email := self._proofs.verify(link, proof, now_ms())) is None:
            raise Rejected(Code.PERMISSION, "the link is locked; open it again")
        return Verified(link.user, method_of(link.id, email), link.source, link.expires_ms, identity, email, name)

    @handles
    async def _open(self, _: Worker, request: m.OpenLink) -> m.OpenedLink:
        link = await self._current(request.token, request.address)
        email = self._proofs.verify(link, request.proof, now_ms()) if link.password_hash or link.emails else ""
        if email is None:
            self._check_may_guess(request.address)
        if email is None and request.password and not link.emails:
            await self._check_password(link, request.password, request.address)
            email = ""
        secret = cookie = identity = ""
        unfinished = []
        used_up: list[bytes] = []
        left = [link.max_downloads - link.downloads] if link.max_downloads else []
        if email is not None:
            email = email or link.recipient
            if self._links.records.is_withdrawn(link.id, email):
                self._refused(link.id, request.address, _withdrawn_from(email))
                raise Rejected(Code.NOT_FOUND, UNAVAILABLE)
            cookie = request.cookie or self._proofs.cookie_for(link, request.address, request.software)
            identity = identity_of(link, cookie, email)
            if link.kind == SHARE and not link.version:
                await self._update_time()
            unfinished = self._links.downloads.unfinished(link.id, keys_of(identity, request.address, email))
            if link.is_used_up and not unfinished:
                self._refused(link.id, request.address, NO_DOWNLOADS_LEFT)
                raise Rejected(Code.LIMIT, USED_UP)
            if link.details.max_per_recipient:
                left += self._own_downloads_left(link, email, request.address, unfinished)
                if request.is_detailed:
                    used_up = self._links.downloads.limits.used_up(
                        link, email, {one.id for one in unfinished if one.may_repeat(now_ms())}
                    )
            # This proof never leaves the server. It changes only hourly, so that requests share a pooled session.
            proof = self._proofs.issue(link, email, (now_ms() // _PROOF_MS + 2) * _PROOF_MS)
            secret = f"{request.token} {proof} {identity} {request.name if link.kind == REQUEST else ''}"
        content = self._machine.namespace.content(link.inode)
        details = link.details
        return m.OpenedLink(
            link.kind,
            link.path,
            content[1].size if content else None,
            link.expires_ms,
            min(left, default=None),
            bool(link.password_hash),
            bool(link.emails),
            any(one.may_repeat(now_ms()) for one in unfinished),
            secret,
            cookie,
            identity,
            bool(link.recipient),
            bool(details.selected) or self._links.records.is_private(link),
            self._links.records.sender_of(link) if details.shows_sender or link.recipient else None,
            details.message,
            details.asks_name,
            details.bytes_left,
            details.max_per_recipient,
            used_up,
        )

    def _own_downloads_left(self, link: ShareLink, email: str, address: str, unfinished: list[Unfinished]) -> list[int]:
        """Returns what the limit per recipient leaves of a shared file, or [] for a folder. Raises Rejected."""
        if not email:
            self._refused(link.id, address, "the visitor is not a recipient")
            raise Rejected(Code.PERMISSION, RECIPIENTS_ONLY)
        if not link.version:
            return []
        used = self._links.downloads.limits.count(link, email, link.inode, link.version).downloads
        if used >= link.details.max_per_recipient and not unfinished:
            self._refused(link.id, address, _used_up_by(email))
            raise Rejected(Code.LIMIT, OWN_USED_UP)
        return [max(0, link.details.max_per_recipient - used)]

    async def _update_time(self) -> None:
        if trio.current_time() - self._timed_s > MAX_TIME_LAG_S:
            await self._epoch.barrier(timed=True)
            self._timed_s = trio.current_time()

    @handles
    async def _send_code(self, _: Worker, request: m.SendCode) -> None:
        link = await self._current(request.token, request.address)
        email = link.recipient or email_of(request.email)
        if not link.emails:
            raise Rejected(Code.INVALID, "this link does not use one-time codes")
        if not email:
            raise Rejected(Code.INVALID, "the field email is required")
        await self._check_password(link, request.password, request.address)
        self._codes.check_ready()
        if email not in link.emails:
            self._refused(link.id, request.address, "a code was requested for an address that is not listed")
        elif not (
            self._links.unlocking.may_send(link, email, now_ms())
            and self._codes.add(CodeRequest(link.id, request.token, request.address, email))
        ):
            self._refused(link.id, request.address, f"no code was sent to {email}: too many were requested")

    @handles
    async def _unlock(self, _: Worker, request: m.UnlockLink) -> str:
        link = await self._current(request.token, request.address)
        email = ""
        await self._check_password(link, request.password, request.address)
        if link.emails:
            email = link.recipient or email_of(request.email)[:MAX_ADDRESS_CHARS]
            self._check_attempt(link.id, request.address)
            value = await self._epoch.value(
                c.ShareLinkCodeRedeem(
                    link.id, self._member, request.address, email, code_hash(request.token, email, request.code)
                )
            )
            if not value["is_correct"]:
                raise Rejected(m.WRONG_GUESS, "the code is wrong, was already used or has expired; ask for a new one")
        return self._proofs.issue(link, email, now_ms() + _PROOF_MS)

    @handles
    async def _count(self, worker: Worker, request: m.CountDownload) -> m.CountedDownload:
        session = own_session(worker, request.session)
        address = worker.addresses[session]
        link = self._links.visitors.link_of(session)
        command = c.ShareLinkDownload(session, request.path, request.span)
        await self._await_cut(command)
        try:
            value = await self._epoch.value(command)
        except Rejected as refusal:
            reasons = {USED_UP: NO_DOWNLOADS_LEFT, OWN_USED_UP: _used_up_by(self._email_of(session))}
            self._refused(link, address, reasons.get(str(refusal), str(refusal)))
            raise
        return m.CountedDownload(value.get("id", value["download"]), bool(value["download"]), "id" in value)

    @handles
    async def _count_archived(self, worker: Worker, request: m.CountArchived) -> list[int]:
        session = own_session(worker, request.session)
        address = worker.addresses[session]
        link = self._links.visitors.link_of(session)
        command = c.ShareLinkArchive(session, request.download, tuple(request.paths))
        if request.directory is not None:
            await self._await_cut(c.ShareLinkDownload(session, request.directory))
        if request.download:
            value = await self._epoch.value(command)
        else:
            try:
                value = self._links.downloads.archive(command, now_ms())
            except Refuse:  # counting the archive reports the reason
                return []
        if value["used_up"]:
            self._refused(link, address, _used_up_by(self._email_of(session)))
        return list(value["used_up"])

    def _email_of(self, session: int) -> str:
        return visitor.email if (visitor := self._links.identities.visitor_of(session)) else ""

    async def _await_cut(self, command: c.ShareLinkDownload) -> None:
        if self._awaiting_cut.available_tokens:
            with trio.move_on_after(CUT_WAIT_S):
                async with self._awaiting_cut:
                    while self._links.downloads.may_follow_cut(command):
                        await trio.sleep(CUT_POLL_S)

    @handles
    async def _delivered(self, _: Worker, request: m.ReportDelivery) -> None:
        report = c.ShareLinkDelivered if request.is_delivered else c.ShareLinkCut
        await self._epoch.value(report(request.download, request.span))

    async def _current(self, token: str, address: str) -> ShareLink:
        await self._epoch.barrier()
        if self._machine.bans.blocks(parse_host(address), now_ms()):  # its older connections may still be open
            raise Rejected(Code.PERMISSION, BANNED)
        return self._usable(token, address)

    def _check_may_guess(self, address: str) -> None:
        """An automatic ban applies only to the visitors who still need a password or a code."""
        if self._machine.bans.match(parse_host(address), now_ms()):
            raise Rejected(Code.PERMISSION, BANNED)

    def _usable(self, token: str, address: str) -> ShareLink:
        link = self._links.records.by_token_hash(token_hash(token))
        if link is not None and now_ms() < link.expires_ms:
            problem = self._links.records.problem(link, now_ms()) or denial_reason(self._machine, link.user, address)
            if self._links.records.is_withdrawn(link.id, link.recipient):
                problem = _withdrawn_from(link.recipient)
            if not problem:
                return link
            self._refused(link.id, address, problem)
        raise Rejected(Code.NOT_FOUND, UNAVAILABLE)

    # --- passwords -----------------------------------------------------------------------------------------------
    async def _check_password(self, link: ShareLink, password: str, address: str) -> None:
        """Raises Rejected unless the link has no password, or has this one.

        A link's passwords are checked one at a time, so that parallel requests with the same one share an attempt.
        """
        self._check_may_guess(address)  # also for the code that follows
        if not link.password_hash:
            return
        self._waiting[link.id] += 1
        try:
            async with self._queue.turn(address), self._turns.setdefault(link.id, trio.Lock()):
                self._check_may_guess(address)
                is_correct = await self._recent.result(
                    (link.password_hash, str(parse_host(address)), password),
                    lambda: self._attempt(link, password, address),
                )
        finally:
            self._waiting -= Counter([link.id])
            if not self._waiting[link.id]:
                self._turns.pop(link.id, None)
        if not is_correct:
            raise Rejected(m.WRONG_GUESS, "the password is wrong")

    async def _attempt(self, link: ShareLink, password: str, address: str) -> bool:
        self._check_attempt(link.id, address)
        await self._epoch.value(c.ShareLinkTry(link.id))
        is_correct = await trio.to_thread.run_sync(verify, link.password_hash, password, limiter=self._threads)
        result = c.ShareLinkTried(link.id, self._member, address, is_correct)
        if not is_correct and (salt := self._failed_logins.salt(link.password_hash, address)):
            fingerprint = await trio.to_thread.run_sync(slow_fingerprint, salt, (password,), limiter=self._threads)
            result = c.ShareLinkWrongPassword(link.id, self._member, address, False, fingerprint)
        await self._epoch.value(result)
        return is_correct

    def _check_attempt(self, number: int, address: str) -> None:
        """Refuses a guess without a commit, if the state machine would refuse it."""
        link = self._links.records.get(number)
        if link is not None and not has_attempt(link, now_ms()):
            self._refused(number, address, "too many wrong passwords or codes")
            raise Rejected(Code.LIMIT, TOO_MANY_GUESSES)

    # --- refusals ------------------------------------------------------------------------------------------------
    def _refused(self, link: int, address: str, reason: str) -> None:
        before = self._refusals.get((link, reason))
        if before is not None or len(self._refusals) < MAX_REFUSALS:
            self._refusals[link, reason] = _Refusal(address, before.times + 1 if before else 1)
            self._recorder.add(None)

    async def _record_refusals(self, _: list[None]) -> None:
        taken = self._refusals
        self._refusals = {}
        for (link, reason), (address, times) in taken.items():
            with suppress(RaftmftError):  # a retry could record it twice
                await self._epoch.execute(c.ShareLinkRefused(link, self._member, address, reason, times))


def _used_up_by(email: str) -> str:
    return f"{email} has reached the maximum number of downloads of a file"


def _withdrawn_from(email: str) -> str:
    return f"the link was withdrawn from {email}"
