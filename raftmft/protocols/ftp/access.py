"""The commands that secure the connections (RFC 4217) and log the client in."""

from __future__ import annotations

import math

from raftmft.protocols.ftp import arguments, limits
from raftmft.protocols.ftp.login import LoginFailed, log_in
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.ftp.session import FtpSession, Handler
from raftmft.wire.worker.ftp import NameClient


async def authenticate(session: FtpSession, argument: bytes) -> None:
    """AUTH: continues the control connection with TLS."""
    control = session.control
    if control.stream.is_tls or session.user is not None:
        raise CommandFailed(503, "AUTH is possible only once, and before the login")
    mechanism = arguments.word(argument)
    if mechanism not in ("TLS", "TLS-C", "TLS-P", "SSL"):
        raise CommandFailed(504, "Use AUTH TLS")
    if control.has_input:  # an attacker on the network may have added it, to have it executed in the client's session
        raise CommandFailed(421, "Nothing may be sent between AUTH and its reply")
    session.user_name = None
    session.protects_data = mechanism in ("TLS-P", "SSL")  # clients from before RFC 4217 send no PROT
    control.reply_now(FtpReply(234, "Begin the TLS handshake"))
    await control.start_tls(session.tls)


async def buffer_size(session: FtpSession, argument: bytes) -> FtpReply:
    """PBSZ."""
    _require_tls(session)
    return FtpReply(200, "PBSZ=0")


async def protection(session: FtpSession, argument: bytes) -> FtpReply:
    """PROT: chooses whether data connections are encrypted."""
    _require_tls(session)
    level = arguments.word(argument)
    if level not in ("P", "C"):
        raise CommandFailed(536 if level in ("S", "E") else 504, "Use PROT P")
    if level == "C" and not session.settings.allows_plain(session.client):
        raise CommandFailed(534, "Data connections must be encrypted; use PROT P")
    session.protects_data = level == "P"
    return FtpReply(
        200, "Data connections are encrypted" if session.protects_data else "Data connections are plain text"
    )


async def clear_control(session: FtpSession, argument: bytes) -> FtpReply:
    """CCC: refused, because anyone on the network could then send commands in the session."""
    return FtpReply(534, "The control connection stays encrypted")


async def client_software(session: FtpSession, argument: bytes) -> FtpReply:
    """CLNT: the first text is recorded in the audit log, with the login if it precedes that."""
    if argument and not session.client.software:
        software = argument.decode("utf-8", "replace")[: limits.MAX_SOFTWARE_CHARS]
        session.client = session.client._replace(software=software)
        if session.user is not None:
            await session.host.ask(NameClient(session.user.id, software))
    return FtpReply(200, "Noted")


async def user(session: FtpSession, argument: bytes) -> FtpReply:
    """USER: refused without TLS, so that the client does not go on to send its password."""
    if session.user is not None:
        raise CommandFailed(530, "The user cannot be changed; connect again")
    if not session.control.stream.is_tls and not session.settings.allows_plain(session.client):
        session.tls.log("plain_login", "the client tried to log in without one; set it to FTP over explicit TLS")
        raise CommandFailed(530, "This server requires encryption; use FTP over explicit TLS (AUTH TLS)")
    if not argument:
        raise CommandFailed(501, "USER needs a name")
    session.user_name = argument
    return FtpReply(331, "Send the password")


async def password(session: FtpSession, argument: bytes) -> FtpReply:
    """PASS: the login is committed before it is confirmed."""
    if session.user is not None:
        return FtpReply(230, "Already logged in")
    name = session.user_name
    session.user_name = None
    if name is None:
        raise CommandFailed(503, "Send USER first")
    stream = session.control.stream
    session.passwords += 1
    try:
        with session.control.awaiting_node(lambda: session.host.left_during_login(session.client)):
            session.user = await log_in(
                session.authenticator,
                session.client,
                _text(name),
                _text(argument),
                is_tls=stream.is_tls,
                certificate=stream.peer_certificate,
                is_verified=stream.is_peer_verified,
            )
    except LoginFailed as failure:
        if failure.is_temporary:
            raise CommandFailed(421, str(failure)) from None
        if session.passwords < limits.MAX_PASSWORDS:
            raise CommandFailed(530, str(failure)) from None
        session.control.reply_now(FtpReply(530, str(failure)))
        raise CommandFailed(421, "Too many failed logins") from None
    session.files = session.host.file_session(session.user)
    session.directory = session.user.start_directory or b"/"
    session.control.deadline = math.inf
    return FtpReply(230, "Logged in")


def _require_tls(session: FtpSession) -> None:
    if not session.control.stream.is_tls:
        raise CommandFailed(503, "Send AUTH TLS first")


def _text(argument: bytes) -> str:
    return argument.decode("utf-8", "surrogateescape")


BEFORE_LOGIN: dict[str, Handler] = {
    "AUTH": authenticate,
    "PBSZ": buffer_size,
    "PROT": protection,
    "CCC": clear_control,
    "CLNT": client_software,
    "USER": user,
    "PASS": password,
}
