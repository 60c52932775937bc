"""Lists the files and directories of a recall, and finds what would refuse it before anything has changed."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from typing import NamedTuple

from raftmft.core.fs.admission import Admission, Space, check_space
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK
from raftmft.core.levels import RELEASE_0_7, not_yet
from raftmft.core.names import MAX_PATH_BYTES, path_text, text_of
from raftmft.core.outcome import Code, Rejection
from raftmft.core.recalls.queries import RecallLocation, RecallQueries
from raftmft.core.retention.enforcement.gate import HELD, WRITTEN
from raftmft.core.retention.prediction import check_kept, predict_protection
from raftmft.core.state import Refuse
from raftmft.features.recalls.erasure import Remains, kept_items, remains
from raftmft.features.recalls.items import PATH, UNFINISHED, Item
from raftmft.node.config.impact import some_of
from raftmft.node.config.view import ConfigView
from raftmft.text.display import clipped

MAX_ENTRIES = 100_000
_COLUMNS = "i.kind, id, version, size, digest"


class RecallRequest(NamedTuple):
    """The fields that a recall and its preview share."""

    path: str
    to: str | None = None
    version: int = 0
    recursive: bool = False
    keep_events: bool = False
    erases: bool = False


@dataclass(slots=True)
class RecallPlan:
    """`items` has each directory before its entries. `protected` is the item that retention refuses, if any."""

    request: RecallRequest
    source: RecallLocation
    target: RecallLocation | None
    items: list[Item] = field(default_factory=list)
    spared: list[Item] = field(default_factory=list)
    refusal: Rejection | None = None
    protected: Item | None = None
    fingerprint: str = ""
    """Changes if any entry is added, replaced or removed, or would get another destination."""

    @property
    def is_only_in_backups(self) -> bool:
        """Whether the cluster has nothing left at the path of an erasure."""
        return len(self.items) == 1 and self.items[0].kind == PATH

    @property
    def warnings(self) -> list[str]:
        """Names the protected trash under earlier names, which an erasure leaves."""
        names = {f"{item.path} (version {item.version})" for item in self.spared}
        return [f"A legal hold or write-once period keeps this earlier content: {some_of(names)}."] if names else []

    def of_kind(self, kind: int) -> list[Item]:
        """Returns the files, the directories or the symbolic links."""
        return [item for item in self.items if item.kind == kind]


def make_plan(view: ConfigView, request: RecallRequest) -> RecallPlan:
    """Returns the plan. Raises Refuse if the request names nothing that can be recalled."""
    if request.erases and view.level < RELEASE_0_7:
        raise Refuse(Code.CONFLICT, not_yet(RELEASE_0_7, view.level))
    queries = RecallQueries(view.context.state, view.fs)
    trash = view.retention.trash_store
    source = queries.locate_with_removed(trash, request.path) if request.erases else queries.locate(request.path)
    if request.version:
        content, digest = queries.kept(source, request.version)
        plan = RecallPlan(
            request, source, None, [Item(source.text, "", FILE, 0, request.version, content.size, digest)]
        )
        if request.erases:
            plan.items = kept_items(view, [request.version])
    elif request.erases:
        plan = RecallPlan(request, source, None, *_to_erase(view, queries, source, request.recursive))
    else:
        _check_source(view, queries, source, request.recursive)
        target = None if request.to is None else _destination(queries, source, request.to)
        plan = RecallPlan(request, source, target, _walk(view, source, target.text if target else ""))
    _predict(view, queries, plan)
    summary = hashlib.sha256(b"%d" % (plan.target.tree if plan.target else 0))
    for item in plan.items:
        summary.update(ascii(tuple(item)).encode())
    plan.fingerprint = summary.hexdigest()[:32]
    return plan


def _to_erase(view: ConfigView, queries: RecallQueries, source: RecallLocation, recursive: bool) -> Remains:
    shown = clipped(source.text)
    entries = _walk(view, source, "") if source.inode else []
    items, spared = remains(view, source, entries)
    items += entries
    if not items:
        queries.check_not_mounted(source)
        # Snapshots outlast the trash, and the erasure keeps restores from returning what they have.
        if not view.rows("SELECT 1 FROM backup_targets LIMIT 1"):
            raise Refuse(Code.NOT_FOUND, f"there is no {shown}, not even in the trash; see raftmft file list")
    if not recursive and (source.kind == DIRECTORY or any(item.path.startswith(f"{source.text}/") for item in items)):
        raise Refuse(Code.IS_A_DIRECTORY, f"{shown} is or was a directory; add --recursive to erase everything in it")
    return Remains([Item(source.text, "", PATH), *items], spared)


def _check_source(view: ConfigView, queries: RecallQueries, source: RecallLocation, recursive: bool) -> None:
    shown = clipped(source.text)
    if not source.names:
        raise Refuse(Code.INVALID, f"{shown} is a whole home or folder; give a file or directory in it")
    if source.kind is None:
        queries.check_not_mounted(source)
        for (version,) in view.rows(
            "SELECT version FROM kept LEFT JOIN recalled USING (version) WHERE tree = ? AND path = ? AND "
            "actor IS NULL ORDER BY at DESC LIMIT 1",
            source.tree,
            path_text(source.names),
        ):
            raise Refuse(
                Code.NOT_FOUND,
                f"{shown} is gone, but users may be able to restore it; to prevent that, run "
                f"raftmft file remove with --version {version}",
            )
        raise Refuse(Code.NOT_FOUND, f"there is no {shown}; see raftmft file list, or raftmft transfer list --name")
    if source.kind == LINK:
        raise Refuse(Code.INVALID, f"{shown} is a symbolic link; give the file that it points to")
    if source.kind == DIRECTORY and not recursive:
        raise Refuse(Code.IS_A_DIRECTORY, f"{shown} is a directory; add --recursive to include everything in it")


def _destination(queries: RecallQueries, source: RecallLocation, to: str) -> RecallLocation:
    """A directory's destination does not depend on what exists, so that an interrupted move can be repeated."""
    target = queries.locate(to)
    if to.endswith("/") or not target.names or (source.kind, target.kind) == (FILE, DIRECTORY):
        target = queries.locate(f"{target.text}/{text_of(source.names[-1])}")
    if f"{target.text}/".startswith(f"{source.text}/") or source.text.startswith(f"{target.text}/"):
        raise Refuse(
            Code.INVALID,
            f"{clipped(source.text)} and {clipped(target.text)} are the same, or one contains "
            "the other; choose another destination",
        )
    return target


