"""Finds everything that a rename changes, and why it must be refused. Nothing here writes."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Any, NamedTuple

from raftmft.core.command import Path
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.fields import START_DIRECTORY, USER, path_of
from raftmft.core.identity.temporary_users import check_changeable
from raftmft.core.identity.users import RENAMING
from raftmft.core.names import path_text, text_of, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.pulls.jobs import JobSettings
from raftmft.core.renaming.directories import is_protected, own_directories
from raftmft.core.renaming.translation import Json, Translation
from raftmft.core.rules.corrections.deliveries import FORMER_LOCATIONS
from raftmft.core.rules.store import MAX_PARTS
from raftmft.core.rules.triggers import QUOTA
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context

MAX_EDITS = 5000
MAX_SEARCHED = 250_000
"""The most events, and the most files of events, that one entry searches for the name."""
_IS_UNPACKING = (
    "SELECT 1 FROM events CROSS JOIN rule_specs USING (version) WHERE id = ? AND progress != '' AND "
    "json_extract(spec, '$.actions[' || step || '].line') GLOB 'unzip*'"
)


class Edit(NamedTuple):
    """New `values` for the row of a table that has this `key`."""

    table: str
    key: Json
    values: Json


class RenamePlan:
    """The changes of one rename. The constructor raises Refuse.

    `rules`, `expectations` and `jobs` have the new definitions by name. `edits` has the other rows, except those that
    handler.py and leftovers.py select by the name alone.
    """

    def __init__(self, context: Context, namespace: Namespace, old: str, new: str) -> None:
        self._db = context.state.db
        self._index = context.state.index
        self._profiles = namespace.profiles
        self._rows = namespace.profiles.catalog.rows
        self.old = old
        self.new = new
        self._check_names()
        if context.settings.get(RENAMING, "") or self._rows("SELECT 1 FROM plans WHERE done < steps AND code = ''"):
            raise Refuse(Code.CONFLICT, "another rename, an apply or a removal is in progress; try again after it")
        self.uid = self._profiles.of(old).view.uid
        self.directories = own_directories(namespace, old, new)
        self.protected = [one.location for one in self.directories if one.inode and is_protected(namespace, one)]
        self.translation = Translation(old, new, {one.location: text_of(one.new_name) for one in self.directories})
        self._check_work()
        self.edits: list[Edit] = []
        self.rules: dict[str, Json] = {}
        self.expectations: dict[str, Json] = {}
        self.jobs: dict[str, tuple[JobSettings, str]] = {}
        self._escaped = json.dumps(old)[1:-1]
        self.start_directory = self._kept_start_directory()

    def find_rows(self) -> None:
        """Fills `edits` and the definitions. Raises Refuse."""
        self._plan_events(self._plan_rules())
        self._plan_expectations()
        self._plan_jobs()
        self._plan_as2_partners()
        self._plan_columns()
        self._plan_shared_paths()

    def edited(self, table: str) -> list[Edit]:
        """Returns the edits of one table."""
        return [edit for edit in self.edits if edit.table == table]

    def _check_names(self) -> None:
        self._profiles.catalog.require(USER, self.old)
        check_changeable(self._profiles.catalog, self.old)
        if (problem := user_name_problem(self.new)) is not None:
            raise Refuse(Code.BAD_NAME, problem)
        if "{" in self.new or "}" in self.new:
            raise Refuse(Code.BAD_NAME, "braces would be read as placeholders in rules and grants; choose another name")
        if self._profiles.catalog.has(USER, self.new):
            raise Refuse(Code.EXISTS, f"the user {self.new} already exists; choose another name")

    def _check_work(self) -> None:
        for tree in sorted({self.uid, *(one.tree for one in self.directories)}):
            if self._rows(
                "SELECT 1 FROM histories WHERE tree = ? AND restores > 0 AND pinned_until_ms > "
                "(SELECT clock_ms FROM retention)",
                tree,
            ):
                raise Refuse(Code.CONFLICT, f"files of {self.old} are being restored; try again after the restore")
        for table in ("events", "event_files"):
            if self._rows(f"SELECT 1 FROM {table} LIMIT 1 OFFSET ?", MAX_SEARCHED):
                raise Refuse(
                    Code.LIMIT,
                    f"more than {MAX_SEARCHED} files are waiting for rules; let their events "
                    "finish first, see raftmft event list",
                )
        sender = f'"user": {json.dumps(self.new)}'
        if self._rows(
            "SELECT 1 FROM held WHERE user = ?1 UNION ALL SELECT 1 FROM events WHERE state IN ('waiting', "
            "'failed') AND file AND instr(facts, ?2) UNION ALL SELECT 1 FROM event_files WHERE "
            "instr(facts, ?2) LIMIT 1",
            self.new,
            sender,
        ):
            raise Refuse(
                Code.CONFLICT,
                f"files of a removed user {self.new} are still being processed; finish or drop "
                "them first, see raftmft event list and raftmft inspection list",
            )

    def _add(self, table: str, key: Json, **values: Any) -> None:
        self.edits.append(Edit(table, key, values))
        if len(self.edits) > MAX_EDITS:
            raise Refuse(
                Code.LIMIT,
                f"more than {MAX_EDITS} unfinished events, expected files and settings refer to "
                f"{self.old}; reduce them first, see raftmft event list and raftmft expect list",
            )

    def _containing(
        self, table: str, key: str, column: str, texts: Iterable[str], where: str = "1"
    ) -> Iterator[tuple[Json, Any]]:
        """Yields the key and the column of each row in which the column contains one of the texts."""
        for *values, found in self._db.execute(
            f"SELECT {key}, {column} FROM {table} WHERE {where} AND instr({column}, ?) AND EXISTS (SELECT 1 FROM "
            f"json_each(?) wanted WHERE instr({table}.{column}, wanted.value)) ORDER BY {key}",
            (self._escaped if column == "facts" else "", json.dumps(list(texts))),
        ):
            yield dict(zip(key.split(", "), values, strict=True)), found

    def _translate(
        self, table: str, key: str, column: str, texts: Iterable[str], translate: Callable[[str], str]
    ) -> None:
        for row, text in self._containing(table, key, column, texts):
            if (translated := translate(text)) != text:
                self._add(table, row, **{column: translated})

    def _plan_rules(self) -> list[int]:
        """Returns the versions whose actions change. They keep their numbers, to which verdicts and schedules refer."""
        versions = []
        for key, text in self._containing("rule_specs", "version", "spec", [self._escaped.partition("'")[0]]):
            before = json.loads(text)
            if (after := self.translation.rule(before)) == before:
                continue
            self._add("rule_specs", key, spec=json.dumps(after))
            for (name,) in self._rows("SELECT name FROM rules WHERE version = ?", key["version"]):
                self.rules[name] = after
            if any(after.get(field) != before.get(field) for field in ("actions", "on_failure")):
                versions.append(key["version"])
        return versions

    def _plan_events(self, versions: list[int]) -> None:
        translation = self.translation
        unfinished = "state IN ('waiting', 'failed')"
        texts = [f'"user": "{self._escaped}"', *(json.dumps(f"{root}/")[:-1] for root in translation.roots)]
        ((removed_at,),) = self._rows("SELECT coalesce(max(at), -1) FROM removed_senders WHERE name = ?", self.old)

        def translated(facts: Json) -> Json:
            is_of_predecessor = (facts.get("sequence") or facts.get("index", self._index)) <= removed_at
            return translation.facts(facts) | ({"user": facts["user"]} if is_of_predecessor else {})

        numbers = {key["id"] for key, _ in self._containing("events", "id", "facts", texts, unfinished)}
        for version in versions:
            numbers.update(
                number
                for (number,) in self._rows(
                    f"SELECT id FROM events WHERE (version = ?1 OR version BETWEEN 1 - ?2 * (?1 + 1) AND -?2 * ?1) AND "
                    f"+{unfinished}",
                    version,
                    MAX_PARTS,
                )
            )
        moves = [self._index, [[translation.location(root), root] for root in reversed(translation.roots)]]
        for number in sorted(numbers):
            if self._rows(_IS_UNPACKING, number):  # with another target, it would publish the same files again
                raise Refuse(
                    Code.CONFLICT,
                    f"event {number} has unpacked only a part of an archive; let it finish or "
                    "drop it first, see raftmft event list",
                )
            ((text, lane, source),) = self._rows("SELECT facts, lane, source FROM events WHERE id = ?", number)
            facts = translated(json.loads(text))
            facts[FORMER_LOCATIONS] = [moves, *facts.get(FORMER_LOCATIONS, ())]
            self._add(
                "events",
                {"id": number},
                facts=json.dumps(facts, sort_keys=True),
                lane=lane and facts["user"],
                source=translation.location(source),
            )
        for table, key in (
            ("event_results", "event, step"),
            ("event_files", "event, step, position"),
            ("unclosed", "upload"),
        ):
            self._translate(
                table, key, "facts", texts, lambda text: json.dumps(translated(json.loads(text)), sort_keys=True)
            )
        for (number,) in self._rows(
            "SELECT id FROM held CROSS JOIN inodes USING (id) WHERE user = ? AND (gid = ? "
            "OR (session = 0 AND id > ?)) ORDER BY id",
            self.old,
            self.uid,
            removed_at,
        ):
            self._add("held", {"id": number}, user=self.new)

    def _plan_expectations(self) -> None:
        for key, text in self._containing("expectations", "name", "spec", [self._escaped]):
            before = json.loads(text)
            if (after := self.translation.fields(before, "folder", "path")) != before:
                self.expectations[key["name"]] = after
                self._add("expectations", key, spec=json.dumps(after, sort_keys=True), version=self._index)

    def _plan_jobs(self) -> None:
        for name, uid, text, location in self._rows(
            "SELECT name, uid, settings, location FROM pull_jobs WHERE uid = ? OR instr(location, ?) ORDER BY name",
            self.uid,
            self.old,
        ):
            moved = self.translation.location(location)
            if uid != self.uid and (moved == location or not location.startswith("/:")):
                continue
            settings = JobSettings.decode(text)
            if (target := self._in_view(settings.user, settings.target_path)) != settings.target_path:
                settings = replace(settings, target=path_text(target))
            self.jobs[name] = replace(settings, user=self.new if uid == self.uid else settings.user), moved

    def _plan_as2_partners(self) -> None:
        """A new version also refuses a concurrent change that still has the old name."""
        for name, user, text in self._rows(
            "SELECT p.name, users.name, spec FROM as2_partners p JOIN users USING (uid) WHERE uid = ? OR "
            "instr(json_extract(spec, '$.directory'), ?) ORDER BY 1",
            self.uid,
            self.old,
        ):
            spec = json.loads(text)
            before = tuple(filter(None, spec["directory"].encode().split(b"/")))
            if (after := self._in_view(user, before)) != before or user == self.old:
                spec["directory"] = "/" + b"/".join(after).decode()
                self._add("as2_partners", {"name": name}, spec=json.dumps(spec), version=self._index)

    def _plan_columns(self) -> None:
        old = self.old
        new = self.new
        translation = self.translation
        for table, key, column in (
            ("policies", "tree", "path"),
            ("holds", "id", "path"),
            ("arrivals", "id", "file"),
            ("uncollected", "id", "file"),
            ("misses", "id", "file"),
            ("expectation_progress", "name", "last_file"),
            ("batches", "event", "directory"),
        ):
            self._translate(table, key, column, translation.roots, translation.location)
        for number, what in self._rows("SELECT id, what FROM keeper_requests WHERE subject = ?", f"/{old}"):
            self._add("keeper_requests", {"id": number}, subject=f"/{new}", what=what.replace(f"/{old}", f"/{new}", 1))
        keys = self._rows("SELECT fingerprint FROM user_keys WHERE uid = ? ORDER BY 1", self.uid)
        for subject in (QUOTA, "the account", *(f"the key {key} of" for (key,) in keys)):
            for (rule,) in self._rows("SELECT rule FROM rule_marks WHERE subject = ? ORDER BY 1", f"{subject} {old}"):
                self._add("rule_marks", {"rule": rule, "subject": f"{subject} {old}"}, subject=f"{subject} {new}")

    def _plan_shared_paths(self) -> None:
        """Follows the directories in the grants and links of all users. A grant may also deny access to one."""
        if not self.directories:
            return
        for kind, name, folder, at, path, below in self._rows(
            "SELECT kind, name, folder, at, path, subdirectory FROM grants WHERE instr(subdirectory || path, ?) "
            "ORDER BY kind, name, at, path",
            self.old,
        ):
            new_below = self.translation.in_folder(folder, below)
            new_path = self.translation.in_folder(folder, below + path).removeprefix(new_below)
            if new_path != path and self._rows(
                "SELECT 1 FROM grants WHERE (kind, name, at, path) = (?,?,?,?)", kind, name, at, new_path
            ):
                raise Refuse(
                    Code.CONFLICT,
                    f"the {kind} {name} has grants for both {path} and {new_path} of the "
                    f"folder {folder}; revoke one of them first",
                )
            if (new_below, new_path) != (below, path):
                self._add(
                    "grants",
                    {"kind": kind, "name": name, "at": at, "path": path},
                    path=new_path,
                    subdirectory=new_below,
                )
        for link, owner, path in self._rows(
            "SELECT id, name, path FROM share_links CROSS JOIN users USING (uid) WHERE instr(path, ?) ORDER BY id",
            self.old.encode(),
        ):
            if (moved := b"/".join(self._in_view(owner, tuple(path.split(b"/"))))) != path:
                self._add("share_links", {"id": link}, path=moved)

    def _kept_start_directory(self) -> str:
        """Returns the start directory that the user needs to begin among the same files, or "" if none is needed."""
        settings = self._profiles.of(self.old).each(START_DIRECTORY)
        start = "/" + b"/".join(self._in_view(self.old, path_of(self._profiles.start_directory(self.old)))).decode()
        return start if settings and settings[0].replace("{user}", self.new) != start else ""

    def _in_view(self, user: str, path: Path) -> Path:
        profile = self._profiles.get(user)
        return path if profile is None else self.translation.in_view(profile.view, path)
