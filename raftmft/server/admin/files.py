"""Admin API operations that list directories and uploads, and show the chunks and health of a file."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import trio

from raftmft.core.audit.formats import iso
from raftmft.core.fs.browser import ORDERS, FileRow
from raftmft.core.fs.commands import AdminDiscardUpload
from raftmft.core.fs.unfinished import UnfinishedLists
from raftmft.core.manifest import CHUNK_SIZE, ID_SIZE, IDS_PER_INDEX, Manifest, split_ids
from raftmft.core.names import text_of
from raftmft.core.outcome import Rejection
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.node.api.fields import Field, limit_field, sort_fields
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.chunks.health import Placing, ReadIndex, WhoHolds, examine
from raftmft.node.config.view import read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState

MAX_CHUNKS = MAX_NAMES = 1000
DEFAULT_CHUNKS = 100
MAX_SYMLINKS_EXAMINED = 2000
SYMLINK = {"id": int, "path": str, "target": str, "creator": (str, None), "reason": str}
CHUNK = {"number": (int, None), "kind": str, "id": str, "size": (int, None), "owners": [str], "holders": [str]}
NAME = {"name": str, "kind": str, "size": int, "mtime": str, "target": (str, None)}
UPLOAD = {"id": int, "user": str, "path": str, "session": int, "saved_bytes": (int, None)}
PARTIAL = {
    "id": int,
    "user": str,
    "path": str,
    "partial_bytes": int,
    "mtime": str,
    "uploading": bool,
    "expires": (str, None),
}
UNFINISHED = {
    "id": int,
    "user": str,
    "path": str,
    "size": int,
    "state": str,
    "sender": str,
    "mtime": str,
    "expires": (str, None),
}
FILE = {
    "user": str,
    "path": str,
    "file": int,
    "version": int,
    "partial": bool,
    "size": int,
    "mtime": str,
    "mode": str,
    "digest": str,
    "depth": int,
    "chunk_count": int,
    "replicas": int,
    "health": str,
    "lacking": int,
    "silent": [str],
    "chunks": [CHUNK],
}


@immutable
class _Chunk:
    id: bytes
    number: int | None
    size: int | None
    owners: tuple[str, ...]


class FilesApi:
    """File metadata and unfinished uploads. `read_index` returns an index chunk from any member that stores it."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        placing: Callable[[], Placing],
        who_holds: WhoHolds,
        read_index: ReadIndex,
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._placing = placing
        self._who_holds = who_holds
        self._read_index = read_index

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        path = Field("path", "text", "/USER/path or /:FOLDER/path, escaped as in the audit log", required=True)
        limit = limit_field("entries", MAX_NAMES, high=MAX_NAMES)
        after = Field("after", "whole", "only uploads after this id")
        return [
            ApiOperation(
                "GET",
                f"{V1}/file",
                "Show a file, its health and the members that store its chunks",
                self._show,
                FILE,
                query=(
                    path,
                    Field("first", "whole", "the number of the first chunk to show; default: 0"),
                    Field(
                        "limit",
                        "whole",
                        f"the maximum number of chunks to show; default: {DEFAULT_CHUNKS}",
                        high=MAX_CHUNKS,
                    ),
                ),
            ),
            ApiOperation(
                "GET",
                f"{V1}/files",
                "List a directory, sorted by name",
                self._list,
                {"files": [NAME]},
                query=(
                    path,
                    Field("after", "text", "only entries after this name"),
                    limit,
                    Field("contains", "text", "only entries with this text in their name"),
                    *sort_fields(ORDERS),
                ),
            ),
            ApiOperation(
                "GET",
                f"{V1}/partials",
                "List all users' partial uploads in and below a directory",
                self._partials,
                {"partials": [PARTIAL]},
                query=(path, after, limit),
            ),
            ApiOperation(
                "GET",
                f"{V1}/unfinished",
                "List the unfinished uploads that count toward a quota",
                self._unfinished,
                {"unfinished": [UNFINISHED]},
                query=(Field("path", "text", "/USER or /:FOLDER", required=True), after, limit),
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/unfinished/{{id}}",
                "Discard an unfinished upload",
                self._discard,
                {"id": int},
                OPERATOR,
                where=(Field("id", "whole", "the upload's id"),),
            ),
            ApiOperation(
                "GET",
                f"{V1}/blocked-symlinks",
                "List the symbolic links that are not followed",
                self._blocked_symlinks,
                {"symlinks": [SYMLINK], "next": (int, None), "scanning": bool},
                query=(Field("after", "whole", "the `next` of the previous page, which may have been empty"), limit),
            ),
            ApiOperation(
                "GET",
                f"{V1}/uploads",
                "List the uploads in progress",
                self._uploads,
                {"uploads": [UPLOAD]},
                query=(after, limit),
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        query = dict(call.query)
        found = await read_view(
            self._state.machine.path,
            lambda view: view.fs.browser.folder(
                query.pop("path"), query.pop("after", ""), query.pop("limit", MAX_NAMES), **query
            ),
        )
        if isinstance(found, Rejection):
            raise Rejected(found.code, found.text)
        return {
            "files": [
                {
                    "name": text_of(entry["name"]),
                    "kind": entry["kind"],
                    "size": entry["size"],
                    "mtime": iso(max(0, entry["mtime"]) * 1000),
                    "target": text_of(entry["target"]) if "target" in entry else None,
                }
                for entry in found
            ]
        }

    async def _partials(self, call: Call) -> Any:
        await self._epoch.barrier()
        found = await read_view(
            self._state.machine.path,
            lambda view: view.fs.browser.partials(
                call.query["path"], call.query.get("after", 0), call.query.get("limit", MAX_NAMES)
            ),
        )
        if isinstance(found, Rejection):
            raise Rejected(found.code, found.text)
        return {
            "partials": [
                {
                    "id": row.id,
                    "user": row.uploader,
                    "path": row.path,
                    "partial_bytes": row.size,
                    "mtime": iso(row.touched_ms),
                    "uploading": row.expires_ms is None,
                    "expires": None if row.expires_ms is None else iso(row.expires_ms),
                }
                for row in found
            ]
        }

    async def _unfinished(self, call: Call) -> Any:
        await self._epoch.barrier()
        page = call.query["path"], call.query.get("after", 0), call.query.get("limit", MAX_NAMES)
        try:
            found = await read_view(
                self._state.machine.path, lambda view: UnfinishedLists(view.context, view.fs).of_tree(*page)
            )
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
        return {
            "unfinished": [
                {
                    "id": row.id,
                    "user": row.user,
                    "path": row.path,
                    "size": row.size,
                    "state": row.state,
                    "sender": row.sender,
                    "mtime": iso(row.touched_ms),
                    "expires": None if row.expires_ms is None else iso(row.expires_ms),
                }
                for row in found
            ]
        }

    async def _discard(self, call: Call) -> Any:
        await self._epoch.value(AdminDiscardUpload(call.path["id"], call.actor))
        return {"id": call.path["id"]}

    async def _blocked_symlinks(self, call: Call) -> Any:
        """A page ends only between two links, so the names of one link can exceed the limit."""
        await self._epoch.barrier()
        machine = self._state.machine
        found: list[dict[str, Any]] = []
        page = {"symlinks": found, "next": None, "scanning": machine.namespace.symlinks.is_scanning}
        last = call.query.get("after", 0)
        limit = call.query.get("limit", MAX_NAMES)
        for examined, (link, finding) in enumerate(machine.blocked_symlinks.examine(last)):
            if link != last and (len(found) >= limit or examined >= MAX_SYMLINKS_EXAMINED):
                return page | {"next": last}
            last = link
            if finding is not None:
                found.append(finding._asdict())
            await trio.lowlevel.checkpoint()
        return page

    async def _uploads(self, call: Call) -> Any:
        await self._epoch.barrier()
        return {
            "uploads": self._state.machine.browser.uploads(
                call.query.get("after", 0), call.query.get("limit", MAX_NAMES)
            )
        }

    async def _show(self, call: Call) -> Any:
        await self._epoch.barrier()
        row = self._state.machine.browser.file(call.query["path"])
        if isinstance(row, Rejection):
            raise Rejected(row.code, row.text)
        placing = self._placing()
        chunks = await self._chunks(
            row.manifest, placing, call.query.get("first", 0), call.query.get("limit", DEFAULT_CHUNKS)
        )
        names = {member.id: member.name for member in placing.members}
        health = await examine(row.manifest, placing, self._who_holds, self._read_index)
        held = await self._who_holds([chunk.id for chunk in chunks], list(names))
        holders = [
            [member for member, answer in held.items() if answer is not None and answer[i]] for i in range(len(chunks))
        ]
        return {
            **_about(row),
            "replicas": placing.replicas,
            "health": health.verdict,
            "lacking": health.lacking,
            "silent": sorted(names.get(member, member) for member in health.silent),
            "chunks": [
                {
                    "number": chunk.number,
                    "kind": "index" if chunk.number is None else "data",
                    "id": chunk.id.hex(),
                    "size": chunk.size,
                    "owners": [names.get(member, member) for member in chunk.owners],
                    "holders": sorted(names.get(member, member) for member in holding),
                }
                for chunk, holding in zip(chunks, holders, strict=True)
            ],
        }

    async def _chunks(self, manifest: Manifest, placing: Placing, first: int, limit: int) -> list[_Chunk]:
        """Returns all index chunks, and up to `limit` data chunks from `first`. Stops at an unreadable index chunk."""

        def data(numbers: range, ids: Sequence[bytes]) -> list[_Chunk]:
            return [
                _Chunk(chunk_id, number, min(CHUNK_SIZE, manifest.size - number * CHUNK_SIZE), placing.owners(chunk_id))
                for number, chunk_id in zip(numbers, ids, strict=False)
            ]

        wanted = range(min(first, manifest.chunk_count), min(first + limit, manifest.chunk_count))
        found = [
            _Chunk(chunk_id, None, None, placing.owners(chunk_id, is_index=True)) for chunk_id in manifest.index_ids()
        ]
        at = wanted.start
        indexed = min(wanted.stop, manifest.indexed)
        while at < indexed:
            index, begin = divmod(at, IDS_PER_INDEX)
            try:
                content = bytes(await self._read_index(found[index].id))
            except RaftmftError:
                return found
            ids = split_ids(content[begin * ID_SIZE : (begin + indexed - at) * ID_SIZE])
            if not ids:
                return found
            found += data(range(at, indexed), ids)
            at += len(ids)
        own = manifest.data_ids()
        found += data(range(at, wanted.stop), own[at - manifest.indexed :] if at < wanted.stop else [])
        if (last := manifest.chunk_count - 1) in wanted and (later := manifest.later_piece_ids()):
            # The pieces of a partial upload's last chunk share its number. The manifest does not have their sizes.
            found[-1:] = [_Chunk(piece, last, None, placing.owners(piece)) for piece in (found[-1].id, *later)]
        return found


def _about(row: FileRow) -> dict[str, Any]:
    return {
        "user": row.user,
        "path": row.path,
        "file": row.file,
        "version": row.version,
        "partial": row.partial,
        "size": row.manifest.size,
        "mtime": iso(max(0, row.mtime) * 1000),
        "mode": f"{row.mode & 0o7777:04o}",
        "digest": row.digest,
        "depth": row.manifest.depth,
        "chunk_count": row.manifest.chunk_count,
    }
