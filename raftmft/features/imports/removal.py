"""Previews and proposes the removal of imported entries (core/imports/removal.py)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.command import Path
from raftmft.core.fs.namespace import DIRECTORY
from raftmft.core.imports.commands import ImportRemove
from raftmft.core.imports.removal import MAX_ENTRIES, MAX_NAMES
from raftmft.core.machine.state_machine import Machine
from raftmft.node.config.view import read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.text.wording import reworded

Candidate = tuple[Path, str]


async def preview_removal(machine: Machine, tree: int, candidates: Sequence[Candidate]) -> list[dict[str, Any]]:
    """Returns the result of each candidate, with the number of `entries` that must be removed first. Raises Refuse."""
    decisions = [machine.import_removals.decide(tree, *one) async for one in Walk().over(candidates, QUERY_COST)]
    return await read_view(
        machine.path,
        lambda view: [
            {
                "result": one.result,
                "reason": reworded(one.reason),
                "entries": view.rows("SELECT count(*) FROM dentries WHERE parent = ?", one.inode)[0][0]
                if one.kind == DIRECTORY
                else 0,
            }
            for one in decisions
        ],
    )


async def remove(epoch: Epoch, tree: int, candidates: Sequence[Candidate], actor: str) -> list[dict[str, Any]]:
    """Returns the result of each candidate. After an error or a cancellation, the first ones may have been removed."""
    results = []
    for step in _steps(candidates):
        results += (await epoch.value(ImportRemove(tree, tuple(step), actor)))["results"]
    return [{"result": result, "reason": reworded(reason), "entries": 0} for result, reason in results]


def _steps(candidates: Sequence[Candidate]) -> Iterator[list[Candidate]]:
    step: list[Candidate] = []
    names = 0
    for path, stamp in candidates:
        if len(step) == MAX_ENTRIES or names + len(path) > MAX_NAMES:
            yield step
            step = []
            names = 0
        step.append((path, stamp))
        names += len(path)
    if step:
        yield step
