"""Actions on files in the cluster. Each is one entry together with the end of its turn, so it happens exactly once.

They need no rights, and obey quotas. A copy shares the chunks of what the event tells of. Move and delete follow the
file through renames, and leave it alone if it has been overwritten: that upload has an event of its own. What they do
is an event too, for the rules that did not lead to it.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.audit import AuditWriter
from raftmft.core.manifest import Manifest
from raftmft.core.names import bytes_of, check_path, clipped
from raftmft.core.namespace import DIRECTORY, DIRECTORY_MODE, FILE, FILE_MODE, Namespace
from raftmft.core.outcome import Code
from raftmft.core.partials import Partials
from raftmft.core.permissions import Room, charge
from raftmft.core.rule_commands import EventFile, EventStep
from raftmft.core.rules.book import Book, Facts
from raftmft.core.rules.events import Event, Events
from raftmft.core.rules.triggers import UPLOAD, Triggers
from raftmft.core.state import Refuse, State
from raftmft.core.tenants.terms import FOLDER, USER
from raftmft.core.tenants.views import View
from raftmft.core.uploads import Uploads

NO_FILE = "the event has no file: it is of a directory, of a download in part, or the file had been replaced"
MAX_CHAIN = 4
"""Rules that may follow from one thing that a user did."""


class FileActions:
    """Applies EventFile. Rejected(INVALID) is for good; other refusals may pass."""

    def __init__(self, state: State, namespace: Namespace, partials: Partials, uploads: Uploads, book: Book,
                 events: Events, triggers: Triggers, audit: AuditWriter) -> None:
        self._state, self._namespace, self._partials, self._uploads = state, namespace, partials, uploads
        self._book, self._events, self._triggers, self._audit = book, events, triggers, audit

    def apply(self, command: EventFile) -> dict[str, Any]:
        """See the command."""
        event = self._events.in_turn(command.event, command.turn)
        if not event.file:
            raise Refuse(Code.INVALID, NO_FILE)
        if len(event.facts.get("chain", ())) >= MAX_CHAIN:
            raise Refuse(Code.INVALID, f"{MAX_CHAIN} rules have passed this file on already")
        if command.verb == "delete":
            self._delete(event)
        elif (target := self._reach(event, command.target)) is None:
            return {"again": True}
        elif command.verb in ("copy", "write"):
            self._copy(event, command, *target)
        else:
            self._move(event, command, *target)
        return self._events.step(EventStep(event.id, event.turn))

    def _delete(self, event: Event) -> None:
        if (source := self._source(event)) is not None:
            facts = self._tell(event, "remove", self._text(*source))
            self._namespace.unlink(*source, event.file)
            self._namespace.changed(source[0])
            self._triggers.fire("delete", facts)

    def _copy(self, event: Event, command: EventFile, parent: int, name: bytes) -> None:
        content, digest = event.content, event.facts["digest"]
        if command.content is not None:
            content, digest = command.content, command.digest
            self._uploads.check_content(content, command.placement)
        self._clear(parent, name, command.overwrite)
        tree = self._take_room(parent, content)
        file = self._namespace.add_inode(FILE, FILE_MODE, tree, 0)
        self._state.db.execute("UPDATE inodes SET size=?, depth=?, ids=?, digest=?, version=id WHERE id=?",
                               (content.size, content.depth, content.ids, digest, file))
        self._name(parent, name, file, FILE)
        event = event._replace(size=content.size, facts={**event.facts, "digest": digest})
        self._triggers.fire(UPLOAD, self._tell(event, "copy", event.facts["file"], self._text(parent, name)), file)

    def _move(self, event: Event, command: EventFile, parent: int, name: bytes) -> None:
        db, namespace, source = self._state.db, self._namespace, self._source(event)
        if source is None:
            raise Refuse(Code.INVALID, "the file was removed or overwritten meanwhile")
        if source == (parent, name):
            return
        facts = self._tell(event, "rename", self._text(*source), self._text(parent, name))
        self._clear(parent, name, command.overwrite)
        namespace.drop_name(*source)  # while it is still under its own tree's retention
        if leaves := (tree := namespace.tree_of(event.file)) != namespace.tree_of(parent):
            if namespace.count_names(event.file) > 1 or db.execute(
                    "SELECT 1 FROM uploads WHERE file = ? AND file > 0", (event.file,)).fetchone():
                raise Refuse(Code.CONFLICT, "the file is being written, or has several names")
            charge(self._state, tree, files=-1, file_bytes=-event.size)
            db.execute("UPDATE inodes SET uid = ? WHERE id = ?", (self._take_room(parent, event.content), event.file))
        namespace.changed(source[0])
        self._name(parent, name, event.file, FILE)
        for_later_actions = json.dumps({**facts, "chain": facts["chain"][:-1]}, sort_keys=True)
        db.execute("UPDATE events SET facts = ? WHERE id = ?", (for_later_actions, event.id))
        self._triggers.fire(UPLOAD if leaves else "rename", facts, event.file)

    def _reach(self, event: Event, target: str) -> tuple[int, bytes] | None:
        """(directory, name); None after making one on the way. Links are not followed: users make them."""
        called, _, rest = target.removeprefix("/").partition("/")
        kind, called = (FOLDER, called[1:]) if called.startswith(":") else (USER, called)
        self._namespace.profiles.catalog.require(kind, called)
        try:
            check_path(path := tuple(bytes_of(name) for name in rest.split("/")))
        except (ValueError, Refuse):
            raise Refuse(Code.INVALID, f"no file can be called {clipped(target)}") from None
        (parent,) = self._state.db.execute("SELECT id FROM folders WHERE name = ?" if kind == FOLDER else
                                           "SELECT home FROM users WHERE name = ?", (called,)).fetchone()
        for name in path[:-1]:
            inode, found = self._namespace.lookup(parent, name) or (0, None)
            if found is None:
                made = self._namespace.add_inode(DIRECTORY, DIRECTORY_MODE, self._namespace.tree_of(parent), 0)
                self._name(parent, name, made, DIRECTORY)
                self._audit.record("mkdir", user=f"rule:{event.rule}", path=self._text(parent, name))
                return None
            if found != DIRECTORY:
                raise Refuse(Code.NOT_A_DIRECTORY, f"{self._text(parent, name)} is not a directory")
            parent = inode
        return parent, path[-1]

    def _source(self, event: Event) -> tuple[int, bytes] | None:
        if not self._namespace.is_current(event.file, event.file_version):
            return None
        names = self._state.db.execute("SELECT parent, name FROM dentries WHERE inode = ? ORDER BY 1, 2", (event.file,))
        return min(names.fetchall(), key=lambda one: self._text(*one) != event.facts["file"], default=None)

    def _clear(self, parent: int, name: bytes, overwrite: bool) -> None:
        if (found := self._namespace.lookup(parent, name)) is not None:
            if found[1] == DIRECTORY or not overwrite:
                raise Refuse(Code.EXISTS, f"{self._text(parent, name)} exists; overwrite=yes replaces a file")
            self._namespace.unlink(parent, name, found[0])

    def _name(self, parent: int, name: bytes, inode: int, kind: int) -> None:
        self._uploads.check_unheld(parent, name)
        self._partials.drop_all(parent=parent, name=name)
        self._namespace.add_name(parent, name, inode, kind)
        self._namespace.changed(parent)

    def _take_room(self, parent: int, content: Manifest) -> int:
        catalog, (kind, called, view) = self._namespace.profiles.catalog, self._tree(parent)
        terms, (files, size) = catalog.show(kind, called) or {}, catalog.stored(kind, called)
        Room(terms["quota_bytes"], terms["max_files"], size, files).check(content.size, 1)
        charge(self._state, view.uid, files=1, file_bytes=content.size)
        return view.uid

    def _tree(self, inode: int) -> tuple[str, str, View]:
        tree = self._namespace.tree_of(inode)
        called, root = self._state.db.execute("SELECT name, home FROM users WHERE uid = ?" if tree > 0 else
                                              "SELECT name, id FROM folders WHERE id = ?", (tree,)).fetchone()
        return USER if tree > 0 else FOLDER, called, View(tree, root)

    def _text(self, parent: int, name: bytes) -> str:
        kind, called, view = self._tree(parent)
        return f"/{':' * (kind == FOLDER)}{called}{self._namespace.place(view, parent, name).text}"

    def _tell(self, event: Event, kind: str, file: str, target: str | None = None) -> Facts:
        """Audits it; the facts of the event that it is."""
        self._audit.record(kind, user=f"rule:{event.rule}", path=file, target=target, member=event.member,
                           size=event.size, digest=event.facts["digest"])
        now = self._book.facts(user=event.facts["user"], address=event.facts["address"], size=event.size,
                               path="/" + (target or file).split("/", 2)[2], file=target or file)
        return {**event.facts, **now, "before": file if target else "",
                "chain": [*event.facts.get("chain", ()), event.rule]}
