"""The model's names: what a path leads to, and MKDIR, RMDIR, REMOVE, RENAME, hardlink@openssh.com."""

from __future__ import annotations

from tests.support.session_model.entities import (
    BAD_MESSAGE,
    CREAT,
    EXCL,
    FAILURE,
    NO_SUCH_FILE,
    PERMISSION_DENIED,
    Denied,
    Dir,
    File,
    Partial,
    Session,
    Spot,
    Upload,
)


class Names:
    """The homes of all users, their partials, and the uploads under way."""

    def __init__(self, users: list[str]) -> None:
        self.homes = {user: Dir() for user in users}
        self.partials: dict[tuple[Dir, str], Partial] = {}
        self.uploads: list[Upload] = []

    def find(self, session: Session, path: str) -> Spot:
        """Follows a path to its last name, which may be missing; what it leads through may not."""
        directory = self.homes[session.user]
        *way, name = path.split("/")
        chain = [directory]
        for step in way:
            node = directory.names.get(step)
            if not isinstance(node, Dir):
                raise Denied(NO_SUCH_FILE, f"{step} is no directory")
            directory = node
            chain.append(node)
        return Spot(directory, name, directory.names.get(name), tuple(chain))

    def is_directory(self, session: Session, path: str) -> bool:
        """Whether a path leads to a directory."""
        try:
            return isinstance(self.find(session, path).node, Dir)
        except Denied:
            return False

    def directory(self, session: Session, path: str) -> Dir:
        """The directory at a path; "" is the home."""
        node = self.find(session, path).node if path else self.homes[session.user]
        if not isinstance(node, Dir):
            raise Denied(NO_SUCH_FILE, "no such directory")
        return node

    def own(self, session: Session, spot: Spot) -> Upload | None:
        """The session's own upload that stands at a name: of several the one begun last."""
        found = [
            u
            for u in self.uploads
            if u.session is session
            and (
                (u.file is None and (u.directory, u.name) == (spot.directory, spot.name))
                or (u.file is not None and u.file is spot.node)
            )
        ]
        return max(found, key=lambda u: u.number, default=None)

    def writing(self, spot: Spot) -> list[Upload]:
        """What all sessions write to a name at which nothing is published."""
        return [u for u in self.uploads if u.file is None and (u.directory, u.name) == (spot.directory, spot.name)]

    def is_held(self, spot: Spot) -> bool:
        """Whether a session created it exclusively and is not done: then it is not free, though nobody sees it."""
        return any(u.flags & CREAT and u.flags & EXCL for u in self.writing(spot))

    def mkdir(self, session: Session, path: str) -> None:
        """MKDIR. A partial of the name goes."""
        spot = self.find(session, path)
        if spot.node is not None or self.is_held(spot):
            raise Denied(FAILURE, "exists")
        self._put(spot, Dir())

    def rmdir(self, session: Session, path: str) -> None:
        """RMDIR: no published name may be in it; partials go with it."""
        spot = self.find(session, path)
        if not isinstance(spot.node, Dir):
            raise Denied(NO_SUCH_FILE, "no directory")
        self._remove_directory(spot)

    def remove(self, session: Session, path: str) -> None:
        """REMOVE: the published name, the user's partial, and what this session itself is writing there."""
        session.reported.clear()
        spot = self.find(session, path)
        node = spot.node
        key = (spot.directory, spot.name)
        if isinstance(node, Dir):
            raise Denied(FAILURE, "a directory")
        gone = [
            u
            for u in self.uploads
            if u.session is session
            and (
                (u.file is None and (u.directory, u.name) == key)
                or (u.file is not None and u.file is node and node.names == 1)
            )
        ]
        partial = self.partials.pop(key, None)
        if partial is not None and partial.owner is not None and partial.owner not in gone:
            gone.append(partial.owner)
        if node is None and partial is None and not gone:
            raise Denied(NO_SUCH_FILE, "nothing there")
        for upload in gone:
            self._gone(upload)
            upload.is_removed = upload.session is session
        if node is not None:
            self._unlink(spot)

    def rename(self, session: Session, source: str, target: str, replace: bool) -> None:
        """RENAME (nothing may stand at the target), or posix-rename."""
        session.reported.clear()
        one = self.find(session, source)
        two = self.find(session, target)
        if one.node is None:
            self._rename_partial(session, one, two, replace)
            return
        if replace and one.node is two.node:
            return
        if (two.node is not None or self.is_held(two)) and not replace:
            raise Denied(FAILURE, "exists")
        if one.node in two.chain:
            raise Denied(BAD_MESSAGE, "into itself")
        if two.node is not None:
            if isinstance(one.node, File):
                if isinstance(two.node, Dir):
                    raise Denied(FAILURE, "a directory")
                self._unlink(two)
            elif isinstance(two.node, Dir):
                self._remove_directory(two)
            else:
                raise Denied(NO_SUCH_FILE, "no directory")
        del one.directory.names[one.name]
        self._put(two, one.node)

    def _rename_partial(self, session: Session, one: Spot, two: Spot, replace: bool) -> None:
        mine = [
            u
            for u in self.uploads
            if u.session is session and u.file is None and (u.directory, u.name) == (one.directory, one.name)
        ]
        if not mine:
            raise Denied(NO_SUCH_FILE, "others rename published names only")
        if (one.directory, one.name) == (two.directory, two.name):
            return
        if two.node is not None:
            raise Denied(FAILURE, "a partial takes no file's place")
        if self.is_held(two) and not replace:
            raise Denied(FAILURE, "another session created it exclusively")
        partial = self.partials.get((one.directory, one.name))
        if partial is not None and partial.owner in mine:
            self.partials[two.directory, two.name] = self.partials.pop((one.directory, one.name))
        for upload in mine:
            upload.directory, upload.name = two.directory, two.name

    def link(self, session: Session, source: str, target: str) -> None:
        """hardlink@openssh.com."""
        one = self.find(session, source)
        if one.node is None:
            raise Denied(NO_SUCH_FILE, "not published")
        two = self.find(session, target)
        if two.node is not None or self.is_held(two):
            raise Denied(FAILURE, "exists")
        if isinstance(one.node, Dir):
            raise Denied(PERMISSION_DENIED, "a directory")
        self._put(two, one.node)
        one.node.names += 1

    def _put(self, spot: Spot, node: File | Dir) -> None:
        spot.directory.names[spot.name] = node
        if self.partials.pop((spot.directory, spot.name), None):
            spot.directory.attempted.add(spot.name)

    def _unlink(self, spot: Spot) -> None:
        node = spot.directory.names.pop(spot.name)
        assert isinstance(node, File)
        node.names -= 1

    def _remove_directory(self, spot: Spot) -> None:
        directory = spot.node
        assert isinstance(directory, Dir)
        if directory.names:
            raise Denied(FAILURE, "not empty")
        directory.is_there = False
        del spot.directory.names[spot.name]
        for key in [key for key in self.partials if key[0] is directory]:
            del self.partials[key]

    def _gone(self, upload: Upload) -> None:
        upload.is_live = False
        self.uploads = [u for u in self.uploads if u is not upload]
