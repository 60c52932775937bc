"""Serves an Outbox by SFTP or FTPS. Each context manager yields the fields of a connection, as the API takes them."""

from __future__ import annotations

import asyncio
import posixpath
import stat
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from functools import cache, partial

import asyncssh

from tests.support.partners.outbox import HOME, ConnectionCut, Download, Offer, Outbox, absolute
from tests.support.partners.scripted import CA_PEM, HOST, PASSWORD, ScriptedServer, Session, server_context

LINK_TARGET = "/archive/of/the/partner"
_tls_context = cache(server_context)


class _Login(asyncssh.SSHServer):
    def password_auth_supported(self):
        return True

    def validate_password(self, username, password):
        return password == PASSWORD


class _SftpFiles(asyncssh.SFTPServer):
    """It overrides each request of a client that fetches files, because the base class uses the real file system."""

    def __init__(self, outbox: Outbox, channel) -> None:
        super().__init__(channel)
        self._outbox = outbox

    def map_path(self, path):
        raise asyncssh.SFTPOpUnsupported("The outbox does not support this request")

    def realpath(self, path):
        return absolute(path.decode()).encode()

    def stat(self, path, *, follows_links=True):
        if self._outbox.is_directory(path.decode()):
            return asyncssh.SFTPAttrs(permissions=stat.S_IFDIR | 0o755, size=0)
        return self._attributes(self._outbox.find(path.decode()), follows_links=follows_links)

    def lstat(self, path):
        return self.stat(path, follows_links=False)

    def fstat(self, download):
        return self._attributes(download.offer, follows_links=True)

    async def scandir(self, path):
        files, is_truncated = self._outbox.listing(path.decode())
        for name, offer in files.items():
            yield asyncssh.SFTPName(name.encode(), name.encode(), self._attributes(offer, in_listing=True))
        if is_truncated:  # SFTP has no other way to say so
            raise asyncssh.SFTPFailure("The directory has too many entries")

    def open(self, path, flags, attributes):
        return self._outbox.open(path.decode())

    def read(self, download, offset, size):
        try:
            return download.read(offset, size)
        except ConnectionCut:
            self._hang_up()

    def close(self, download):
        pass

    def mkdir(self, path, attributes):
        self._outbox.make_directory(path.decode())

    def remove(self, path):
        try:
            self._outbox.remove(path.decode())
        except ConnectionCut:
            self._hang_up()

    def rename(self, path, target):
        self._outbox.remove(path.decode(), target.decode())

    def _hang_up(self):
        self.channel.get_connection().abort()
        raise asyncssh.SFTPConnectionLost("The connection was cut")

    def _attributes(self, offer: Offer, *, follows_links: bool = False, in_listing: bool = False):
        mtime = self._outbox.mtime_of(offer, in_listing=in_listing)
        if offer.is_link and not follows_links:
            return asyncssh.SFTPAttrs(permissions=stat.S_IFLNK | 0o777, size=len(LINK_TARGET), atime=1, mtime=1)
        return asyncssh.SFTPAttrs(
            permissions=stat.S_IFREG | 0o644, size=self._outbox.size_of(offer), atime=mtime, mtime=mtime
        )


@contextmanager
def sftp_server(outbox: Outbox) -> Iterator[dict[str, str]]:
    key = asyncssh.generate_private_key("ssh-ed25519")
    started = Future()

    async def serve() -> None:
        stop = asyncio.Event()
        server = await asyncssh.listen(
            HOST,
            0,
            server_host_keys=[key],
            server_factory=_Login,
            gss_host=None,
            max_startups=None,
            config=None,
            sftp_factory=partial(_SftpFiles, outbox),
        )
        started.set_result((server.get_port(), partial(asyncio.get_running_loop().call_soon_threadsafe, stop.set)))
        await stop.wait()
        server.close()

    thread = threading.Thread(target=asyncio.run, args=(serve(),), daemon=True)
    thread.start()
    port, stop_server = started.result(60)
    try:
        yield {"url": f"sftp://u@{HOST}:{port}", "host_key": key.get_fingerprint(), "password": PASSWORD}
    finally:
        stop_server()
        thread.join()


