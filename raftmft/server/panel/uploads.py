"""Reads the files that an administrator gives to the panel, with the same code as `apply` and `user import`.

Only the bytes of the request are read. A reference to a file or variable is never resolved on the node, and a passwd
file, whose users' keys are in other files, is refused. Parsing runs in a thread, one file at a time.
"""

from __future__ import annotations

import base64
import json
from datetime import UTC, datetime
from functools import partial
from typing import Any

import trio
from starlette.responses import JSONResponse, Response

from raftmft.core.identity.access.fields import SECTIONS
from raftmft.core.options import KINDS_KEY, LENGTH_KEY
from raftmft.core.outcome import Code
from raftmft.errors import ConfigError
from raftmft.features.accounts.api.user_import import CHOICES, UserImportApi
from raftmft.features.accounts.importing.findings import Findings
from raftmft.features.accounts.importing.preparing import Cluster, hash_password_of, prepare
from raftmft.features.accounts.importing.reading import read_upload
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.operations import OPERATOR, ApiOperation, Call
from raftmft.node.config.view import read_view
from raftmft.node.config.yaml_file import MAX_FILE_BYTES, read_document
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.display import clipped, one_line

MAX_IMPORT_BYTES = 16 << 20
MAX_PASSWORDS = 2000
"""Each plaintext password is hashed on the node, which takes tens of milliseconds."""


class Uploads:
    """The routes that take a file."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch
        self._imports = UserImportApi(state, epoch)
        self._in_thread = partial(trio.to_thread.run_sync, limiter=trio.CapacityLimiter(1))

    def operations(self) -> list[ApiOperation]:
        """Returns the routes."""
        return [
            ApiOperation(
                "POST",
                "/panel/document",
                "Convert a configuration file to JSON",
                self._document,
                role=OPERATOR,
                most_bytes=2 * MAX_FILE_BYTES,
                body=(Field("text", "text", "YAML or JSON", required=True, most=MAX_FILE_BYTES),),
            ),
            ApiOperation(
                "POST",
                "/panel/import",
                "Import users from a file",
                self._import,
                role=OPERATOR,
                most_bytes=MAX_IMPORT_BYTES * 3 // 2,
                body=(
                    Field("file", "object", "its name, and its data in base64", required=True),
                    Field("ignore", "texts", ""),
                    Field("encoding", "text", "", most=64),
                    Field("no_passwords", "flag", ""),
                    Field("dry_run", "flag", ""),
                    *CHOICES,
                ),
            ),
        ]

    async def _document(self, call: Call) -> Response:
        def convert() -> str:
            return json.dumps(read_document(call.body["text"].encode(), "the document"), allow_nan=False)

        with validating():
            return Response(await self._in_thread(convert), media_type="application/json")

    async def _import(self, call: Call) -> Any:
        dry_run = call.body.get("dry_run", False)
        try:
            found = await self._in_thread(_read, call.body)
            salts = (await self._imports.salts(call))["salts"]
            plain = await self._in_thread(partial(prepare, dry_run=dry_run), found, await self._cluster(), salts)
        except ConfigError as error:  # unlike other errors, this one has a line for each mistake in the file
            return JSONResponse({"error": str(error).encode(errors="replace").decode(), "code": Code.INVALID}, 400)
        if sum(bool(account.password) for account in found.users.values()) > MAX_PASSWORDS:
            raise BadRequest(
                f"the file has more than {MAX_PASSWORDS} plaintext passwords; split it, or use raftmft user import"
            )
        for account in plain:
            await self._in_thread(hash_password_of, account)
        return await self._imports.run(call, found)

    async def _cluster(self) -> Cluster:
        await self._epoch.barrier()
        machine = self._state.machine
        names = await read_view(machine.path, lambda view: {kind: set(view.catalog.names(kind)) for kind in SECTIONS})
        rules = (machine.options.get(LENGTH_KEY), machine.options.get(KINDS_KEY))
        return Cluster(names.__getitem__, lambda: rules)


def _read(body: dict[str, Any]) -> Findings:
    found = Findings(datetime.now(UTC), frozenset(what.casefold() for what in body.get("ignore", ())))
    try:
        name = one_line(clipped(str(body["file"]["name"]), 100))
        data = base64.b64decode(body["file"]["data"], validate=True)
    except KeyError, TypeError, ValueError:
        raise BadRequest("file must have a name, and data in base64") from None
    read_upload(found, name, data, encoding=body.get("encoding"), with_passwords=not body.get("no_passwords"))
    return found
