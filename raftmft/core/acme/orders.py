"""Applies the commands of ACME. One job at a time orders a certificate, and only its current attempt may report."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Any

from raftmft.core.acme import schedule
from raftmft.core.acme.commands import (
    AcmeAccountSave,
    AcmeAssign,
    AcmeFailed,
    AcmeIssued,
    AcmeKeepAccount,
    AcmeNextKey,
    AcmeRenew,
    AcmeRenewalInfo,
    AcmeSave,
    AcmeSet,
)
from raftmft.core.acme.state import (
    DELAYED,
    HOUR_MS,
    ISSUED,
    REFUSED,
    UNUSABLE,
    WEEK_MS,
    AcmeCertificate,
    AcmeHistoryEntry,
    AcmeState,
    Failure,
    Order,
    OrderJob,
    Registration,
    Window,
)
from raftmft.core.audit.formats import iso
from raftmft.core.command import RELEASE_0_5, Handlers
from raftmft.core.members.registry import Members
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

IS_OFF = "ACME is off; see raftmft https acme enable --help"
IS_PAUSED = "a restored cluster orders no certificate until you run raftmft resume"
MAX_RECORDS = 100
MAX_ERROR_CHARS = 500


class AcmeOrders:
    """Each handler changes a copy of the state, which is then stored."""

    def __init__(self, context: Context, members: Members) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._members = members
        self.handlers: Handlers = {
            AcmeSet: partial(self._apply, self._set),
            AcmeRenew: partial(self._apply, self._renew),
            AcmeAssign: partial(self._apply, self._assign),
            AcmeSave: partial(self._apply, self._save),
            AcmeIssued: partial(self._apply, self._issued),
            AcmeFailed: partial(self._apply, self._failed),
            AcmeNextKey: partial(self._apply, self._next_key),
            AcmeAccountSave: partial(self._apply, self._account),
            AcmeRenewalInfo: partial(self._apply, self._renewal_info),
            AcmeKeepAccount: partial(self._apply, self._withdraw_account_request),
        }

    @property
    def _is_upgraded(self) -> bool:
        return self._settings.level >= RELEASE_0_5

    def abandon_job(self) -> None:
        """Ends the job of a restored state. The cluster that made the backup may have continued its order."""
        acme = AcmeState.read(self._settings)
        if acme.job or acme.order:
            acme.job = None
            acme.order = None
            acme.challenges = []
            acme.write(self._settings)

    def _apply(self, change: Callable[[AcmeState, Any], AcmeState | None], command: Any) -> dict[str, Any]:
        acme = AcmeState.read(self._settings)
        (change(acme, command) or acme).write(self._settings)
        return {}

    def _set(self, acme: AcmeState, command: AcmeSet) -> AcmeState:
        if not command.spec:
            self._audit.admin("https acme disable", actor=command.actor)
            return AcmeState(last_job=acme.last_job, history=acme.history)
        try:
            spec = json.loads(command.spec)
            what = clipped(f"{' '.join(spec['names'])} at {spec['directory']}")
        except ValueError, TypeError, KeyError:
            raise Refuse(Code.INVALID, "these are not the settings of ACME") from None
        if spec != acme.spec:
            acme.job = None
            acme.order = None
            acme.challenges = []
        if self._is_upgraded:
            _keep_account(acme, Registration.of(spec))
        elif spec["directory"] != acme.spec.get("directory"):
            acme.account_url = ""
        subject = acme.subject
        acme.spec = spec
        acme.sealed_eab_key = command.sealed_eab_key.hex()
        if acme.subject != subject:
            acme.failure = None
            acme.is_requested = False
        if self._is_upgraded and self._state.stamp_ms < acme.due_ms:  # the change that failed has been undone
            acme.failure = None
        _skip_backoff(acme)
        self._audit.admin(f"https acme enable {what}", actor=command.actor)
        return acme

    def _renew(self, acme: AcmeState, command: AcmeRenew) -> None:
        self._require_active(acme)
        if limit := acme.limit(self._state.stamp_ms):
            raise Refuse(Code.CONFLICT, f"{limit.reason}; try again after {iso(limit.until_ms)}")
        if command.is_new_account:
            if self._is_upgraded:
                acme.is_account_requested = True
                acme.sealed_next_key = ""
            else:
                acme.sealed_account_key = acme.account_url = ""
            acme.job = None
            acme.order = None
            acme.challenges = []
        acme.is_requested = True
        _skip_backoff(acme)
        self._audit.admin("https acme renew" + " --new-account" * command.is_new_account, actor=command.actor)

    def _withdraw_account_request(self, acme: AcmeState, command: AcmeKeepAccount) -> None:
        self._require_active(acme)
        if not acme.is_account_requested:
            raise Refuse(Code.CONFLICT, "no --new-account is pending; see raftmft https acme show")
        acme.is_account_requested = False
        acme.sealed_next_key = ""
        acme.job = None
        acme.failure = None
        acme.is_requested = True
        self._audit.admin("https acme renew --keep-account", actor=command.actor)

    def _assign(self, acme: AcmeState, command: AcmeAssign) -> None:
        self._require_active(acme)
        now_ms = self._state.stamp_ms
        member = self._members.get(command.member)
        expected = (acme.job.job, acme.job.attempt + 1) if acme.job else (acme.last_job + 1, 1)
        if member is None or (command.job, command.attempt) != expected:
            raise Refuse(Code.CONFLICT, "the order has another member already")
        if acme.job is None:
            if now_ms < acme.next_order_ms(now_ms):
                raise Refuse(Code.CONFLICT, "no order is due")
            max_age_ms = schedule.max_order_age_ms(acme) if self._is_upgraded else schedule.MAX_ORDER_AGE_MS
            if acme.order and abs(now_ms - acme.order.since_ms) > max_age_ms:
                acme.order = None
        acme.job = OrderJob(command.job, command.attempt, member.id, member.epoch)
        acme.last_job = command.job

    def _save(self, acme: AcmeState, command: AcmeSave) -> None:
        _require_attempt(acme, command.job, command.attempt)
        acme.account_url = command.account_url or acme.account_url
        if command.sealed_account_key:
            acme.sealed_account_key = command.sealed_account_key.hex()
            acme.order = None
        if command.order_url:
            acme.order = Order(command.order_url, command.sealed_key.hex(), self._state.stamp_ms)
        acme.challenges += [list(one) for one in command.challenges if list(one) not in acme.challenges]

    def _next_key(self, acme: AcmeState, command: AcmeNextKey) -> None:
        _require_attempt(acme, command.job, command.attempt)
        acme.sealed_next_key = command.sealed_key.hex()

    def _account(self, acme: AcmeState, command: AcmeAccountSave) -> None:
        job = _require_attempt(acme, command.job, command.attempt)
        registration = Registration.of(acme.spec)
        if (command.url, command.sealed_key.hex()) != (acme.account_url, acme.sealed_account_key):
            acme.order = None
            acme.is_requested = True
            self._audit.admin(f"https acme account registered: {clipped(command.url)}", member=job.member)
        elif acme.registration and not registration.eab_kid:
            registration = registration._replace(eab_kid=acme.registration.eab_kid)
        acme.account_url = command.url
        acme.sealed_account_key = command.sealed_key.hex()
        acme.registration = registration
        acme.sealed_next_key = ""
        acme.is_account_requested = False
        if command.ends_job:
            acme.job = acme.failure = None

    def _renewal_info(self, acme: AcmeState, command: AcmeRenewalInfo) -> None:
        certificate = acme.certificate
        now_ms = self._state.stamp_ms
        if certificate is None or certificate.digest != command.digest:
            raise Refuse(Code.CONFLICT, "the certificate has been replaced")
        acme.window_error = clipped(command.error, MAX_ERROR_CHARS)
        if command.end_ms <= command.start_ms:
            return
        acme.window = Window(command.start_ms, command.end_ms, clipped(command.explanation_url, MAX_ERROR_CHARS))
        if now_ms < certificate.renew_ms:  # a renewal that has begun is not postponed
            renew_ms = schedule.suggested_renewal_ms(acme, certificate, command.begin_ms, acme.window)
            acme.certificate = certificate._replace(renew_ms=max(renew_ms, now_ms))
        if command.end_ms <= now_ms:
            acme.failure = acme.failure and acme.failure._replace(backoff_ms=0)
            reason = acme.window.explanation_url and f": {acme.window.explanation_url}"
            self._audit.admin(f"https acme early renewal requested by the CA{reason}")

    def _issued(self, acme: AcmeState, command: AcmeIssued) -> None:
        job = _require_attempt(acme, command.job, command.attempt)
        now_ms = self._state.stamp_ms
        if acme.order is None:
            raise Refuse(Code.INVALID, "there is no order for this certificate")
        # The second term prevents a loop of orders if a CA backdates its certificates by most of their lifetime.
        if self._is_upgraded:
            renew_ms = max(
                schedule.default_renewal_ms(command.begin_ms, command.end_ms, command.chain),
                now_ms + (command.end_ms - now_ms) // 3,
            )
        else:
            renew_ms = max(command.end_ms - (command.end_ms - command.begin_ms) // 3, (now_ms + command.end_ms) // 2)
        directory, names, key_type, acme.issued_profile = acme.subject
        acme.window = None
        acme.window_error = ""
        acme.certificate = AcmeCertificate(
            directory, names, key_type, command.chain, acme.order.sealed_key, command.end_ms, renew_ms
        )
        self._count_certificate(acme)
        acme.job = None
        acme.order = None
        acme.failure = None
        acme.challenges = []
        acme.is_requested = False
        self._audit.admin(
            f"https acme certificate issued for {clipped(' '.join(names))}, valid until {iso(command.end_ms)}",
            member=job.member,
        )

    def _failed(self, acme: AcmeState, command: AcmeFailed) -> None:
        job = _require_attempt(acme, command.job, command.attempt)
        number = acme.failure.number + 1 if acme.failure else 1
        backoff_ms = (
            schedule.backoff_ms(acme, number, self._state.stamp_ms, is_invalid=command.kind == REFUSED)
            if self._is_upgraded
            else schedule.level_13_backoff_ms(number)
        )
        acme.failure = Failure(
            number,
            self._state.stamp_ms,
            clipped(command.error, MAX_ERROR_CHARS),
            clipped(command.advice, MAX_ERROR_CHARS),
            backoff_ms,
        )
        acme.job = None
        acme.challenges = []
        if command.kind == REFUSED:
            acme.order = None
            self._record(acme, REFUSED, HOUR_MS)
        elif command.kind == UNUSABLE:
            self._count_certificate(acme)
        if command.retry_after_ms > 0:
            self._record(acme, DELAYED, min(command.retry_after_ms, WEEK_MS))
        self._audit.admin(f"https acme order failed: {clipped(command.error)}", member=job.member)

    def _count_certificate(self, acme: AcmeState) -> None:
        if acme.order and not acme.order.is_issued:
            acme.order = acme.order._replace(is_issued=True)
            self._record(acme, ISSUED, WEEK_MS)

    def _record(self, acme: AcmeState, kind: str, period_ms: int) -> None:
        now_ms = self._state.stamp_ms
        record = AcmeHistoryEntry(kind, acme.spec["directory"], acme.spec["names"], now_ms, now_ms + period_ms)
        acme.history = [*(one for one in acme.history if one.until_ms > now_ms), record][-MAX_RECORDS:]

    def _require_active(self, acme: AcmeState) -> None:
        if not acme.spec:
            raise Refuse(Code.NOT_FOUND, IS_OFF)
        if self._settings.is_paused:
            raise Refuse(Code.CONFLICT, IS_PAUSED)


def _keep_account(acme: AcmeState, wanted: Registration) -> None:
    """Prepares a change of the settings. The account remains until a CA has accepted another."""
    before = Registration.of(acme.spec)
    if acme.account_url and wanted != before:
        acme.registration = acme.registration or before
    if wanted[:2] != before[:2]:
        acme.sealed_next_key = ""  # it may be registered with the previous binding


def _skip_backoff(acme: AcmeState) -> None:
    """Automatic retries only download an unusable certificate again. An administrator gets another one."""
    if acme.failure:
        acme.failure = acme.failure._replace(backoff_ms=0)
    if acme.job is None and acme.order and acme.order.is_issued:
        acme.order = None


def _require_attempt(acme: AcmeState, job: int, attempt: int) -> OrderJob:
    if acme.job is None or acme.job[:2] != (job, attempt):
        raise Refuse(Code.CONFLICT, "the order was canceled, or has moved to another member")
    return acme.job
