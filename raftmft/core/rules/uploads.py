"""Decides, for each rule, which closes and renames complete an upload. Requires feature level 6.

A rule gets one upload event for a file, as soon as the file matches its conditions under a final name: at CLOSE, when
the sender renames the upload, or when a user moves the file into a folder that the rule selects. A rule with both the
upload and the rename trigger gets only one event for such a rename. fs/fresh_uploads.py defines the terms.

For a scoped rule (selection.py), a file arrives whenever it gets a selected name from one that was not selected: by a
rename, a hard link, the move of its directory or a rule's action, however long ago it was uploaded. For every rule, a
file arrives when it is moved out of private storage, where no rule has seen it. A file does not arrive by returning to
a selection (departures.py).

A rename of a provisional upload is not decided here: the upload counts as closed under its new name (`continued`).
"""

from __future__ import annotations

import json
from collections.abc import Callable, Container, Mapping
from itertools import islice, product

from raftmft.core.command import RELEASE_0_5
from raftmft.core.fs.blocks import Sent
from raftmft.core.fs.moves import MAX_MOVED
from raftmft.core.fs.namespace import DIRECTORY, FILE, Namespace
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.names import bytes_of, text_of
from raftmft.core.rules.departures import Departures
from raftmft.core.rules.events import Events
from raftmft.core.rules.registry import Facts, RuleRegistry, StoredRule, sent_names_of, with_sent_names
from raftmft.core.rules.selection import SCOPED, is_scoped
from raftmft.core.state import Refuse, State

UPLOAD = "upload"
RENAME = "rename"
LINK = "link"
ENTERED_MS = "entered_ms"
"""The fact that says when a client moved or linked the file into a scoped rule's selection, for its tombstone."""
PROVISIONAL_MS = 5000
"""Below feature level 16, how long the events of an upload are delayed if it is empty or has a `maybe:` name."""
LEVEL_5_SUFFIXES = (".filepart", ".partial")


def is_level_5_finish(before: str, path: str) -> bool:
    """Returns whether feature level 5 treats a rename as the end of an upload. At every level, such a rename of a file
    causes no rename event.
    """
    return before.endswith(LEVEL_5_SUFFIXES) and not path.endswith(LEVEL_5_SUFFIXES)


def _paths_below(facts: Facts, below: str) -> Facts:
    return {key: facts[key] + below for key in ("path", "file", "before")}


