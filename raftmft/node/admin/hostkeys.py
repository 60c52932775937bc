"""The admin API's SSH host keys: by what clients know the servers, and changing that."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import trio

from raftmft.core.identity.credentials.host_keys import ADD, CURRENT, LEAD, MAX_OVERLAP_MS, REMOVE, ROTATE, HostKey
from raftmft.errors import ConfigError
from raftmft.node.admin.api import ADMIN, V1, Call, Operation
from raftmft.node.admin.audit import iso
from raftmft.node.admin.fields import Field
from raftmft.node.epoch import Epoch
from raftmft.node.errors import BadRequest
from raftmft.node.keys.hostkeys import NAMES, HostKeys, new_key
from raftmft.node.keys.sshkeys import MAX_BYTES, read_ssh_key

HOST_KEY = {"type": str, "fingerprint": str, "state": str, "since": str, "current_from": (str, None), "line": str}
KEYS = {"host_keys": [HOST_KEY]}
SETTLE_LIMIT_S = 2.0
DEFAULT_OVERLAP_S = 30 * 86_400


class HostKeysApi:
    """What `raftmft hostkey` does. Changes answer with all keys as they are then."""

    def __init__(self, epoch: Epoch, keys: HostKeys, settled: Callable[[], Awaitable[None]]) -> None:
        self._epoch, self._keys, self._settled = epoch, keys, settled

    def operations(self) -> list[Operation]:
        """The routes."""
        return [
            Operation("GET", f"{V1}/hostkeys", "List the SSH host keys", self._list, KEYS),
            Operation("POST", f"{V1}/hostkeys", "Take another host key into use, in the place of the one of its type",
                      self._add, KEYS, ADMIN, body=(
                          Field("private_key", "text", "an OpenSSH private key without a passphrase", most=MAX_BYTES),
                          Field("type", "text", "without private_key: make one of this type, unless there is one",
                                choices=tuple(NAMES)))),
            Operation("POST", f"{V1}/hostkeys/rotation", "Make a successor of each host key, and tell clients of it",
                      self._rotate, KEYS, ADMIN, body=(
                          Field("overlap_s", "whole", "seconds until the successors are used; default: 30 days",
                                high=MAX_OVERLAP_MS // 1000),)),
            Operation("DELETE", f"{V1}/hostkeys/rotation", "End the overlap now: the successors are used",
                      self._end_overlap, KEYS, ADMIN),
            Operation("DELETE", f"{V1}/hostkeys", "Take a host key out of use, or forget a previous one", self._remove,
                      KEYS, ADMIN, query=(
                          Field("fingerprint", "text", "its fingerprint, SHA256:...", required=True, most=64),)),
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
        """All keys, once this node's workers go by them; a worker that hangs does not hold up the answer."""
        with trio.move_on_after(SETTLE_LIMIT_S):
            await self._settled()
        return self._shown()

    def _shown(self) -> dict[str, Any]:
        return {"host_keys": [_told(key) for key in self._keys.list()]}


def _told(key: HostKey) -> dict[str, Any]:
    return {"type": key.kind, "fingerprint": key.fingerprint, "state": key.state, "since": iso(key.since_ms),
            "current_from": iso(key.due_ms) if key.due_ms else None, "line": key.line}
