"""A snapshot whose state is loaded in a backup process, as the node uses it.

The other side is features/backup/tasks/restore_source.py.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

from raftmft.core.audit.formats import iso
from raftmft.core.command import Path
from raftmft.core.identity.access.fields import USER, owner_of
from raftmft.core.identity.restored_trees import lineage_of
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.names import bytes_of, check_path, path_text, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import Provenance
from raftmft.core.state import Refuse
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.agent import Agent
from raftmft.features.backup.sources.chunks import Chunks
from raftmft.features.backup.tasks.saved_account import SavedAccount, root_path
from raftmft.node.runtime.errors import Rejected

_TASKS = "raftmft.features.backup.tasks.restore_source"


class SnapshotSelection(NamedTuple):
    """Selects the snapshot with the id `snapshot`, or else the newest one at or before `time_ms`.

    Without either, it selects `preferred` if the target has it, and otherwise the newest one that contains the path.
    `preferred` is the snapshot of an unfinished restore of the tree, so it need not have any files.
    """

    time_ms: int | None = None
    snapshot: str = ""
    preferred: str = ""


class SavedEntry(NamedTuple):
    """A file, directory or link in a snapshot. `maker` is a uid of the snapshot."""

    path: Path
    kind: int
    mode: int
    mtime: int
    maker: int
    version: int
    digest: str
    target: bytes
    content: Manifest
    provenance: Provenance


class OpenSnapshot:
    """The snapshot of `target` that was selected for `path`. The methods raise RaftmftError.

    `origin` identifies the user or folder of the path, and `notes` are lines for the administrator. `is_empty` says
    that it has no file there that a restore may return. `last_with_files` is then the id and time of another snapshot,
    or None.
    """

    def __init__(
        self, agent: Agent, target: str, path: str, selected: Mapping[str, Any], cluster_id: str, writer: str
    ) -> None:
        self._agent = agent
        self.target = target
        self.path = path
        self._writer = writer
        self.id: str = selected["id"]
        self.time_ms: int = selected["time_ms"]
        self.origin: int = selected["origin"]
        self.notes: list[str] = selected["notes"]
        self.is_empty: bool = selected["is_empty"]
        self.last_with_files: tuple[str, int] | None = selected["last_with_files"]
        self.is_foreign: bool = selected["cluster_id"] != cluster_id

    def report_emptiness(self, command: str, selection: SnapshotSelection) -> None:
        """Raises Rejected if the snapshot has no files, or adds a note if the administrator has selected it by its id.

        `command` is the restore's command line, without the selection of a snapshot.
        """
        if not self.is_empty:
            return
        text = f"no file would come back: snapshot {self.id} of {iso(self.time_ms)} has none to restore in {self.path}"
        if self.last_with_files:
            other, time_ms = self.last_with_files
            text += f"; the last one with files there is of {iso(time_ms)}, so run {command} --snapshot {other}"
        else:
            text += ", and no other snapshot was found that has any"
        if not selection.snapshot:
            raise Rejected(Code.NOT_FOUND, f"{text}; to restore without files, give --snapshot {self.id}")
        self.notes.append(text)

    async def account(self) -> SavedAccount:
        """Returns the user or folder of the path."""
        return SavedAccount(*await self._agent.call(f"{_TASKS}:account"))

    async def next_entries(self, limit: int) -> tuple[list[SavedEntry], list[tuple[int, str, int]]]:
        """Returns the next entries, beginning with the path itself, and (uid, name, origin) of their makers."""
        rows, makers = await self._agent.call(f"{_TASKS}:next_entries", {"limit": limit})
        return [
            SavedEntry._make((tuple(path), *attributes, Manifest(size, depth, ids), Provenance.of(provenance)))
            for path, *attributes, size, depth, ids, provenance in rows
        ], makers

    async def absent(self, ids: Sequence[bytes]) -> Mapping[bytes, str]:
        """Returns one line for each chunk that the target does not have, without downloading any."""
        found = await self._agent.call(f"{_TASKS}:absent", {"ids": list(ids)})
        return dict.fromkeys(
            found,
            f"some of its content is missing from the backup {self.target}; run raftmft backup "
            f"verify {self.target}, or choose another snapshot or target",
        )

    async def download(self, ids: Sequence[bytes], take: Callable[[Chunks], Awaitable[None]]) -> Mapping[bytes, str]:
        """Passes the chunks to `take`, a few MiB at a time. Returns one line for each that could not be read."""
        return dict(
            await self._agent.call(f"{_TASKS}:download", {"ids": list(ids), "writer": self._writer}, {"take": take})
        )


@asynccontextmanager
async def open_snapshot(
    access: TargetAccess, machine: Machine, target: str, path: str, selection: SnapshotSelection
) -> AsyncIterator[OpenSnapshot]:
    """Loads the selected snapshot for the duration of a block. Raises Rejected if it does not contain `path`."""
    kind, name = owner_of(path)
    names = names_in_tree(path)
    path = root_path(kind, name) + (path_text(names) if names else "")
    writer = "" if machine.settings.is_paused else machine.settings.cluster_id
    account_names = machine.users.names
    present = lineage_of(machine.catalog, kind, name)
    renames = (
        account_names.renames()
        if kind != USER
        else [(one.name, present.origin, name) for one in account_names.former(name) if present]
    )

    async def allows_any(entries: Sequence[Sequence[Any]]) -> bool:
        return not all(machine.exclusions.find(Provenance.of(entry)) for entry in entries)

    async with access.open(target) as agent:
        selected = await agent.call(
            f"{_TASKS}:select",
            {
                "target": target,
                "path": path,
                "names": names,
                "writer": writer,
                "renames": renames,
                **selection._asdict(),
            },
            {"allows_any": allows_any},
        )
        if isinstance(selected, str):
            raise Rejected(Code.NOT_FOUND, selected)
        yield OpenSnapshot(agent, target, path, selected, machine.settings.cluster_id, writer)


def names_in_tree(path: str) -> Path:
    """Returns the names that follow "/USER" or "/:FOLDER" in a path. Raises Rejected if the path is malformed."""
    if user_name_problem(owner_of(path)[1]) is not None:
        raise Rejected(Code.INVALID, "a path begins with /USER or /:FOLDER, like /acme/reports/may.csv")
    try:
        names = tuple(bytes_of(name) for name in path.removeprefix("/").split("/")[1:] if name)
        check_path(names)
    except ValueError:
        raise Rejected(Code.INVALID, r"in a path, write a backslash as \\ and an invalid byte as \xNN") from None
    except Refuse as refusal:
        raise Rejected(refusal.rejection.code, str(refusal)) from None
    return names