def _walk(view: ConfigView, source: RecallLocation, to: str) -> list[Item]:
    items = [Item(source.text, to, *view.rows(f"SELECT {_COLUMNS} FROM inodes i WHERE id = ?", source.inode)[0])]
    for above in items:  # the list grows
        if above.kind != DIRECTORY or len(above.path) > 5 * MAX_PATH_BYTES:  # `_predict` refuses such a path
            continue
        for name, *row in view.rows(
            f"SELECT name, {_COLUMNS} FROM dentries CROSS JOIN inodes i ON id = inode WHERE "
            "parent = ? ORDER BY name LIMIT ?",
            above.inode,
            MAX_ENTRIES,
        ):
            items.append(Item(f"{above.path}/{text_of(name)}", to and f"{above.to}/{text_of(name)}", *row))
        if len(items) > MAX_ENTRIES:
            raise Refuse(Code.LIMIT, f"{clipped(source.text)} has {MAX_ENTRIES:,} entries or more; give parts of it")
    return items


def _predict(view: ConfigView, queries: RecallQueries, plan: RecallPlan) -> None:
    source = plan.source
    target = plan.target
    namespace = view.fs.namespace
    subject = source.text
    erases = plan.request.erases
    new_directories = 0
    try:
        for item in plan.items:
            if item.kind == LINK and not erases:
                continue
            subject = item.path
            try:
                if erases and item.kind == FILE and not item.inode:
                    check_kept(view.policies, item.version, view.context.state.now_ms)
                    continue
                at = source if item.path == source.text else queries.locate(item.path)
                is_directory = item.kind in (PATH, UNFINISHED) or at.kind in (DIRECTORY, None)
                predict_protection(namespace.gate, at.tree, at.chain[-1], is_directory=is_directory)
            except Refuse:
                plan.protected = item
                raise
            if item.inode and not erases:
                view.fs.uploads.check_settled(at.chain[-2], at.names[-1])
            if target:
                there = queries.target(item.path, item.to, target.tree, is_directory=item.kind == DIRECTORY)
                new_directories += item.kind == DIRECTORY and not there.inode
        if target:
            subject, files = target.tree_name, plan.of_kind(FILE)
            namespace.directories.check(target.tree, new_directories + max(0, target.missing - 1))
            if target.tree != source.tree:
                quota = Admission(view.context.state, namespace).quota(target.tree)
                check_space(Space(quota, sum(file.size for file in files), len(files)))
    except Refuse as refusal:
        plan.refusal = explained(subject, refusal.rejection, erases=erases)


def explained(path: str, rejection: Rejection, *, erases: bool) -> Rejection:
    """Adds the path to a refusal. Those of retention are worded for users, and get the administrator's next step."""
    instead = "; to keep a partner from it meanwhile, disable the user or revoke the grant"
    if erases:
        instead = "; erase it once that has ended"
    text = {
        HELD: f"it is under a legal hold (see raftmft hold list){instead}",
        WRITTEN: f"it is in its write-once period (see raftmft retention list){instead}",
    }
    return Rejection(rejection.code, f"{clipped(path)}: {text.get(rejection.text, rejection.text)}")
