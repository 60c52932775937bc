"""Streams files as a zip archive. Entries are stored without compression, and use ZIP64 where they need it.

Each file is opened like any other download, so its rights are checked and it is audited. A file that the user may not
read is named in a text file at the end of the archive. Any other failure cuts the connection before the central
directory, so that neither the HTTP client nor the extracting program takes the archive for complete.
"""

from __future__ import annotations

import asyncio
import logging
import stat
import time
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, cast

from raftmft.core.fs.commands import ArchivedFile
from raftmft.errors import RaftmftError
from raftmft.files.failures import message_of
from raftmft.files.handles import ReadFile
from raftmft.files.session import FileSession
from raftmft.files.whole_files import WholeFiles
from raftmft.logs.lines import fields
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.files.downloads import send_content
from raftmft.protocols.https.files.formats import attachment_headers
from raftmft.protocols.https.files.zip_plan import (
    MAX_ENTRIES,
    REPORT_NAME,
    Planned,
    ZipPlan,
    concerns_one_path,
    plan_of,
)
from raftmft.protocols.https.http.heads import checked_path, parse_query
from raftmft.protocols.https.http.messages import HttpError, HttpReply, HttpRequest

log = logging.getLogger(__name__)

FORM_TYPE = "application/x-www-form-urlencoded"
MAX_FORM_BYTES = 1 << 20

# These limit the archives that a worker sends at the same time, because each keeps a list of its entries in memory.
MAX_ARCHIVES = 16
MAX_ARCHIVES_OF_USER = 4

DIRECTORIES_PER_STEP = 256
"""The number of directory entries that are written before other tasks may run."""
JOINED_BYTES = 16 << 10
"""Headers and small files are joined into pieces of about this size. Larger content is sent without a copy."""
_FIRST_DOS_TIME_S = 315_532_800
_LAST_DOS_TIME_S = 4_354_819_198
_in_progress: list[tuple[int, bool]] = []
"""For each archive that this worker is sending: the uid, and whether it is for the visitor of a link. Visitors are
counted separately, so that they cannot use up the owner's limit.
"""


async def get_zip(request: HttpRequest, scope: RequestScope) -> None:
    """Answers GET and POST. The field `dir` is a directory, and each field `name` selects one of its entries."""
    with _counted((scope.files.user.uid, bool(scope.base))):
        seen, selection = await _selection_of(request)
        whole = WholeFiles(scope.files)
        path = scope.path(seen)
        directory = await (whole.describe(path) if selection else whole.describe_readable(path, is_download=True))
        if directory.entry is None or directory.entry.kind != "dir":
            raise HttpError(404, "dir must be a directory; select files in it with name", "not_found")
        headers = attachment_headers(_archive_name(seen, selection), "application/zip")
        if request.method == "HEAD":
            return await (await request.respond(200, headers)).finish()
        plan = await plan_of(whole, directory, selection)
        if selection and not plan.entries:
            raise HttpError(
                404, f"none of the selected names can be put into an archive: {plan.left_out[0]}", "not_found"
            )
        if scope.before_archive is not None:
            files = [entry.path for batch in plan.batches() for entry in batch]
            plan.remove(await scope.before_archive(directory.path, files))
        elif scope.before_download is not None:
            await scope.before_download(path, None)
        await _Archive(scope.files, await request.respond(200, headers), plan).send()


class _Output:
    """The unseekable file into which zipfile writes. It keeps views of the content until `send`."""

    def __init__(self, reply: HttpReply) -> None:
        self._reply = reply
        self._pieces: list[bytearray | memoryview] = []

    def write(self, data: bytes | memoryview) -> int:
        """Accepts bytes, which must not change until they are sent."""
        last = self._pieces[-1] if self._pieces else None
        if len(data) >= JOINED_BYTES:
            self._pieces.append(memoryview(data))
        elif isinstance(last, bytearray) and len(last) < JOINED_BYTES:
            last += data
        else:
            self._pieces.append(bytearray(data))
        return len(data)

    def flush(self) -> None:
        """Does nothing, because zipfile cannot wait."""

    async def send(self) -> None:
        """Sends what was written."""
        pieces = self._pieces
        self._pieces = []
        for piece in pieces:
            await self._reply.write(piece)


