"""`rule run`: lists the files below a path, and queues their events a page at a time.

The client drives a run with a cursor, so any member can continue it. A run's ID is the Raft index of its start. Later
versions are left out, which include all that the run writes. A file that it moves keeps its version, and so stays
behind the cursor.
"""

from __future__ import annotations

import heapq
import re
import sqlite3
from bisect import bisect_right
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.fs.namespace import DIRECTORY, FILE
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text, text_of
from raftmft.core.rules.corrections.repeats import DELIVERED
from raftmft.core.rules.reruns.commands import RuleRun, RuleRunBegin
from raftmft.core.rules.reruns.runs import MAX_FILES, is_marker
from raftmft.core.rules.store import StoredRule, is_batched
from raftmft.core.state import Refuse
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.text.display import clipped

MAX_LISTED = 200_000
"""A larger directory is walked again after this many files."""
MAX_LISTINGS = 2
_CURSOR = re.compile(r"([0-9]{1,16})\.([01])\.([0-9]{1,16})")


class RerunFile(NamedTuple):
    """A file. The first two fields are its position in the run, which the names of a hard link share."""

    is_marker: int
    version: int
    location: str
    lacks_data: bool


class RuleRuns:
    """The operation behind `raftmft rule run`."""

    def __init__(self, machine: Machine, epoch: Epoch) -> None:
        self._machine = machine
        self._epoch = epoch
        self._listings: dict[tuple[int, str, str], tuple[list[RerunFile], int]] = {}
        """The remaining files and their number, by the rule's version, the path and the cursor."""

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "POST",
                f"{V1}/rules/{{name}}/run",
                "Run a rule on the next page of existing files; the page is empty while the rule's queue has no space",
                self._run,
                {"files": [{"path": str, "skipped": str, "delivered": bool}], "left": int, "next": (str, None)},
                body=(
                    Field("path", "text", "a file or directory: /:FOLDER/path or /USER/path", required=True),
                    Field("dry_run", "flag", "only list the files"),
                    Field(
                        "resume",
                        "text",
                        "the value of `next` in the previous response, or `new` to get one without "
                        "queuing any files; a request with `next` can be repeated safely",
                        most=64,
                    ),
                ),
            )
        ]

    async def _run(self, call: Call) -> Any:
        await self._epoch.barrier()
        try:
            return await self._page(self._machine.rule_runs.rule(composed(call.path["name"])), call.actor, **call.body)
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None

    async def _page(self, rule: StoredRule, actor: str, path: str, dry_run: bool = False, resume: str = "") -> Any:
        runs = self._machine.rule_runs
        runs.check(rule, path, must_exist=resume in ("", "new"))
        if resume in ("", "new"):
            run = (
                self._machine.applied
                if dry_run
                else (await self._epoch.value(RuleRunBegin(rule.name, path, actor)))["run"]
            )
            if resume:
                return {"files": [], "left": 0, "next": f"{run}.0.0"}
            resume = f"{run}.0.0"
        if (cursor := _CURSOR.fullmatch(resume)) is None or int(cursor[1]) > self._machine.applied:
            raise BadRequest(f"'{clipped(resume, 64)}' is not the position of a run; omit it to start again")
        run = int(cursor[1])
        after = (int(cursor[2]), int(cursor[3]))
        if not dry_run and (reached := runs.position(rule, run)) > after:  # a response was lost
            after = reached
            resume = ""
        known = self._listings.pop((rule.version, path, resume), None)
        files, left = known or await read_view(self._machine.path, lambda view: _listing(view, rule, path, run, after))
        page = files[:MAX_FILES]
        if len(files) > MAX_FILES:  # the names of one file belong to one page
            page = [one for one in page if one[:2] != files[MAX_FILES][:2]] or page
        wanted = tuple((one.location, one.version, one.lacks_data) for one in page)
        if dry_run:
            reasons = [runs.examine(rule, *one)[0] async for one in Walk().over(wanted, 8 * QUERY_COST)]
        elif page and (runs.has_space(rule, page[0].location) or runs.examine(rule, *wanted[0])[0]):
            reasons = (await self._epoch.value(RuleRun(rule.name, run, wanted, actor)))["skipped"]
        else:
            reasons = []
        if reasons:
            after = page[len(reasons) - 1][:2]
        done = bisect_right(files, after, key=lambda one: one[:2])
        resume = f"{run}.{after[0]}.{after[1]}"
        del files[:done]
        if files:
            self._listings[rule.version, path, resume] = files, left - done
            for key in list(self._listings)[:-MAX_LISTINGS]:
                del self._listings[key]
        return {
            "files": [
                {"path": one.location, "skipped": why, "delivered": why == DELIVERED}
                for one, why in zip(page, reasons, strict=False)
            ],
            "left": left - done,
            "next": resume if left > done else None,
        }


def _listing(
    view: ConfigView, rule: StoredRule, path: str, run: int, after: tuple[int, int]
) -> tuple[list[RerunFile], int]:
    """Returns the first MAX_LISTED files after a position, and the number of all of them. Links are not followed."""
    tree, root, names = view.fs.browser.locate(path)
    total = 0
    # A batch itself waits for the files that precede its marker.
    busy = (
        set()
        if is_batched(rule.spec)
        else {
            tree + path_text(view.fs.namespace.gate.path_of(parent)).rstrip("/")
            for (parent,) in view.rows(
                "SELECT id FROM inodes WHERE uid = ? AND id IN (SELECT parent FROM uploads "
                "UNION SELECT parent FROM held UNION SELECT parent FROM events CROSS JOIN dentries ON inode = file "
                "WHERE state IN ('waiting', 'failed') AND rule = ? AND session != ? AND size > 0)",
                root.uid,
                rule.name,
                run,
            )
        }
    )

    def remaining() -> Iterator[RerunFile]:
        nonlocal total
        pending = view.rows(
            "SELECT id, kind, version, size, ? FROM inodes WHERE id = ?",
            (tree + path_text(names)).rstrip("/"),
            view.retention.trash_store.inode_at(root, names),
        )
        for version, size, location in _files(view.db, pending):
            is_last = is_marker(rule, location, size)
            file = RerunFile(int(is_last), version, location, is_last and location.rpartition("/")[0] in busy)
            if version <= run and file[:2] > after:
                total += 1
                yield file

    return heapq.nsmallest(MAX_LISTED, remaining()), total


def _files(db: sqlite3.Connection, rows: Any) -> Iterator[tuple[int, int, str]]:
    directories = []
    while True:
        for inode, kind, version, size, location in rows:
            if kind == DIRECTORY:
                directories.append((inode, location))
            elif kind == FILE:
                yield version, size, location
        if not directories:
            return
        parent, above = directories.pop()
        rows = (
            (*row, f"{above}/{text_of(name)}")
            for *row, name in db.execute(
                "SELECT id, i.kind, version, size, name FROM dentries JOIN inodes i ON id = inode WHERE parent = ?",
                (parent,),
            )
        )
