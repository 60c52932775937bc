"""Admin API operations for connections. Changes need the role admin, because a connection decides where files go."""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.connections.commands import ConnectionSet
from raftmft.core.connections.store import Connection, Reference, missing
from raftmft.core.features import TWELFTH, not_yet
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.node.admin.api import OPERATOR, V1, Call, Operation
from raftmft.node.admin.audit import iso
from raftmft.node.admin.fields import Field, fields_of
from raftmft.node.admin.pasted import refuse_file_reference
from raftmft.node.connections import specs
from raftmft.node.epoch import Epoch
from raftmft.node.errors import BadRequest, Rejected
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.node.resources import connection_urls as urls
from raftmft.node.resources import connections as resources

_DEFAULTS = resources.Connection.defaults()
_BODY = (*fields_of(resources.Connection),
         *(Field(name, "text", f"{text}; it is never shown, and an empty text removes it", most=resources.MAX_KEY_CHARS)
           for name, text in resources.SECRETS.items()))
_VERSION = Field("version", "whole", "refuse the change unless the connection still has this version", low=1)
_USE = {"time": str, "purpose": str, "member": str, "error": str}
_CONNECTION = {"name": str, "kind": str, "host": str, "port": int,
               **{name: type(value) for name, value in _DEFAULTS.items()}, "secrets": [str],
               "used_by": [{"kind": str, "name": str}], "last_use": (_USE, None), "problems": [str], "version": int}


class ConnectionsApi:
    """The operations behind `raftmft connection`."""

    def __init__(self, machine: Machine, epoch: Epoch, vault: Vault, settings: Settings) -> None:
        self._machine, self._epoch, self._vault, self._settings = machine, epoch, vault, settings

    def operations(self) -> list[Operation]:
        """Returns the operations. As with rules, viewers cannot see connections."""
        every, one = f"{V1}/connections", f"{V1}/connections/{{name}}"
        return [
            Operation("GET", every, "List the connections", self._list, {"connections": [_CONNECTION]}, OPERATOR),
            Operation("POST", every, "Add a connection to a partner's server", self._set, _CONNECTION,
                      body=(Field("name", "text", "the new connection's name", required=True), *_BODY)),
            Operation("GET", one, "Show a connection", self._show, _CONNECTION, OPERATOR),
            Operation("PATCH", one, "Change the given fields of a connection; another server, user or trusted key "
                      "needs the secrets again", self._set, _CONNECTION, body=(*_BODY, _VERSION)),
            Operation("DELETE", one, "Remove a connection that nothing uses", self._remove, {}),
        ]

    async def _list(self, _: Call) -> Any:
        await self._epoch.barrier()
        references = self._machine.connections.references()
        return {"connections": [self._shown(one, references) for one in self._machine.connections.all()]}

    async def _show(self, call: Call) -> Any:
        await self._epoch.barrier()
        return self._shown(self._known(call.path["name"]), self._machine.connections.references())

    async def _set(self, call: Call) -> Any:
        await self._begin(call)
        before = self._known(call.path["name"]) if call.path else None
        name = before.name if before else composed(call.body.pop("name"))
        if before is not None and call.body.pop("version", before.version) != before.version:
            raise Rejected(Code.CONFLICT, f"the connection {name} was changed meanwhile; load it again")
        stored = specs.secrets_of(before, self._vault) if before else None
        try:
            draft = specs.from_request(before, stored, call.body)
        except ValueError as error:
            raise BadRequest(str(error)) from None
        sealed = specs.kept_seal(before, stored, draft)
        if sealed is None:
            sealed = await self._vault.seal(specs.SEALED_AS, json.dumps(draft.secrets).encode())
        await self._epoch.value(draft.command(name, before, sealed, call.actor))
        return self._shown(self._known(name), self._machine.connections.references())

    async def _remove(self, call: Call) -> Any:
        await self._epoch.barrier()
        connection = self._known(call.path["name"])
        return await self._epoch.value(ConnectionSet(connection.name, "", b"", connection.version, call.actor))

    async def _begin(self, call: Call) -> None:
        await self._epoch.barrier()
        if (level := self._machine.settings.level) < TWELFTH:
            raise Rejected(Code.CONFLICT, not_yet(TWELFTH, level))
        for secret in resources.SECRETS:
            refuse_file_reference(call, secret, "raftmft connection add or set")

    def _known(self, name: str) -> Connection:
        if (connection := self._machine.connections.get(composed(name))) is None:
            raise Rejected(Code.NOT_FOUND, missing(name))
        return connection

    def _shown(self, connection: Connection, references: dict[str, list[Reference]]) -> dict[str, Any]:
        server, use = urls.server_of(connection.spec), self._machine.connections.last_use(connection.name)
        return {"name": connection.name, "kind": server.kind, "host": server.host, "port": server.port,
                **connection.spec, "version": connection.version, "problems": [],
                "used_by": [{"kind": one.kind, "name": one.name} for one in references.get(connection.name, ())],
                "last_use": use and {"time": iso(use.time_ms), "purpose": use.purpose, "member": use.member,
                                     "error": use.error}}
