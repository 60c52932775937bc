"""Ties the data connections of a login to its TLS session. core/gateways/session_reuse.py describes the rules."""

from __future__ import annotations

import asyncio
import logging
import shlex
import time

from raftmft.core.gateways.session_reuse import EXEMPT, PARALLEL
from raftmft.logs.lines import fields
from raftmft.protocols import tls_failures
from raftmft.protocols.ftp.replies import CommandFailed
from raftmft.protocols.ftp.session import FtpSession
from raftmft.protocols.tls import TlsStream
from raftmft.wire.worker.ftp import WaivesSessionReuse

log = logging.getLogger(__name__)

FIRST_PAUSE_S = 0.05


def is_required(session: FtpSession) -> bool:
    """Whether a requirement applies to this login, as far as is known."""
    return session.settings.requires_reuse(session.client) and EXEMPT not in session.reuse_waivers


def is_checked(session: FtpSession) -> bool:
    """Whether it matters if a data connection resumes the session of this login."""
    settings = session.settings
    client = session.client
    return EXEMPT not in session.reuse_waivers and (settings.requires_reuse(client) or settings.expects_reuse(client))


async def check(session: FtpSession, stream: TlsStream) -> None:
    """Raises CommandFailed or RaftmftError unless a data connection may go without the session of its login.

    The caller has compared the client certificates.
    """
    if not is_checked(session):
        return
    waiver = _evident_waiver(session, stream) or await _ask_node(session)
    if not waiver:
        raise _refusal(session)
    if waiver == PARALLEL:
        session.has_reused = False
    if waiver not in session.reuse_waivers:
        session.reuse_waivers.add(waiver)
        user = session.files.user
        client = session.client
        route = f" through the gateway {client.gateway}" if client.gateway else ""
        log.info(
            "accepted a data connection without TLS session reuse for %s%s: %s",
            user.user,
            route,
            waiver,
            extra=fields(user=user.user, address=client.address, session=user.id),
        )


def _evident_waiver(session: FtpSession, stream: TlsStream) -> str:
    if is_required(session):
        return ""
    if stream.has_skipped_handshake:
        return "it is empty"
    if stream.peer_certificate is not None:
        return "it has the client certificate of the login"
    if not session.has_reused:
        return PARALLEL if PARALLEL in session.reuse_waivers else "the client has not reused its session yet"
    if session.tls.has_expired:
        return "the session has expired"
    if session.control.stream.is_tls_1_3 and not session.tls.is_renewable:
        return "this member cannot add TLS tickets"
    return ""


async def _ask_node(session: FtpSession) -> str:
    """A parallel connection replaces the client's session with its handshake, so its login may still be in progress."""
    host = session.host
    required = is_required(session)
    pause_s = FIRST_PAUSE_S
    deadline = time.monotonic() + (0 if required else host.timings.ftp_parallel_login_s)
    while True:
        left_s = deadline - time.monotonic()
        waiver = await host.ask(
            WaivesSessionReuse(
                session.files.user.id,
                required,
                session.control.stream.is_tls_1_3,
                is_final=left_s <= 0 and not session.tls.has_expired,
            )
        )
        if waiver or left_s <= 0:
            return waiver
        await asyncio.sleep(min(pause_s, left_s))
        pause_s *= 2


def _refusal(session: FtpSession) -> CommandFailed:
    """Logs why a data connection is refused, and returns the reply."""
    user = session.files.user
    if session.tls.has_expired:
        return CommandFailed(421, "The TLS session has expired; connect again")
    exempt = f"raftmft user set {shlex.quote(user.user)} --ftp-session-reuse-exempt"
    gateway = f"the gateway {session.client.gateway}"
    if is_required(session):
        source = "ftp.require_session_reuse" if session.settings.requires_session_reuse else gateway
        advice = f"which {source} requires; enable that in the client, or run"
    else:
        advice = f"although it did before; check that {gateway} is not compromised, and if the client is at fault, run"
    tls_failures.log_failure(
        tls_failures.DATA,
        session.client.address,
        "not_resumed",
        f"the client did not resume the session of its control connection, {advice}: {exempt}",
        user.user,
    )
    return CommandFailed(
        522,
        "The data connection must reuse the TLS session of the control connection; if this "
        f"client cannot, an administrator can allow that with: {exempt}",
    )
