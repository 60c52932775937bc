"""The table of all commands."""

from __future__ import annotations

import re

from raftmft.files.errors import FILE_ERRORS
from raftmft.protocols.ftp import access, downloads, listings, name_encoding, names, parameters, uploads
from raftmft.protocols.ftp.parser import Command
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply, reply_for
from raftmft.protocols.ftp.session import FtpSession, Handler

VERBS_PER_LINE = 14
NOT_IMPLEMENTED = frozenset({"REIN", "SMNT", "ADAT", "MIC", "CONF", "ENC", "HOST", "LANG", "LPRT", "LPSV"})
KEEP_RENAME_SOURCE = frozenset({"RNFR", "NOOP", "PWD", "XPWD", "CWD", "XCWD", "CDUP", "XCUP"})
_TILDE = re.compile(rb"(?:^| )~(?:[/ ]|$)")


async def _help(session: FtpSession, argument: bytes) -> FtpReply:
    verbs = sorted(verb.encode() for verb in COMMANDS)
    lines = [b" ".join(verbs[start : start + VERBS_PER_LINE]) for start in range(0, len(verbs), VERBS_PER_LINE)]
    return FtpReply(214, "These commands are supported:", lines)


async def _quit(session: FtpSession, argument: bytes) -> FtpReply:
    return FtpReply(221, "Goodbye")


BEFORE_LOGIN: dict[str, Handler] = {**access.BEFORE_LOGIN, **parameters.BEFORE_LOGIN, "HELP": _help, "QUIT": _quit}
COMMANDS: dict[str, Handler] = {
    **BEFORE_LOGIN,
    **parameters.COMMANDS,
    **names.COMMANDS,
    **listings.COMMANDS,
    **uploads.COMMANDS,
    **downloads.COMMANDS,
}


async def execute(session: FtpSession, command: Command) -> FtpReply | None:
    """Executes a command, and returns its last reply unless that was sent. Raises ConnectionLost."""
    if session.user is None and command.verb not in BEFORE_LOGIN:
        return FtpReply(530, "Log in with USER and PASS first")
    try:
        if command.verb in NOT_IMPLEMENTED:
            return FtpReply(502, "This command is not supported")
        if command.verb not in COMMANDS:
            return FtpReply(500, "Unknown command; see HELP")
        return await _run(session, command)
    except CommandFailed as failure:
        return failure.reply
    except FILE_ERRORS as error:
        return reply_for(error)
    finally:
        session.follows_rest = command.verb == "REST"
        if command.verb not in KEEP_RENAME_SOURCE:
            session.rename_source = None


async def _run(session: FtpSession, command: Command) -> FtpReply | None:
    """Calls the handler, which sees and returns names as they are stored."""
    handler = COMMANDS[command.verb]
    argument = command.argument
    if command.verb in BEFORE_LOGIN:
        return await handler(session, argument)
    if not name_encoding.is_utf8(argument):
        session.has_raw_names = True
    argument = name_encoding.from_client(argument)
    if _TILDE.search(argument):  # a client that empties a directory named "~" must not empty the home
        session.tilde_is_home = await listings.find(session.files, session.path(b"./~"), follow=False) is None
    reply = await handler(session, argument)
    if reply is None:
        return None
    text = session.shown(reply.text) if isinstance(reply.text, bytes) else reply.text
    return FtpReply(reply.code, text, [session.shown(line) for line in reply.lines])
