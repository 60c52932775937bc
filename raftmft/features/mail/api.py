"""Admin API operations for the cluster's mail server."""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.identity.admins.commands import AdminDid
from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.commands import MailServerSet
from raftmft.core.mail.server import stored_server
from raftmft.core.options import HOSTS_KEY, LINK_MAIL_KEY, PUBLIC_URL_KEY
from raftmft.core.outcome import Code
from raftmft.core.rules.destinations.commands import DestinationReport
from raftmft.core.rules.destinations.health import REACHED
from raftmft.core.rules.destinations.names import CLUSTER_MAIL
from raftmft.core.rules.events import STATES
from raftmft.core.rules.store import MAIL
from raftmft.errors import RaftmftError
from raftmft.features.mail import model, problems
from raftmft.features.mail.letter import Button, Letter
from raftmft.features.mail.mailer import NO_SERVER, PAUSED, Mailer, site_of
from raftmft.node.api.fields import Field, fields_of, read_resource, validating
from raftmft.node.api.operations import OPERATOR, TOO_OFTEN, V1, ApiOperation, Call
from raftmft.node.api.pasted import refuse_file_reference
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Sealer
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.text.mail_addresses import address_of

MAX_TESTS = 4
_SERVER = {**dict.fromkeys(model.MailServer.fields(), str), "secrets": [str]}
_MAIL = {
    "server": (_SERVER, None),
    "public_url": str,
    "link_rule": str,
    "allowed_hosts": [str],
    "blocked_hosts": [str],
    "lacks_secrets": bool,
    "messages": dict.fromkeys(STATES, int),
    "problems": [str],
}
_BODY = (
    *fields_of(model.MailServer),
    *(
        Field(name, "text", f"{text}; it is never shown, and an empty text removes it", most=model.MAX_SECRET_CHARS)
        for name, text in model.SECRETS.items()
    ),
)


class MailApi:
    """The operations behind `raftmft mail`."""

    def __init__(self, machine: Machine, epoch: Epoch, vault: Sealer, settings: Settings) -> None:
        self._machine = machine
        self._epoch = epoch
        self._vault = vault
        self._settings = settings
        self._tests = 0

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        mail = f"{V1}/mail"
        return [
            ApiOperation("GET", mail, "Show the mail server and the numbers of messages", self._show, _MAIL, OPERATOR),
            ApiOperation(
                "PATCH",
                mail,
                "Set the given fields of the mail server; another server or login needs the secrets again",
                self._set,
                _MAIL,
                body=_BODY,
            ),
            ApiOperation("DELETE", mail, "Remove the mail server", self._remove, {}),
            ApiOperation(
                "POST",
                f"{mail}/test",
                "Send a test message from this member",
                self._test,
                {"ok": bool, "answer": str, "member": str},
                body=(Field("to", "text", "the recipient's address", required=True),),
            ),
        ]

    async def _show(self, _: Call) -> Any:
        await self._epoch.barrier()
        machine = self._machine
        stored = stored_server(machine.settings)
        counts = machine.rules.counts(MAIL)
        found = list(problems.of_settings(machine, self._vault))
        return {
            "server": stored and stored.spec,
            "public_url": machine.options.get(PUBLIC_URL_KEY),
            "link_rule": machine.options.get(LINK_MAIL_KEY),
            "allowed_hosts": list(machine.options.get(HOSTS_KEY)),
            "blocked_hosts": list(problems.blocked_hosts(machine)),
            "lacks_secrets": model.NO_SECRETS in found,
            "messages": {state: counts[state] for state in STATES},
            "problems": found,
        }

    async def _set(self, call: Call) -> Any:
        await self._epoch.barrier()
        for name in model.SECRETS:
            refuse_file_reference(call, name, "raftmft mail set")
        before = stored_server(self._machine.settings)
        fields = read_resource(model.MailServer, call.body)
        with validating():
            given = {name: model.read_secret(name, call.body[name]) for name in model.SECRETS if name in call.body}
            spec = model.changed(before.spec if before else {}, fields, given)
        if before is not None and not given.keys() >= set(spec["secrets"]):
            given = model.secrets_of(before, self._vault) | given
        secrets = {name: given[name] for name in spec["secrets"]}
        sealed = await self._vault.seal(model.SEALED_AS, json.dumps(secrets).encode()) if secrets else b""
        await self._epoch.value(MailServerSet(json.dumps(spec), sealed, call.actor))
        return await self._show(call)

    async def _remove(self, call: Call) -> Any:
        await self._require_server()
        return await self._epoch.value(MailServerSet("", actor=call.actor))

    async def _test(self, call: Call) -> Any:
        with validating():
            to = address_of(call.body["to"])
        await self._require_server()
        if self._machine.settings.is_paused:
            raise Rejected(Code.CONFLICT, PAUSED)
        if self._tests >= MAX_TESTS:
            raise Rejected(TOO_OFTEN, f"{MAX_TESTS} tests are running on this member; try again when one has ended")
        self._tests += 1
        try:
            await self._epoch.value(AdminDid(f"mail test to {to}", call.actor))
            return {**await self._send_test(to), "member": self._settings.name}
        finally:
            self._tests -= 1

    async def _send_test(self, to: str) -> dict[str, Any]:
        site = site_of(self._machine)
        has_url = self._machine.options.get(PUBLIC_URL_KEY)
        letter = Letter(
            f"Test message from {site}",
            [f"An administrator has sent this test. {site} can send mail."],
            button=Button(f"Open {site}", "/") if has_url else None,
        )
        # It has no token yet, so the secret is tested too.
        mailer = Mailer(self._machine, self._vault, self._settings, self._epoch)
        try:
            answer = await mailer.send("test", letter, to)
        except (Failed, RaftmftError) as error:
            return {"ok": False, "answer": str(error).encode(errors="replace").decode()}
        if self._machine.events.destinations.get(CLUSTER_MAIL).failures:
            await self._epoch.value(DestinationReport(CLUSTER_MAIL, REACHED, self._machine.applied, needs_member=True))
        return {"ok": True, "answer": answer}

    async def _require_server(self) -> None:
        await self._epoch.barrier()
        if stored_server(self._machine.settings) is None:
            raise Rejected(Code.NOT_FOUND, NO_SERVER)