class _FtpsFiles:
    """The commands that replace those of a ScriptedServer."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox

    def script(self) -> dict[str, Callable[[Session, str], object]]:
        commands = {
            "PWD": lambda *_: f'257 "{HOME}" is the current directory',
            "CWD": self._change_directory,
            "MLSD": partial(self._list, self._facts),
            "LIST": partial(self._list, self._long_line),
            "NLST": partial(self._list, lambda name, _: name),
            "MLST": self._describe,
            "SIZE": self._size,
            "MDTM": self._time,
            "RETR": self._retrieve,
            "DELE": self._delete,
            "RNFR": self._rename_from,
            "RNTO": self._rename_to,
            "MKD": self._make_directory,
        }
        return {verb: partial(self._answer, command) for verb, command in commands.items()}

    def _answer(self, command: Callable[[Session, str], str | None], session: Session, argument: str) -> str | None:
        directory = HOME if session.directory == "/" else session.directory
        try:
            return command(session, posixpath.join(directory, "" if argument == "-a" else argument))
        except OSError as error:
            return f"550 {error.strerror}"
        except ConnectionCut:
            return session.hang_up()

    def _change_directory(self, session: Session, path: str) -> str:
        if not self._outbox.is_directory(path):
            return "550 Not a directory"
        session.directory = absolute(path)
        return "250 OK"

    def _list(self, line_of: Callable[[str, Offer], str], session: Session, path: str) -> str:
        files, is_truncated = self._outbox.listing(path)
        reply = session.send("".join(f"{line_of(name, offer)}\r\n" for name, offer in files.items()).encode())
        return f"226 Output truncated to {len(files)} matches" if is_truncated else reply  # as Pure-FTPd does

    def _describe(self, _: Session, path: str) -> str:
        line = (
            f"Type=dir; {path}"
            if self._outbox.is_directory(path)
            else self._facts(path, self._outbox.find(path), in_listing=False)
        )
        return f"250-Listing\r\n {line}\r\n250 End"

    def _size(self, _: Session, path: str) -> str:
        size = self._outbox.size_of(self._outbox.find(path))
        return "502 Not implemented" if size is None else f"213 {size}"

    def _time(self, _: Session, path: str) -> str:
        mtime = self._outbox.mtime_of(self._outbox.find(path))
        return "502 Not implemented" if mtime is None else f"213 {_timestamp(mtime)}"

    def _retrieve(self, session: Session, path: str) -> str | None:
        offset = session.offset
        session.offset = 0
        download = self._outbox.open(path)
        if _send(session, download, offset):
            return "226 Done"
        return "426 Transfer aborted" if download.cut_at % 2 else session.hang_up()

    def _delete(self, _: Session, path: str) -> str:
        self._outbox.remove(path)
        return "250 Deleted"

    def _rename_from(self, session: Session, path: str) -> str:
        self._outbox.find(path)
        session.renamed = path
        return "350 Ready"

    def _rename_to(self, session: Session, path: str) -> str:
        self._outbox.remove(session.renamed, path)
        return "250 Renamed"

    def _make_directory(self, _: Session, path: str) -> str:
        self._outbox.make_directory(path)
        return "257 Created"

    def _facts(self, name: str, offer: Offer, *, in_listing: bool = True) -> str:
        if offer.is_link:
            return f"Type=OS.unix=slink:{LINK_TARGET};Size={len(LINK_TARGET)};Modify={_timestamp(1)}; {name}"
        size = self._outbox.size_of(offer)
        mtime = self._outbox.mtime_of(offer, in_listing=in_listing)
        return (
            "Type=file;"
            + ("" if size is None else f"Size={size};")
            + ("" if mtime is None else f"Modify={_timestamp(mtime)};")
            + f" {name}"
        )

    def _long_line(self, name: str, offer: Offer) -> str:
        if offer.is_link:
            return f"lrwxrwxrwx 1 owner group {len(LINK_TARGET):8} Jan  1  1970 {name} -> {LINK_TARGET}"
        day = time.strftime("%b %d  %Y", time.gmtime(self._outbox.mtime_of(offer, in_listing=True) or 0))
        return f"-rw-r--r-- 1 owner group {self._outbox.size_of(offer) or 0:8} {day} {name}"


def _send(session: Session, download: Download, offset: int) -> bool:
    """Sends a file on a data connection. Returns False if that was cut."""
    with session.accept() as data:
        try:
            while piece := download.read(offset, 1 << 16):
                data.sendall(piece)
                offset += len(piece)
        except ConnectionCut:
            return False
        data.unwrap()
    return True


def _timestamp(mtime: int) -> str:
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(mtime))


@contextmanager
def ftps_server(outbox: Outbox, style: str = "mlsd") -> Iterator[dict[str, str]]:
    """`style` is the format of listings: "mlsd" or "unix"."""
    with ScriptedServer(_tls_context()) as server:
        server.style, server.script = style, _FtpsFiles(outbox).script()
        yield {"url": f"ftps://u@{HOST}:{server.endpoint.port}", "ca": CA_PEM, "password": PASSWORD}


SERVERS = {"sftp": sftp_server, "ftps": ftps_server, "ftps without MLSD": partial(ftps_server, style="unix")}
