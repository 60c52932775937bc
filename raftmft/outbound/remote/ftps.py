"""The client of a partner's FTPS server.

Commands name files by absolute paths, so that no name is taken for an option or a home directory. A listing is
requested after CWD, because servers expand wildcards in the argument of LIST.

The code 550 can mean "does not exist" or "not permitted". Where its text does not say which, the parent directory is
checked.

The control connection is opened again if the server has closed it in a pause or during a long transfer, and after a
transfer was abandoned, because servers do not agree on the replies to ABOR.
"""

from __future__ import annotations

import posixpath
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress

from raftmft.outbound.ftps import parsing
from raftmft.outbound.ftps.data import DataConnection
from raftmft.outbound.ftps.parsing import Kind, Listed
from raftmft.outbound.remote import checks, dialing
from raftmft.outbound.remote.base import CannotResume, Entry, FileError, NotFound, OnPassed, RemoteError, Step
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.remote.ftps_control import UNKNOWN_COMMAND, Control, Refused, Reply, can_send

ENTRIES_PER_BATCH = 32
_BUSY = 450
_VSFTPD_NO_FILE = "Could not get file size."
_VSFTPD_NOT_LISTED = "failed to open directory"


class FtpsRemote:
    """A Remote (base.py), with further methods for pushing."""

    def __init__(self, endpoint: Endpoint, on_passed: OnPassed) -> None:
        self._endpoint = endpoint
        self._trust = dialing.Trust(endpoint)
        self._control = Control(endpoint, self._trust, on_passed)
        self._has_mlsd = bool({"MLST", "MLSD"} & self._control.features)
        self._has_mlst = "MLST" in self._control.features
        self._omits_close_notify = False
        home = self._control.home
        self._directory = checks.joined(home if home.startswith(b"/") else b"", checks.directory_of(endpoint))

    def check_directory(self) -> str:
        """See Remote."""
        self._begin(Step.DIRECTORY)
        with self._inside(self._directory):
            return checks.shown(self._directory)

    def entries(self, directory: bytes) -> Iterator[Entry]:
        """See Remote."""
        path = self._begin(Step.LIST, directory)
        bounds = checks.ListingBounds(path)
        listing = [listed for listed in self._list(path, bounds) if listed.kind != Kind.OTHER]
        for start in range(0, len(listing), ENTRIES_PER_BATCH):
            bounds.count(0, 0)
            yield from self._completed(path, listing[start:start + ENTRIES_PER_BATCH])

    def stat(self, path: bytes) -> Entry | None:
        """See Remote."""
        return self._look_up(self._begin(Step.TRANSFER, path))

    def read(self, path: bytes, expected: Entry, offset: int = 0) -> Generator[bytes, None, None]:
        """See Remote."""
        whole = self._begin(Step.TRANSFER, path)
        checks.require(whole, self._look_up(whole), expected)
        position = offset
        is_too_long = False
        try:
            data = self._control.open_data("RETR", whole, offset)
        except Refused as refused:
            checks.require(whole, self._look_up(whole), expected)
            error = self._refusal("read", whole, refused.reply)
            raise (CannotResume(str(error)) if offset and refused.reply.code != _BUSY else error) from None
        if data:
            with self._transferring(data):
                while piece := data.receive():
                    position += len(piece)
                    if is_too_long := offset > 0 and position > expected.size:  # REST may have been ignored
                        self._control.close()
                        break
                    yield piece
        reply = None
        if data and not is_too_long:
            data.finish(is_upload=False)
            with suppress(RemoteError):  # the size and the second look at the file show whether it is complete
                reply = self._control.final_reply()
        found = self.stat(path)
        if data is None:
            is_complete = position == expected.size
        elif reply is None:
            is_complete = position == expected.size > 0
        else:
            is_complete = reply.is_ok and (position == expected.size or data.has_close_notify
                                           or self._omits_close_notify)
        if is_complete:
            return checks.require_unless_gone(whole, found, expected)
        checks.require(whole, found, expected)
        if is_too_long:
            raise CannotResume(f"the server does not send {checks.shown(whole)} from an offset")
        answer = f" ({self._control.shown(reply)})" if reply else ""
        amount = f"{position} of the {expected.size}" if position < expected.size else str(position)
        raise FileError(f"the server sent {amount} bytes of {checks.shown(whole)}{answer}, and the transfer did not "
                        "end properly; check the network and the server's log")

    def delete(self, path: bytes, expected: Entry) -> None:
        """See Remote."""
        checks.require(self.path_of(path), self.stat(path), expected)
        self.remove(path)

    def move(self, path: bytes, target: bytes, expected: Entry) -> None:
        """See Remote. FTP's rename usually replaces a file, so one that appears just after the check is not safe."""
        self.make_directories(posixpath.dirname(target))
        is_taken = self.stat(target) is not None
        checks.require(self.path_of(path), self.stat(path), expected)
        if is_taken:
            raise checks.exists(self.path_of(target))
        self.rename(path, target)

    def close(self) -> None:
        """See Remote."""
        self._control.quit()

    def path_of(self, path: bytes) -> bytes:
        """Returns the path that is sent to the server."""
        return checks.joined(self._directory, path)

    def remove(self, path: bytes) -> None:
        """Deletes a file without comparing it. Raises FileError."""
        path = self._begin(Step.TRANSFER, path)
        if not (reply := self._control.ask("DELE", path)).is_ok:
            raise self._refusal("delete", path, reply) if self._look_up(path) else checks.not_found(path)

    def rename(self, path: bytes, target: bytes) -> None:
        """Renames a file. Whether that replaces `target` depends on the server. Raises FileError."""
        old, new = self._begin(Step.TRANSFER, path), self.path_of(target)
        if (reply := self._control.ask("RNFR", old)).code == 350:
            reply = self._control.ask("RNTO", new)
        if not reply.is_ok:
            raise self._refusal("rename", old, reply)

    def make_directories(self, path: bytes) -> None:
        """Tries to create a directory and its parents. A drop box may refuse that and still take files."""
        path = self._begin(Step.TRANSFER, path)
        missing = []
        while path.strip(b"/") and not self._is_directory(path):
            missing.append(path)
            path = posixpath.dirname(path)
        for directory in reversed(missing):
            self._control.ask("MKD", directory)

    @contextmanager
    def storing(self, path: bytes, offset: int = 0) -> Iterator[DataConnection]:
        """Yields the connection for a file's content from `offset`. Raises CannotResume or FileError if it is refused.

        The server is told that the file is complete only if the block ends without an exception.
        """
        path = self._begin(Step.TRANSFER, path)
        try:
            data = self._control.open_data("STOR", path, offset)
        except Refused as refused:
            error = self._refusal("store", path, refused.reply)
            raise (CannotResume(str(error)) if offset else error) from None
        if data is None:
            raise self._control.failure("the server closed the data connection; check the server's log")
        with self._transferring(data):
            try:
                yield data
            except ConnectionError:  # the server may have a reason, such as a full disk
                data.close()
                if not (reply := self._control.final_reply()).is_ok:
                    raise self._refusal("store", path, reply) from None
                raise
        data.finish(is_upload=True)
        if not (reply := self._control.final_reply()).is_ok:
            raise self._refusal("store", path, reply)

    def _begin(self, step: Step, path: bytes = b"") -> bytes:
        """Makes sure that there is a control connection, and returns the whole path."""
        if not self._control.is_alive():
            self._control = Control(self._endpoint, self._trust, lambda step, detail: None)
        self._control.step = step
        return self.path_of(path)

    @contextmanager
    def _transferring(self, data: DataConnection) -> Iterator[None]:
        """Abandons the transfer after an exception. The caller finishes it otherwise."""
        try:
            yield
        except OSError as error:
            raise self._control.lost(error, "data connection") from None
        except BaseException:
            self._control.close()
            raise
        finally:
            if self._control.is_closed:
                data.close()

    def _refusal(self, verb: str, path: bytes, reply: Reply) -> FileError:
        is_full = reply.code in (452, 552)
        advice = "check the disk space and the quota there" if is_full else "check the user's rights on the server"
        return FileError(f"the server refuses to {verb} {checks.shown(path)} ({self._control.shown(reply)}); {advice}")

    def _change_to(self, path: bytes) -> Reply:
        return self._control.ask("CWD", path) if path else Reply(250, "")

    def _return_home(self) -> None:
        """Servers whose paths do not begin with a slash, such as those of mainframes, get relative paths."""
        control = self._control
        if not control.is_closed and not self._directory.startswith(b"/"):
            if not control.home or not control.ask("CWD", control.home).is_ok:
                self._control.close()
                self._begin(control.step)

    def _is_directory(self, path: bytes) -> bool:
        if (is_directory := self._change_to(path).is_ok) and path:
            self._return_home()
        return is_directory

    @contextmanager
    def _inside(self, path: bytes) -> Iterator[None]:
        if not (reply := self._change_to(path)).is_ok:
            raise checks.not_found(path) if self._is_missing(path, reply) else self._refusal("open", path, reply)
        try:
            yield
        finally:
            if path:
                self._return_home()

    def _is_missing(self, path: bytes, reply: Reply) -> bool:
        """Whether a refusal means that the name does not exist. Returns False if that cannot be established."""
        text = _without(path, reply)
        if parsing.says_missing(text) or parsing.says_denied(text) or reply.is_temporary:
            return parsing.says_missing(text)
        with suppress(FileError):
            return self._in_parent(path) is None
        return False

    def _in_parent(self, path: bytes) -> Listed | None:
        """Finds a name in the listing of its directory. Raises FileError if that cannot be listed."""
        parent, name = posixpath.split(path)
        if not name:
            return Listed(name, Kind.DIRECTORY)
        with suppress(NotFound):
            return next((each for each in self._list(parent, checks.ListingBounds(parent)) if each.name == name), None)
        return None

    def _look_up(self, path: bytes) -> Entry | None:
        parent, name = posixpath.split(path)
        reply = self._control.ask("MLST" if self._has_mlst else "SIZE", path)
        if self._has_mlst and reply.code in UNKNOWN_COMMAND:
            self._has_mlst = False
            return self._look_up(path)
        listed = None
        if reply.is_ok and self._has_mlst:
            lines = reply.text.encode("latin-1").split(b"\n")[1:2]
            listed = parsing.facts_of(b"".join(lines).removeprefix(b"250-").removeprefix(b" "))
        elif reply.is_ok and (size := parsing.size_of(reply.text)) is not None:
            if (time_reply := self._control.ask("MDTM", path)).is_temporary:  # it must not change the file's identity
                raise self._refusal("check", path, time_reply)
            return Entry(name, False, size, _time_in(time_reply))
        elif parsing.says_missing(_without(path, reply)):
            return None
        elif not reply.is_ok and (parsing.says_denied(_without(path, reply)) or reply.is_temporary):
            raise self._refusal("check", path, reply)
        elif self._is_directory(path):
            return Entry(name, True, 0, None)
        elif reply.text == _VSFTPD_NO_FILE and self._is_directory(parent):  # saves a listing for each missing name
            return None
        listed = listed or self._in_parent(path)
        if listed is None or listed.kind == Kind.OTHER:
            return None
        return next(self._completed(parent, [listed._replace(name=name)]), None)

    def _completed(self, directory: bytes, batch: list[Listed]) -> Iterator[Entry]:
        """Asks for what the listing does not show, or shows differently from `stat`."""
        paths = {listed: posixpath.join(directory, listed.name) for listed in batch}
        lacking = [listed for listed in batch if listed.kind != Kind.DIRECTORY and can_send(paths[listed])
                   and b"/" not in listed.name and (listed.size is None or listed.mtime is None)]
        replies = self._control.ask_all([(verb, paths[listed]) for listed in lacking for verb in ("SIZE", "MDTM")])
        answers = {listed: (replies[2 * index], replies[2 * index + 1]) for index, listed in enumerate(lacking)}
        for listed in batch:
            size, mtime = listed.size, listed.mtime
            if listed in answers:
                size_reply, time_reply = answers[listed]
                if size_reply.is_ok:
                    size = parsing.size_of(size_reply.text)
                mtime = _time_in(time_reply) if mtime is None else mtime
            is_unclear = listed.kind == Kind.UNKNOWN and size is None and listed in answers
            if listed.kind == Kind.DIRECTORY or (is_unclear and self._is_directory(paths[listed])):
                yield Entry(listed.name, True, 0, None)
            else:
                yield Entry(listed.name, False, size or 0, mtime)

    def _list(self, path: bytes, bounds: checks.ListingBounds) -> list[Listed]:
        with self._inside(path):
            try:
                listing = self._list_here(bounds)
            except Refused as refused:
                raise self._refusal("list", path, refused.reply) from None
        return [listed for listed in listing if listed.name not in (b"", b".", b"..")]

    def _list_here(self, bounds: checks.ListingBounds) -> list[Listed]:
        if self._has_mlsd:
            try:
                listing = [parsing.facts_of(line) for line in self._lines("MLSD", b"", bounds)]
                if None not in listing:
                    return [listed for listed in listing if listed]
            except Refused as refused:
                if refused.reply.code not in UNKNOWN_COMMAND:
                    raise
            self._has_mlsd = self._has_mlst = False
        lines: list[bytes] = []
        with suppress(Refused):  # Without -a, names that begin with a dot are hidden. Some servers take it for a name.
            lines = self._lines("LIST", b"-a", bounds)
        long_listing = parsing.long_listing_of(lines or self._lines("LIST", b"", bounds))
        if long_listing is not None:
            return long_listing
        return [Listed(name.removeprefix(b"./"), Kind.UNKNOWN) for name in self._lines("NLST", b"", bounds)]

    def _lines(self, verb: str, argument: bytes, bounds: checks.ListingBounds) -> list[bytes]:
        """Returns a listing. One that lacks close_notify is requested again, unless this server never sends that."""
        listing, is_clean = self._receive_listing(verb, argument, bounds)
        if not is_clean and not self._omits_close_notify:
            second, is_clean = self._receive_listing(verb, argument, bounds)
            self._omits_close_notify = not is_clean and second == listing
            listing = second if is_clean else max(listing, second, key=len)
        if not is_clean and listing and not listing.endswith(b"\n"):
            raise self._control.failure("the listing was cut off; check the network and the server's log")
        return parsing.lines_of(listing)

    def _receive_listing(self, verb: str, argument: bytes, bounds: checks.ListingBounds) -> tuple[bytes, bool]:
        try:
            data = self._control.open_data(verb, argument)
        except Refused as refused:
            if parsing.says_missing(refused.reply.text):  # how ProFTPD and others report an empty directory
                return b"", True
            raise
        if data is None:
            return b"", True
        bounds.restart_counting()
        listing = bytearray()
        with self._transferring(data):
            while piece := data.receive():
                bounds.count(piece.count(b"\n"), len(piece))
                listing += piece
        data.finish(is_upload=False)
        reply = self._control.final_reply()
        if _VSFTPD_NOT_LISTED in reply.text or reply.code == 550:
            raise Refused(reply)
        if not reply.is_ok:
            raise self._control.failure(f"the listing failed ({self._control.shown(reply)}); check the firewalls for "
                                        "the server's passive ports, and the server's log")
        return bytes(listing), data.has_close_notify


def _time_in(reply: Reply) -> int | None:
    return parsing.time_of(reply.text) if reply.is_ok else None


def _without(path: bytes, reply: Reply) -> str:
    """Returns the text of a reply without the path that it repeats, whose words must not be taken for the reason."""
    text = reply.text.replace(path.decode("latin-1"), "", 1)
    name = posixpath.basename(path).decode("latin-1")
    return text.removeprefix(f"{name}:").removesuffix(f": {name}")
