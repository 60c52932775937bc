"""Begins FTP sessions. A password is checked exactly as for SFTP (node/auth/logins.py).

A client that lacks a factor, whether the password, the one-time code or the certificate, always gets the same answer
after the same time, and the attempt counts toward brute-force protection. The audit log has the reason.
"""

from __future__ import annotations

import logging
import shlex
from collections import Counter

from raftmft.core.gateways.session_reuse import EXEMPT, NO_LONGER_REUSED, NOT_REUSED, PARALLEL
from raftmft.core.identity.access.fields import RAW_NAMES, REUSE_EXEMPT, UNCLEAN_CLOSE
from raftmft.core.identity.commands import FtpLogin, FtpTransport, Login, SessionClient
from raftmft.core.identity.credentials.password_policy import MUST_CHANGE
from raftmft.core.identity.ftp_logins import FOREIGN_CERTIFICATE, NO_USAGE, effective_transport, transport_problem
from raftmft.core.outcome import Code
from raftmft.core.protocols import FTPS
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.node.auth.logins import Logins, OtherProtocol
from raftmft.node.auth.new_passwords import PasswordExpired
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.dispatch import register_session
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.ftp import (
    DATA_PROBLEMS,
    AllowsUncleanClose,
    DataProblems,
    LogInByFtp,
    NameClient,
    WaivesSessionReuse,
    WantsRawNames,
)
from raftmft.wire.worker.logins import LoggedIn
from raftmft.wire.worker.routing import handles

log = logging.getLogger(__name__)

INCORRECT = "Login incorrect."
LACKS_USAGE = (
    f"{INCORRECT} The client certificate lacks the clientAuth usage. If the name and password are right, "
    "ask the server's administrator to accept the certificate {}"
)
"""It depends only on the handshake, so it reveals nothing about the user or the password."""
CHANGE_PASSWORD = "The password must be changed first. Log in by SFTP or to the web client to choose a new one."


class FtpLogins:
    """Answers the workers' messages about FTP. `data_problems` counts each of DATA_PROBLEMS."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, logins: Logins, bandwidth: Bandwidth) -> None:
        self._state = state
        self._epoch = epoch
        self._logins = logins
        self._bandwidth = bandwidth
        self.data_problems: Counter[str] = Counter(dict.fromkeys(DATA_PROBLEMS, 0))
        self._unusable = LimitedLog(log)
        self._ignored = LimitedLog(log, logging.INFO)

    @handles
    async def _log_in(self, worker: Worker, request: LogInByFtp) -> LoggedIn:
        machine = self._state.machine
        logins = self._logins
        transport = request.transport
        code_is_pending = False

        def objection(user: str) -> str:
            nonlocal code_is_pending, transport
            code_is_pending = logins.codes.is_needed(user)
            profile = machine.profiles.get(user)
            if profile is None:
                return FOREIGN_CERTIFICATE if transport.lacks_usage else ""
            transport = effective_transport(machine.options, profile, request.transport)
            return transport_problem(machine.options, profile, user, request.address, transport)

        def on_objection(user: str, reason: str) -> None:
            if reason.startswith(NO_USAGE):
                self._unusable.say(
                    "refused the FTPS login of %s from %s: %s; confirm the fingerprint with the partner, and run: "
                    "raftmft ftp client-cert accept %s %s",
                    user,
                    request.address,
                    reason,
                    shlex.quote(user),
                    transport.fingerprint,
                    extra=fields(user=user, address=request.address),
                )

        ftp = OtherProtocol(FTPS, objection, lambda login: _command(login, transport), on_objection)
        try:
            value = await logins.password(
                logins.known_as(request.user), request.password, request.address, client=request.client, other=ftp
            )
        except PasswordExpired:
            raise
        except Rejected as refusal:
            if refusal.code == MUST_CHANGE:
                raise Rejected(MUST_CHANGE, CHANGE_PASSWORD) from None
            # A session limit is checked before the one-time code, and would confirm the password.
            if refusal.code == Code.LIMIT and not code_is_pending:
                raise
            text = LACKS_USAGE.format(request.transport.fingerprint) if request.transport.lacks_usage else INCORRECT
            raise Rejected(Code.PERMISSION, text) from None
        if transport != request.transport:
            self._ignored.say(
                "ignored the client certificate %s of %s: it lacks the clientAuth usage, and the user "
                "needs no certificate",
                request.transport.fingerprint,
                value["user"],
                extra=fields(user=value["user"], address=request.address),
            )
        worker.ftp_half_open.pop(request.connection, None)
        register_session(worker, self._bandwidth, value["session"], value["user"], request.address)
        return LoggedIn(value["session"], value["uid"], value.get("start", ""))

    @handles
    async def _name_client(self, worker: Worker, request: NameClient) -> None:
        await self._epoch.value(SessionClient(own_session(worker, request.session), request.client))

    @handles
    async def _allows_unclean_close(self, _: Worker, request: AllowsUncleanClose) -> bool:
        return self._has_setting(request.user, UNCLEAN_CLOSE)

    @handles
    async def _wants_raw_names(self, _: Worker, request: WantsRawNames) -> bool:
        return self._has_setting(request.user, RAW_NAMES)

    @handles
    async def _waives_session_reuse(self, worker: Worker, request: WaivesSessionReuse) -> str:
        about = worker.about(session := own_session(worker, request.session))
        if self._has_setting(about["user"], REUSE_EXEMPT):
            return EXEMPT
        sessions = self._state.machine.sessions
        if not request.is_required and sessions.has_parallel_login(session, of_any_user=not request.is_tls_1_3):
            return PARALLEL
        if request.is_final:
            reason = NOT_REUSED if request.is_required else NO_LONGER_REUSED
            self._logins.record_refusal(about["user"], about["address"], reason, FTPS)
        return ""

    def _has_setting(self, user: str, name: str) -> bool:
        profile = self._state.machine.profiles.get(user)
        return profile is not None and bool(profile.each(name))

    @handles
    def _count(self, _: Worker, report: DataProblems) -> None:
        self.data_problems.update({problem: max(0, report.counts.get(problem, 0)) for problem in DATA_PROBLEMS})


def _command(login: Login, transport: FtpTransport) -> FtpLogin:
    method = login.method + ("+certificate" if transport.fingerprint else "" if transport.is_tls else " without TLS")
    return FtpLogin(
        login.member,
        login.epoch,
        login.user,
        login.address,
        method,
        login.credential,
        None,
        login.step,
        getattr(login, "client", ""),
        FTPS,
        "",
        *transport,
    )
