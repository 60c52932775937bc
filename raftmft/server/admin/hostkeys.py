"""Admin API operations that list, import, rotate and remove the cluster's SSH host keys."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import trio

from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.identity.credentials.host_keys import ADD, CURRENT, LEAD, MAX_OVERLAP_MS, REMOVE, ROTATE, HostKey
from raftmft.errors import ConfigError
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, V1, ApiOperation, Call
from raftmft.node.keys.hostkeys import NAMES, HostKeys, new_key
from raftmft.node.keys.sshkeys import MAX_BYTES, read_ssh_key
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest

HOST_KEY = {"type": str, "fingerprint": str, "state": str, "since": str, "current_from": (str, None), "line": str}
KEYS = {"host_keys": [HOST_KEY]}
SETTLE_LIMIT_S = 2.0
DEFAULT_OVERLAP_S = 30 * 86_400


class HostKeysApi:
    """The operations behind `raftmft hostkey`. Each change returns the resulting list of keys."""

    def __init__(self, epoch: Epoch, keys: HostKeys, settled: Callable[[], Awaitable[None]]) -> None:
        self._epoch = epoch
        self._keys = keys
        self._settled = settled

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation("GET", f"{V1}/hostkeys", "List the SSH host keys", self._list, KEYS),
            ApiOperation(
                "POST",
                f"{V1}/hostkeys",
                "Import a host key, which replaces the key of the same type, or generate a missing one",
                self._add,
                KEYS,
                ADMIN,
                body=(
                    Field("private_key", "text", "an OpenSSH private key without a passphrase", most=MAX_BYTES),
                    Field(
                        "type",
                        "text",
                        "instead of private_key: generate a key of this type if none exists",
                        choices=tuple(NAMES),
                    ),
                ),
            ),
            ApiOperation(
                "POST",
                f"{V1}/hostkeys/rotation",
                "Start a rotation: generate a successor for each host key, and announce it to clients",
                self._rotate,
                KEYS,
                ADMIN,
                body=(
                    Field(
                        "overlap_s",
                        "whole",
                        "seconds until the new keys are used; default: 30 days",
                        high=MAX_OVERLAP_MS // 1000,
                    ),
                ),
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/hostkeys/rotation",
                "Finish a rotation early, and use the new keys immediately",
                self._end_overlap,
                KEYS,
                ADMIN,
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/hostkeys",
                "Remove a host key, or the record of a previous one",
                self._remove,
                KEYS,
                ADMIN,
                query=(Field("fingerprint", "text", "the key's fingerprint, SHA256:...", required=True, most=64),),
            ),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier()
        return self._shown()

    async def _add(self, call: Call) -> Any:
        body = call.body
        if ("private_key" in body) == ("type" in body):
            raise BadRequest("give either private_key or type")
        if "private_key" in body:
            try:
                key = await trio.to_thread.run_sync(read_ssh_key, body["private_key"].encode())
            except ConfigError as error:
                raise BadRequest(str(error)) from None
        else:
            await self._epoch.barrier()
            kind = NAMES[body["type"]]
            if any(known.kind == kind and known.state == CURRENT for known in self._keys.list()):
                return self._shown()
            key = await new_key(kind)
        await self._keys.change(ADD, [key], actor=call.actor)
        return await self._done()

    async def _rotate(self, call: Call) -> Any:
        overlap_ms = call.body.get("overlap_s", DEFAULT_OVERLAP_S) * 1000
        await self._keys.change(ROTATE, await self._keys.successors(), overlap_ms=overlap_ms, actor=call.actor)
        return await self._done()

    async def _end_overlap(self, call: Call) -> Any:
        await self._keys.change(LEAD, actor=call.actor)
        return await self._done()

    async def _remove(self, call: Call) -> Any:
        await self._epoch.barrier()
        which = call.query["fingerprint"]
        lines = [key.line for key in self._keys.list() if key.fingerprint == which]
        await self._keys.change(REMOVE, lines=lines, actor=call.actor)
        return await self._done()

    async def _done(self) -> Any:
        """Returns all keys once this node's workers use them. A hung worker delays this by at most SETTLE_LIMIT_S."""
        with trio.move_on_after(SETTLE_LIMIT_S):
            await self._settled()
        return self._shown()

    def _shown(self) -> dict[str, Any]:
        return {"host_keys": [_described(key) for key in self._keys.list()]}


def _described(key: HostKey) -> dict[str, Any]:
    return {
        "type": key.kind,
        "fingerprint": key.fingerprint,
        "state": key.state,
        "since": iso(key.since_ms),
        "current_from": iso_or_none(key.due_ms),
        "line": key.line,
    }
