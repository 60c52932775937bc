"""RETR.

A rule may delete a file once it was downloaded, but FTP has no acknowledgment of a download. The reply 226 only means
that everything was sent, because some clients wait for it before they close the data connection. The download counts as
complete when the client then closes that connection, and its TCP has acknowledged everything without a reset. The
client's kernel sends a reset if data is left unread.

A proxy acknowledges data that the client may never read. HAProxy passes the client's reset on, but turns it into a
normal close once it has received the server's FIN. Behind a proxy, only `close_notify` therefore ends the file, and the
FIN waits for the client's reaction. Without TLS, the FIN is the end of the file, and cannot wait.
"""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial

from raftmft.files.errors import FILE_ERRORS
from raftmft.files.handles import ReadFile
from raftmft.files.limits import MAX_DATA
from raftmft.files.session import FileSession
from raftmft.files.whole_files import WholeFiles
from raftmft.protocols.ftp import limits
from raftmft.protocols.ftp.line_endings import ToNetwork
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.ftp.session import FtpSession, Handler
from raftmft.protocols.ftp.transfer import PATIENCE, Transfer
from raftmft.protocols.ftp.uploads import NO_ASCII_RESTART
from raftmft.protocols.tls import ConnectionLost, TlsStream, TooSlow

PROXIED_LIMIT_S = 600.0
"""How long a client may take to read what a proxy has buffered, during which the server sees no progress."""
RESET_GRACE_S = 0.1
"""A client that gives up may send `close_notify` just before its reset."""


async def retrieve(session: FtpSession, argument: bytes) -> FtpReply:
    """RETR: sends a file or, after REST, the rest of it."""
    path = session.path(argument)
    offset = session.restart_offset
    session.restart_offset = 0
    async with Transfer(session) as transfer:
        if offset and session.is_ascii:
            raise CommandFailed(555, NO_ASCII_RESTART)
        files = transfer.files
        file = await WholeFiles(files).open_file(path)
        if file is None:
            raise CommandFailed(550, "This is a directory")
        try:
            if offset > file.size:
                raise CommandFailed(554, f"Cannot resume at byte {offset}, because the file has {file.size} bytes")
            if offset < file.size:  # a file whose content is lost gets an error before the client creates its copy
                await file.load(offset)
            # Clients take a number of bytes in this form for the length, which is not known in ASCII mode.
            stream = await transfer.connect(
                "Sending the file in ASCII mode"
                if session.is_ascii
                else f"Sending the file ({file.size - offset} bytes)"
            )
            text = ToNetwork(allows_nul=session.settings.ascii_allows_nul) if session.is_ascii else None
            await _send(transfer, stream, file, offset, text)
        except (CommandFailed, *FILE_ERRORS):
            await files.abort(file)
            raise
        is_proxied = session.client.is_proxied
        if is_proxied and stream.is_tls:
            stream.notify_close()
        else:
            stream.shut_down()
        await stream.drain(*PATIENCE)
        transfer.close_later(partial(_await_delivery, files, file, is_proxied))
    return FtpReply(226, f"Sent {transfer.bytes} bytes")


async def _send(transfer: Transfer, stream: TlsStream, file: ReadFile, offset: int, text: ToNetwork | None) -> None:
    """Writes the file from the offset. The last piece is left unsent, so that `close_notify` arrives together with it.

    A client that knows the size may otherwise close before `close_notify` arrives, and its kernel would send a reset.
    """

    async def write(piece: memoryview) -> None:
        nonlocal offset
        data = piece if text is None else text.convert(piece)
        stream.write(data)
        offset += len(piece)
        transfer.bytes += len(data)
        if offset < file.size:
            await stream.drain(*PATIENCE)

    files = transfer.files
    if offset == file.size:
        await files.read(file, offset, 1)  # records that the client has asked for the end of the file
    while offset < file.size:
        if (parts := files.try_read(file, offset, MAX_DATA)) is not None:
            for part in parts:
                await write(part)
            continue
        start = offset
        content = await files.read(file, offset, MAX_DATA)
        async for piece in content:
            await write(piece)
        if offset - start < content.size:
            raise ConnectionLost("the transfer was interrupted")


async def _await_client(stream: TlsStream) -> None:
    """Waits for the client behind a proxy to answer `close_notify` or to close, and then sends the FIN."""
    with suppress(TooSlow):
        deadline = time.monotonic() + PROXIED_LIMIT_S
        while not stream.has_input and await stream.wait_for_input(deadline):
            pass
        deadline = time.monotonic() + RESET_GRACE_S
        while await stream.wait_for_input(deadline):
            pass
    stream.shut_down()


async def _await_delivery(files: FileSession, file: ReadFile, is_proxied: bool, stream: TlsStream) -> None:
    """Records the download as closed if the client shows that it has read everything."""
    with suppress(ConnectionLost):
        if is_proxied:
            await _await_client(stream)
        while True:
            unacknowledged = stream.unacknowledged_bytes()
            try:
                deadline = time.monotonic() + limits.STALL_LIMIT_S
                while await stream.wait_for_input(deadline):
                    pass
                break
            except TooSlow:
                if stream.unacknowledged_bytes() >= unacknowledged:
                    raise
        await stream.wait_until_acknowledged(*PATIENCE)
        if not (is_proxied and stream.has_closed_early):  # a proxy may acknowledge the rest only to discard it
            files.try_commit(file)


COMMANDS: dict[str, Handler] = {"RETR": retrieve}
