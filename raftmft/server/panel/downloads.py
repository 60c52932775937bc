"""Streams file downloads to the browser. Each is assembled from paginated API responses, as the commands do it.

An error during a download closes the connection, so the browser reports the download as failed.
"""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Any

import trio
from starlette.responses import Response, StreamingResponse

from raftmft.core.audit import transfer_csv
from raftmft.core.audit.formats import BOM, csv_text, json_line
from raftmft.core.audit.log import CSV_COLUMNS
from raftmft.core.audit.removed import OVERTAKEN
from raftmft.errors import RaftmftError
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.config.yaml_file import export_text
from raftmft.raft.snapshots import frame_of

PAGE = 1000


class Downloads:
    """The panel's downloads. `api` lists the operations of the admin API that they are built from."""

    def __init__(self, api: Sequence[ApiOperation]) -> None:
        self._api = {(one.method, one.path.removeprefix(V1)): one for one in api}

    def operations(self) -> list[ApiOperation]:
        """Returns the download routes."""
        return [
            ApiOperation("GET", "/panel/audit.jsonl", "Download the audit log with its hashes", self._chain),
            ApiOperation(
                "GET",
                "/panel/audit.csv",
                "Download audit search results as CSV",
                self._found,
                query=self._api["GET", "/audit/search"].query,
            ),
            ApiOperation(
                "GET",
                "/panel/transfers.csv",
                "Download all matching transfers as CSV",
                self._transfers,
                query=self._api["GET", "/transfers"].query,
                managers=True,
            ),
            ApiOperation(
                "GET",
                "/panel/export.json",
                "Download the configuration",
                self._export,
                role=ADMIN,
                query=self._api["GET", "/export"].query,
            ),
            ApiOperation(
                "GET",
                "/panel/export.yaml",
                "Download the configuration as YAML",
                self._yaml,
                role=ADMIN,
                query=self._api["GET", "/export"].query,
            ),
            ApiOperation("GET", "/panel/backup", "Download a backup", self._backup, role=ADMIN),
        ]

    async def _ask(self, call: Call, method: str, path: str, **query: Any) -> Any:
        return await self._api[method, path].handler(replace(call, query={**call.query, **query}))

    async def _chain(self, call: Call) -> Response:
        async def lines(page: dict[str, Any], through: int) -> AsyncIterator[str]:
            while records := [record for record in page["records"] if record["index"] <= through]:
                yield "".join(json_line(record) + "\n" for record in records)
                page = await self._ask(call, "GET", "/audit/chain", limit=PAGE, after=records[-1]["index"])
                if page["removed"]:
                    raise RaftmftError(OVERTAKEN)

        first = await self._ask(call, "GET", "/audit/chain", limit=PAGE)
        return _file("audit.jsonl", "application/jsonl", lines(first, first["through"]))

    async def _found(self, call: Call) -> Response:
        async def lines(page: dict[str, Any]) -> AsyncIterator[str]:
            yield BOM + csv_text([CSV_COLUMNS])  # without the BOM, Excel assumes a legacy code page
            while True:
                yield csv_text([record[field] for field in CSV_COLUMNS] for record in page["records"])
                if page["next"] is None:
                    return
                page = await self._ask(call, "GET", "/audit/search", limit=PAGE, before=page["next"])

        return _file("audit.csv", "text/csv", lines(await self._ask(call, "GET", "/audit/search", limit=PAGE)))

    async def _transfers(self, call: Call) -> Response:
        async def complete_page(**query: Any) -> Any:
            page = await self._ask(call, "GET", "/transfers", limit=transfer_csv.PAGE_ROWS, **query)
            if page["indexing"]:
                raise RaftmftError("this node is still indexing transfers; export them later, or on another node")
            return page

        async def lines(page: dict[str, Any]) -> AsyncIterator[str]:
            yield transfer_csv.CSV_HEADER + transfer_csv.csv_rows(page["transfers"])
            while page["next"]:
                page = await complete_page(before=page["next"])
                yield transfer_csv.csv_rows(page["transfers"])

        return _file("transfers.csv", "text/csv", lines(await complete_page()))

    async def _export(self, call: Call) -> Response:
        async def text(document: Any) -> AsyncIterator[str]:
            yield await trio.to_thread.run_sync(lambda: json.dumps(document, indent=2, ensure_ascii=False) + "\n")

        left_out = await self._ask(call, "GET", "/export/left-out")  # a download cannot print warnings
        return _file("cluster.json", "application/json", text(left_out | await self._ask(call, "GET", "/export")))

    async def _yaml(self, call: Call) -> Response:
        async def text() -> AsyncIterator[str]:
            yield await trio.to_thread.run_sync(export_text, document, left_out)

        left_out = (await self._ask(call, "GET", "/export/left-out"))["left_out"]
        document = await self._ask(call, "GET", "/export")
        return _file("cluster.yaml", "application/yaml", text())

    async def _backup(self, call: Call) -> Response:
        async def parts() -> AsyncIterator[bytes]:
            head, tail = frame_of(base64.b64decode(made["header"]))
            yield head
            for number in range(made["blocks"]):
                block = await self._ask(call, "GET", "/backups/block", root=made["root"], number=number)
                yield base64.b64decode(block["data"])
            yield tail

        made = await self._ask(call, "POST", "/backups")
        return _file(f"raftmft-{made['index']}.backup", "application/octet-stream", parts())


def _file(name: str, kind: str, parts: AsyncIterator[Any]) -> Response:
    return StreamingResponse(parts, media_type=kind, headers={"content-disposition": f'attachment; filename="{name}"'})
