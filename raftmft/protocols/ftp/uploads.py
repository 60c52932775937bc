"""STOR, APPE and STOU. Without a size from ALLO, only the way in which an upload ends shows that it is whole."""

from __future__ import annotations

import secrets
import time

from raftmft.files.errors import FILE_ERRORS, FileError, Reason
from raftmft.files.handles import REPLACE, WriteMode
from raftmft.files.limits import MAX_DATA
from raftmft.files.stream_upload import APPEND, CONTINUE, CREATE, StreamUpload
from raftmft.files.whole_upload import note_sent_name
from raftmft.protocols.ftp import arguments, limits, repeats, unclean_close
from raftmft.protocols.ftp.default_type import ConversionDetector
from raftmft.protocols.ftp.line_endings import FromNetwork
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.ftp.session import FtpSession, Handler
from raftmft.protocols.ftp.transfer import Transfer
from raftmft.protocols.tls import RECORD_BYTES, ConnectionLost, TlsStream, TooSlow
from raftmft.wire.client_guesses import Guess

PIECE_BYTES = MAX_DATA // RECORD_BYTES * RECORD_BYTES

# An upload waits GRACE_SHARE of its duration, within these limits, for an ABOR, or for the end of the control
# connection, that its end has overtaken.
GRACE_SHARE = 0.02
LEAST_GRACE_S = 0.001
MAX_GRACE_S = 0.1

FIRST_BLOCK = WriteMode(create=True, truncate=True, append=True)
"""For a STOR after REST 0, with which clients such as fsspec begin a file in blocks (core/fs/blocks.py)."""
NO_ASCII_RESTART = "A transfer cannot be resumed in ASCII mode; use binary mode (TYPE I), or start again"


async def store(session: FtpSession, argument: bytes) -> FtpReply:
    """STOR: replaces a file or, after REST, continues it."""
    has_blocks = session.follows_rest and Guess.ANNOUNCES_BLOCKS.applies_to(session.client.software)
    return await _upload(session, session.path(argument), FIRST_BLOCK if has_blocks else REPLACE, "Send the file")


async def append(session: FtpSession, argument: bytes) -> FtpReply:
    """APPE: appends to a file or a partial upload, or creates the file."""
    return await _upload(session, session.path(argument), APPEND, "Send the file")


async def store_unique(session: FtpSession, argument: bytes) -> FtpReply:
    """STOU: creates a file with a new name, which the reply 150 gives (RFC 1123, 4.1.2.9)."""
    stem, extension = arguments.stem_and_extension(argument)
    name = b"%s.%s%s" % (stem, secrets.token_hex(6).encode(), extension)
    session.restart_offset = 0
    return await _upload(
        session, session.path(name), CREATE, b"FILE: " + session.shown(name), sent_name=argument.rpartition(b"/")[2]
    )


async def _upload(
    session: FtpSession, path: bytes, how: WriteMode, announcement: str | bytes, *, sent_name: bytes = b""
) -> FtpReply:
    offset = session.restart_offset
    session.restart_offset = 0
    announced = session.announced_bytes
    session.announced_bytes = None
    async with Transfer(session, is_upload=True) as transfer:
        if offset and session.is_ascii:
            await transfer.files.report_refused_upload(path, FileError(Reason.INVALID, NO_ASCII_RESTART))
            raise CommandFailed(555, NO_ASCII_RESTART)
        if sent_name not in (b"", b".", b".."):
            await note_sent_name(transfer.files, path, sent_name)
        await repeats.before_upload(session, path, truncates=how.truncate and not offset)
        async with StreamUpload(
            transfer.files, path, CONTINUE if offset else how, offset=offset, is_resumable=not session.is_ascii
        ) as upload:
            if announced:
                upload.announce(announced, is_text=session.is_ascii)
            try:
                stream = await transfer.connect(announcement)
            except CommandFailed as failure:
                upload.explain_interruption(str(failure))
                raise
            began_s = time.monotonic()
            text = FromNetwork(allows_nul=session.settings.ascii_allows_nul) if session.is_ascii else None
            detector = None if session.has_sent_type else ConversionDetector(announced)
            try:
                if stream.has_skipped_handshake:
                    await unclean_close.confirm_empty(session, transfer, upload)
                if not await _receive(transfer, stream, upload, text, detector):
                    await unclean_close.confirm_whole(session, transfer)
                if detector is not None:
                    detector.check()
            except ConnectionLost as error:
                if not transfer.is_interrupted:
                    upload.explain_interruption(str(error), is_timeout=isinstance(error, TooSlow))
                raise
            except FILE_ERRORS:
                transfer.close_later()  # after a reset, most clients would not read the reply that gives the reason
                raise
            transfer.close_later()
            grace_s = min(MAX_GRACE_S, (time.monotonic() - began_s) * GRACE_SHARE)
            await transfer.settle(grace_s if grace_s >= LEAST_GRACE_S else 0)
            await upload.commit()
    repeats.note_stored(session, path)
    return FtpReply(226, f"Stored {transfer.bytes} bytes")


async def _receive(
    transfer: Transfer,
    stream: TlsStream,
    upload: StreamUpload,
    text: FromNetwork | None,
    detector: ConversionDetector | None,
) -> bool:
    """Writes what arrives. Returns False if only `close_notify` is missing, and raises ConnectionLost after a cut."""
    buffer = memoryview(bytearray(PIECE_BYTES))
    stream.is_bulk = is_clean = True
    try:
        while size := await stream.receive_into(buffer, time.monotonic() + limits.STALL_LIMIT_S):
            transfer.bytes += size
            if detector is not None:
                detector.feed(buffer[:size])
                upload.leaves_partial = not detector.looks_converted  # the client would resume at the wrong byte
            await upload.write(buffer[:size] if text is None else memoryview(text.convert(buffer[:size])))
    except TooSlow:
        raise TooSlow(f"nothing has arrived for {limits.STALL_LIMIT_S:g} seconds") from None
    except ConnectionLost:
        if not stream.has_bare_fin:
            ending = "was reset" if stream.is_lost else "ended within a TLS record"
            raise ConnectionLost(f"the data connection {ending}, so the file was not published") from None
        is_clean = False
    if text is not None:
        await upload.write(memoryview(text.finish()))
    return is_clean


COMMANDS: dict[str, Handler] = {"STOR": store, "APPE": append, "STOU": store_unique}