class _Archive:
    """One archive that is being sent."""

    def __init__(self, files: FileSession, reply: HttpReply, plan: ZipPlan) -> None:
        self._files = files
        self._whole = WholeFiles(files)
        self._reply = reply
        self._plan = plan
        self._output = _Output(reply)
        self._zip = zipfile.ZipFile(cast(IO[bytes], self._output), "w")
        self._sent: list[ArchivedFile] = []

    async def send(self) -> None:
        """Sends the archive, and records for each of its files whether the client has received it."""
        is_delivered = False
        try:
            await self._add_directories()
            for entries in self._plan.batches():
                await self._add_files(entries)
            self._add_report()
            self._zip.close()
            await self._output.send()
            await self._reply.finish()
            is_delivered = await self._reply.is_delivered()
        finally:
            try:
                await self._whole.end_archive(self._sent, is_delivered=is_delivered)
            except RaftmftError as error:  # the downloads stay incomplete, so no rule deletes their files
                log.warning(
                    "could not record the end of a zip archive: %s", error, extra=fields(**self._files.user.about)
                )

    async def _add_directories(self) -> None:
        directories = [entry for entry in self._plan.entries if entry.name.endswith("/")]
        for number, entry in enumerate(directories, 1):
            self._zip.writestr(_info(entry.name, entry.mtime, stat.S_IFDIR | 0o755), b"")
            if number % DIRECTORIES_PER_STEP == 0:
                await asyncio.sleep(0)
        await self._output.send()

    async def _add_files(self, entries: list[Planned]) -> None:
        """After an error, the files that are still open are closed with the session."""
        for entry, opened in zip(entries, await self._whole.open_files([one.path for one in entries]), strict=True):
            if isinstance(opened, ReadFile):
                await self._add_file(entry, opened)
            elif opened is None:
                self._plan.leave_out(entry.name, "it has become a directory")
            elif isinstance(opened, Exception) and concerns_one_path(opened):
                self._plan.leave_out(entry.name, message_of(opened))
            else:
                raise opened

    async def _add_file(self, entry: Planned, file: ReadFile) -> None:
        info = _info(entry.name, file.attrs.mtime or 0, stat.S_IFREG | 0o644)
        info.file_size = file.size  # zipfile decides by this whether the entry needs ZIP64
        with self._zip.open(info, "w") as member:

            async def write(data: memoryview) -> None:
                member.write(data)
                await self._output.send()

            await send_content(self._files, file, 0, file.size, write)
        self._sent.append(self._whole.close_archived(file, entry.path))

    def _add_report(self) -> None:
        if self._plan.left_out:
            lines = ["These files and directories are not in the archive:", "", *self._plan.left_out, ""]
            name = self._plan.top_names.add(REPORT_NAME.encode())
            self._zip.writestr(_info(name, int(time.time()), stat.S_IFREG | 0o644), "\r\n".join(lines))


def _info(name: str, mtime: int, mode: int) -> zipfile.ZipInfo:
    """Returns an entry's header. A zip's own times are local, so an extended timestamp adds the exact one."""
    info = zipfile.ZipInfo(name, time.gmtime(max(_FIRST_DOS_TIME_S, min(mtime, _LAST_DOS_TIME_S)))[:6])
    info.external_attr = mode << 16 | (0x10 if stat.S_ISDIR(mode) else 0)
    if mtime < 1 << 31:
        info.extra = b"UT\x05\x00\x01" + mtime.to_bytes(4, "little")
    return info


@contextmanager
def _counted(who: tuple[int, bool]) -> Iterator[None]:
    if len(_in_progress) >= MAX_ARCHIVES or _in_progress.count(who) >= MAX_ARCHIVES_OF_USER:
        raise HttpError(
            429, "too many zip archives are being sent; try again when one has finished", "limit", {"retry-after": "10"}
        )
    _in_progress.append(who)
    try:
        yield
    finally:
        _in_progress.remove(who)


async def _selection_of(request: HttpRequest) -> tuple[bytes, list[bytes]]:
    """Returns the directory and the selected names, from the query and from a form."""
    texts = request.query_fields + (await _form_fields(request) if request.method == "POST" else [])
    given = [(key, value.encode("utf-8", "surrogateescape")) for key, value in texts]
    selection = [value for key, value in given if key == "name"]
    if any(name in (b"", b".", b"..") or b"/" in name or b"\0" in name for name in selection):
        raise HttpError(400, "each name must be that of an entry of dir, without slashes", "invalid")
    return checked_path(dict(given).get("dir", b"/")), selection


async def _form_fields(request: HttpRequest) -> list[tuple[str, str]]:
    media_type = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if request.content_length != 0 and media_type != FORM_TYPE:
        raise HttpError(415, f"the body must be a form ({FORM_TYPE})", "invalid")
    return parse_query(await request.read_all(MAX_FORM_BYTES), MAX_ENTRIES)


def _archive_name(directory: bytes, selection: list[bytes]) -> bytes:
    return ((selection[0] if len(selection) == 1 else directory.rstrip(b"/").rpartition(b"/")[2]) or b"files") + b".zip"