class UploadEvents:
    """Creates the events for uploads and renames."""

    def __init__(
        self, state: State, namespace: Namespace, registry: RuleRegistry, events: Events, departures: Departures
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._fresh = namespace.fresh
        self._registry = registry
        self._events = events
        self.departures = departures
        self.on_arrival: Callable[[Facts, int], Facts] = lambda facts, file: facts
        """Is called for each complete file that a client has closed or renamed, and may add facts (marker_check.py)."""

    def unmet(self, rule: StoredRule, facts: Facts) -> str:
        """Like `RuleRegistry.unmet`, but a temporary name matches only a rule that explicitly selects temporary names,
        for example with `--names '*.tmp'`.
        """
        if (unmet := self._registry.unmet(rule, facts)) or not self._is_temporary(facts):
            return unmet
        asked = ",".join(
            pattern
            for pattern in f"{rule.spec['names']},{rule.spec.get('batch_marker', '!')}".split(",")
            if not pattern.startswith("!") and self._fresh.is_temporary(pattern.encode())
        )
        spec = {**rule.spec, "names": asked, "batch_marker": ""}
        is_asked = asked and not self._registry.unmet(rule._replace(spec=spec), facts)
        return "" if is_asked else "upload.temporary_names"

    def is_arrival(self, rule: StoredRule, facts: Facts) -> bool:
        """Returns whether the rename of a file that is not fresh counts as an upload for this rule."""
        return UPLOAD in rule.spec["on"] and self._arrives(rule, self._before(facts), facts, False)

    def provisional_ms(self, name: bytes, size: int) -> int:
        """Returns how long an upload is provisional because of its name or size, or 0."""
        if self._fresh.blocks.follows_all:
            return 0
        return PROVISIONAL_MS if not size or self._fresh.names.is_provisional(name) else 0

    def delay_ms(self, file: int, name: bytes, size: int) -> int:
        """Returns how long an upload that was just closed is provisional for any reason, or 0."""
        return max(self.provisional_ms(name, size), self._fresh.blocks.delay_ms(file))

    def selecting(self, facts: Facts) -> list[StoredRule]:
        """Returns the rules that get an event if this file is closed."""
        return [rule for rule in self._registry.candidates(UPLOAD, facts) if not self.unmet(rule, facts)]

    def _arrives(self, rule: StoredRule, before: Facts, facts: Facts, is_fresh: bool) -> bool:
        if self.unmet(rule, facts):
            return False
        changes_tree = before["folder"] != facts["folder"]
        if (changes_tree and rule.spec["folders"]) or self._namespace.profiles.is_private(before["file"]):
            return True
        may_arrive = changes_tree or is_fresh or is_scoped(rule.spec) or self._is_temporary(before)
        return may_arrive and bool(self.unmet(rule, before))

    # --- apply ---------------------------------------------------------------------------------------------------
    def closed(self, facts: Facts, file: int) -> None:
        """Creates the upload events for a file that a client has closed. If the facts have the key "rules", only those
        rules get an event.
        """
        only = facts.pop("rules", None)
        delay_ms = self.delay_ms(file, bytes_of(facts["name"]), facts["size"])
        rules = [rule for rule in self.selecting(facts) if only is None or rule.name in only]
        for rule in rules:
            self._events.add(rule, UPLOAD, facts, file, delay_ms)
        if rules:
            self._fresh.blocks.announced(file)

    def continued(self, facts: Facts, session: int) -> list[tuple[Sent, Facts]]:
        """Returns the unfinished uploads that a client's rename has moved, with their new facts, oldest first.

        A file that is synced and still open is omitted, because it arrives at its CLOSE.
        """
        blocks = self._fresh.blocks
        if not (blocks.follows_all and blocks.may_exist):
            return []
        where = self._namespace.sent_names.locate(facts["file"])
        inode, kind = (where and self._namespace.lookup(*where)) or (0, None)
        principal = session_of(self._state, session)
        if kind == DIRECTORY:
            moved = self._recent_below(facts, principal)
        else:
            sent = blocks.of_file(inode)
            moved = [(sent, facts)] if sent is not None and sent.uid == principal.uid else []
        return [
            (sent, after | {"size": sent.size, "digest": content[2]})
            for sent, after in moved
            if not self.follow_unclosed(after, sent.file) and (content := self._namespace.content(sent.file))
        ]

    def _recent_below(self, facts: Facts, principal: Principal) -> list[tuple[Sent, Facts]]:
        """Returns the provisional uploads that the user's client has sent into a directory that it has now moved."""
        blocks = self._fresh.blocks
        paths: dict[int, str] = {}
        moved = []
        for sent in blocks.recent(principal.uid):
            if sent.parent not in paths:
                paths[sent.parent] = self._namespace.place(principal.user, sent.parent, b"_").text.removesuffix("_")
            path = paths[sent.parent] + text_of(sent.name)
            if not (path.startswith(facts["path"] + "/") and sent.is_in_time(self._state.stamp_ms)):
                continue
            if blocks.of_file(sent.file) == sent and blocks.is_sender(principal, sent):
                below = path.removeprefix(facts["path"])
                moved.append((sent, facts | self._own_facts(facts, below) | _paths_below(facts, below)))
        return moved

    def _own_facts(self, facts: Facts, below: str) -> Facts:
        """Returns the names of the file at "/path/below" in a moved directory."""
        sent_names = self._namespace.sent_names.of_location(facts["file"] + below)
        return with_sent_names({"name": below.rpartition("/")[2]}, sent_names)

    def renamed(self, facts: Facts, continued: Mapping[int, Facts]) -> None:
        """Creates the upload and rename events for a file, directory or link that a client has renamed.

        `continued` has the new facts of the files whose upload events the caller creates.
        """
        if not self._registry.has(UPLOAD) and not self._registry.has(RENAME):
            return
        try:
            resolved = self._namespace.find(facts["user"], tuple(bytes_of(facts["path"]).split(b"/")[1:]), follow=False)
        except Refuse:
            return
        before = self._before(facts)
        file = 0
        notified = set[str]()
        if resolved.kind == FILE and (content := self._namespace.content(resolved.inode)) is not None:
            file = resolved.inode
            facts = {**facts, "size": content[1].size, "digest": content[2]}
            if file in continued or self.follow_unclosed(facts, file):
                notified = {rule.name for rule in self._registry.candidates(UPLOAD, facts)}
            else:
                notified = self._file_renamed(self.on_arrival(facts, file), before, file)
        elif resolved.kind == DIRECTORY:
            notified = self._directory_moved(facts, resolved.inode, continued)
            notified.update(rule.name for after in continued.values() for rule in self.selecting(after))
        is_unfinished = resolved.kind in (FILE, None) and self._is_temporary(before) and self._is_temporary(facts)
        if not is_unfinished and not (file and is_level_5_finish(before["path"], facts["path"])):
            for rule in self._registry.matching(RENAME, facts):
                if rule.name not in notified:
                    self._events.add(rule, RENAME, facts, file)

    def entered(self, facts: Facts, file: int) -> set[str]:
        """Creates the upload events of scoped rules for a file that a client has linked, or that a rule has moved
        within its tree. Returns those rules.
        """
        rules = [
            rule
            for rule in (self._registry.candidates(UPLOAD, facts) if self._registry.has(SCOPED) else ())
            if is_scoped(rule.spec) and self.is_arrival(rule, facts)
        ]
        for rule in rules:
            self._events.add(rule, UPLOAD, self._stamped(rule, facts), file)
        return {rule.name for rule in rules}

    def _stamped(self, rule: StoredRule, facts: Facts) -> Facts:
        return facts | {ENTERED_MS: self._state.stamp_ms} if is_scoped(rule.spec) else facts

    def _is_still_at(self, location: str, file: int) -> bool:
        """Returns whether a renamed file still has its old name, because both names were links to it."""
        where = self._namespace.sent_names.locate(location)
        return where is not None and self._namespace.lookup(*where) == (file, FILE)

    def _file_renamed(self, facts: Facts, before: Facts, file: int) -> set[str]:
        """Creates the upload events for a renamed file. Returns the rules for which the rename is part of an upload."""
        fresh = self._fresh.get(file)
        is_fresh = fresh is not None and fresh.uid == self._namespace.view(facts["user"]).uid
        withdrawn = set[str]()
        is_maybe = not self._fresh.blocks.follows_all and self._fresh.names.is_provisional(bytes_of(before["name"]))
        if is_fresh and is_maybe and before["folder"] == facts["folder"]:
            withdrawn = {event.rule for event in self._events.withdraw(file)}
        rules = [
            rule
            for rule in self._registry.candidates(UPLOAD, facts)
            if (
                self._arrives(rule, before, facts, is_fresh)
                and not (is_scoped(rule.spec) and self._is_still_at(before["file"], file))
                and not self._returns(rule, before, facts, file)
            )
            or (rule.name in withdrawn and not self.unmet(rule, facts))
        ]
        for rule in rules:
            self._events.add(rule, UPLOAD, self._stamped(rule, facts), file)
        for rule in self._registry.candidates(UPLOAD, before):
            self._note_departure(rule, before, facts, file)
        return {rule.name for rule in rules}

    def _note_departure(self, rule: StoredRule, before: Facts, facts: Facts, file: int) -> None:
        if before["folder"] == facts["folder"] and not self.unmet(rule, before) and self.unmet(rule, facts):
            self.departures.add(file, f"rule {rule.name}")

    def _returns(self, rule: StoredRule, before: Facts, facts: Facts, file: int) -> bool:
        return before["folder"] == facts["folder"] and self.departures.has_left(file, f"rule {rule.name}")

    def follow_unclosed(self, facts: Facts, file: int) -> bool:
        """Updates the deferred event of a file that was synced and is still open, so that its event at CLOSE has the
        new name. Returns whether the file has such an event.
        """
        db = self._state.db
        rows = db.execute(
            "SELECT upload, facts FROM uploads JOIN unclosed ON upload = id WHERE file = +? AND file > 0", (file,)
        ).fetchall()
        for upload, text in rows:
            moved = {**json.loads(text), **{key: facts[key] for key in ("path", "file", "name", "folder")}}
            db.execute("UPDATE unclosed SET facts = ? WHERE upload = ?", (json.dumps(moved, sort_keys=True), upload))
        return bool(rows)

    def _directory_moved(self, facts: Facts, directory: int, continued: Container[int]) -> set[str]:
        """Creates upload events for the files in a moved directory, in the order in which they were published. Returns
        the rules that got events.
        """
        notified = set[str]()
        source = self._before(facts)
        rules = self._registry.reaching(UPLOAD, facts, source)
        may_return = self._fresh.blocks.follows_all and source["folder"] == facts["folder"]
        losing = self._registry.reaching(UPLOAD, source, facts) if may_return else []
        files = self.moved_files(facts, source, directory) if rules or losing else []
        for rule, (after, before, file) in islice(product(losing, files), MAX_MOVED):
            if file not in continued:
                self._note_departure(rule, before, after, file)
        for rule in rules:
            arrivals = [
                (self._stamped(rule, after), file)
                for after, before, file in files
                if file not in continued
                and self._arrives(rule, before, after, False)
                and not self._returns(rule, before, after, file)
            ]
            if arrivals:
                self._events.add_all(rule, UPLOAD, arrivals)
                notified.add(rule.name)
        return notified

    def moved_files(self, facts: Facts, source: Facts, directory: int) -> list[tuple[Facts, Facts, int]]:
        """Returns the new facts, the old facts and the inode of each file in a moved directory, oldest first.

        From feature level 14, a file that is still open is omitted, and arrives at its CLOSE.
        """
        files = []
        follows = self._namespace.profiles.catalog.level >= RELEASE_0_5
        for _, file, below, size, digest in sorted(self._files_below(directory)):
            own = self._own_facts(facts, below) | {"size": size, "digest": digest}
            after = facts | own | _paths_below(facts, below)
            if not (follows and source["folder"] == facts["folder"] and self.follow_unclosed(after, file)):
                files.append((after, source | own | {"file": source["file"] + below}, file))
        return files

    def _files_below(self, directory: int) -> list[tuple[int, int, str, int, str]]:
        """Returns (version, inode, "/path/below", size, digest) for the files in and below a directory. It stops after
        MAX_MOVED names, which is the most that a rename can move to another tree. Below feature level 13, it counts
        only files, and finishes the directory that it is in.
        """
        files: list[tuple[int, int, str, int, str]] = []
        directories = [(directory, "")]
        names_left = MAX_MOVED if self._namespace.gate.policies.is_level_13 else 1 << 62
        while directories and len(files) < MAX_MOVED and names_left:
            parent, path = directories.pop()
            for name, inode, kind, version, size, digest in self._state.db.execute(
                "SELECT name, id, i.kind, version, size, digest FROM dentries JOIN inodes i ON id = inode "
                "WHERE parent = ? ORDER BY name LIMIT ?",
                (parent, names_left),
            ):
                names_left -= 1
                if kind == DIRECTORY:
                    directories.append((inode, f"{path}/{text_of(name)}"))
                elif kind == FILE:
                    files.append((version, inode, f"{path}/{text_of(name)}", size, digest))
        return files

    def _before(self, facts: Facts) -> Facts:
        before = self._registry.facts(
            user=facts["user"],
            address=facts["address"],
            path=facts["before"],
            size=facts["size"],
            file=facts["before"] if "chain" in facts else "",
        )
        return before | self._registry.protocol_facts(None, facts.get("protocol"))

    def _is_temporary(self, facts: Facts) -> bool:
        return any(map(self._fresh.is_temporary, sent_names_of(facts) or [bytes_of(facts["name"])]))
