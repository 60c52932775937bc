"""Resolves a client's paths, and reports what this session sees there.

A session sees its own unpublished upload if there is one, and otherwise the node's answer (docs/reference/uploads.md,
"What each session sees of a name"). Only the node knows where a name leads, because of links and renames by other
sessions. While the session has uploads open, each lookup therefore asks whether the path leads to one of them.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto

from raftmft.files import operation_ids
from raftmft.files.attrs import DiskSpace, FileAttrs, attrs_of
from raftmft.files.errors import FileError, Reason, Refused
from raftmft.files.handles import DirectoryHandle
from raftmft.files.node_link import NodeLink
from raftmft.files.overlap import request_in_turn
from raftmft.files.paths import BadPath, Path, parse_path
from raftmft.files.user_session import UserSession
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.message import WorkerRequest
from raftmft.wire.worker.names import HIDDEN_SIZE, Found, ListDirectory, Stat, StatSpace

PAGE_NAMES = 500
MAX_TURNS = 40
"""Limits how often a path may use ".." after a name, because each time needs a request to the node."""


class Slash(Enum):
    """What a path with a trailing slash must lead to."""

    THERE = auto()
    """Anything that exists, and ".." may follow it. OpenSSH's server treats the path of REALPATH this way."""
    FOLLOWED = auto()
    """A directory, or a link to one, which is then followed."""
    ITSELF = auto()
    """A directory and not a link. This is for operations that change names."""
    IGNORED = auto()
    """The slash is not checked, for example because the directory is about to be created."""


class Lookup:
    """Looks up names for one session."""

    def __init__(self, link: NodeLink, session: UserSession) -> None:
        self._link = link
        self._session = session

    async def ask[Reply](self, request: WorkerRequest[Reply]) -> Reply:
        """Returns the node's reply to a request that is sent for the client operation being served."""
        if self._session.overlapping.used:
            return await request_in_turn(self._link, request, operation_ids.present())
        return await self._link.request(request, operation_ids.present())

    async def resolve(self, raw: bytes, slash: Slash = Slash.FOLLOWED) -> Path:
        """Returns the names of a client's path, without "..". An empty path is the start directory.

        As in a file system, ".." leads to the parent of the preceding directory after following links. Both ".." and a
        trailing slash are refused after anything but a directory.
        """
        names, is_directory = parse_path(raw, self._session.start_directory)
        known: Path = ()
        turns = 0
        while b".." in names:
            up = names.index(b"..")
            if up:
                turns += 1
                if turns > MAX_TURNS:
                    raise BadPath(f'a path may use ".." after a name at most {MAX_TURNS} times')
                known = (await self._there(known + names[:up], slash if slash == Slash.THERE else Slash.FOLLOWED)).path
            known = known[:-1]
            names = names[up + 1 :]
        if names and is_directory and slash != Slash.IGNORED:
            return (await self._there(known + names, slash)).path
        return known + names

    async def look_at_directory(self, raw: bytes) -> Found:
        """Like `resolve` and then `look` for a path with a trailing slash, with one request for both."""
        return await self._there(await self.resolve(raw, Slash.IGNORED), Slash.FOLLOWED)

    async def _there(self, path: Path, slash: Slash) -> Found:
        answer = await self.look(path, follow=slash != Slash.ITSELF)
        if answer.entry is None or (answer.entry.kind != "dir" and slash != Slash.THERE):
            raise FileError(Reason.NOT_FOUND)
        return answer

    async def look(self, path: Path, *, follow: bool = True) -> Found:
        """Returns where a path leads and what is there."""
        return await self.ask(Stat(self._session.id, path, follow, [upload.id for upload in self._session.uploads()]))

    async def own_at(self, path: Path, *, follow: bool = True) -> Upload | None:
        """Returns the session's own upload that a path leads to, or None if there is none or the path is invalid."""
        if not self._session.uploads():
            return None
        try:
            return self._session.upload((await self.look(path, follow=follow)).upload)
        except Refused:
            return None  # the operation that follows is refused for the same reason, and reports it

    def attrs_in(self, answer: Found) -> FileAttrs:
        """Returns the attributes of the session's own upload that was found, or otherwise of the published entry."""
        own = self._session.upload(answer.upload)
        if own is not None:
            return own.present_attrs(self._session.uid)
        if answer.entry is None:
            raise FileError(Reason.NOT_FOUND)
        return attrs_of(answer.entry)

    async def read_link(self, path: Path) -> bytes:
        """Returns the target of a symbolic link, exactly as it was given. The node withholds that of a blocked link."""
        entry = (await self.look(path, follow=False)).entry
        if entry is None:
            raise FileError(Reason.NOT_FOUND)
        if entry.kind != "link":
            raise FileError(Reason.INVALID)
        if not entry.target:
            raise FileError(Reason.PERMISSION_DENIED, "this symbolic link is blocked; remove or replace it")
        return entry.target

    async def real_path(self, raw: bytes) -> Path:
        """Returns the path with all links resolved. The last name need not exist."""
        path = await self.resolve(raw, Slash.THERE)
        return (await self.look(path)).path if path else path

    # --- directories -----------------------------------------------------------------------------
    async def open_directory(self, path: Path) -> DirectoryHandle:
        """Opens a directory and fetches its first page."""
        page = await self.ask(ListDirectory(self._session.id, path, None, PAGE_NAMES, bool(self._session.uploads())))
        self._session.has_listed = True
        directory = DirectoryHandle(path, page)
        directory.apply_budget(self._session.budget)
        return directory

    async def read_directory(self, directory: DirectoryHandle, accept: Callable[[bytes, FileAttrs], bool]) -> None:
        """Offers the next names to `accept`: the dots, the published names, then the session's own uploads."""
        if not directory.entries and directory.has_more:
            page = await self.ask(ListDirectory(self._session.id, directory.path, directory.last, PAGE_NAMES))
            directory.add_page(page)
        own = directory.own
        taken = 0
        for row in directory.entries:
            name = row[0]
            upload = self._session.upload(own[name]) if name in own else None
            attrs = FileAttrs(*row[1:]) if upload is None else upload.present_attrs(self._session.uid)
            if attrs.size == HIDDEN_SIZE:
                attrs.size = None
            if not accept(name, attrs):
                break
            own.pop(name, None)
            taken += 1
        directory.take(taken)
        directory.apply_budget(self._session.budget)
        if not directory.entries and not directory.has_more:
            for name, number in list(own.items()):
                upload = self._session.upload(number)
                if upload is not None and not accept(name, upload.present_attrs(self._session.uid)):
                    break
                del own[name]

    async def disk_space(self, path: Path) -> DiskSpace:
        """Returns the space of the home or folder that contains the path."""
        try:
            answer = await self.ask(StatSpace(self._session.id, path))
        except Refused as refusal:
            # The node does not find the path of the session's own upload to a new name.
            if await self.own_at(path) is None:
                raise refusal
            answer = await self.ask(StatSpace(self._session.id, ()))
        return DiskSpace(answer.total, answer.free, answer.files, answer.read_only)
