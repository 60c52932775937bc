"""Checks whether this member could perform an action, without performing it (node/runtime/failover.py)."""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import urlsplit

from raftmft.core.mail.server import stored_server
from raftmft.core.members.local_failures import LocalFailure
from raftmft.core.options import LINK_MAIL_KEY
from raftmft.core.rules.destinations.names import CLUSTER_MAIL, MDN_URL
from raftmft.core.rules.store import MAIL, kind_of
from raftmft.features.base import Node
from raftmft.features.connections.reachability import check_server
from raftmft.features.mail import smtp
from raftmft.features.mail.mailer import Mailer
from raftmft.features.mail.oauth import token_url_of
from raftmft.features.rules import corrections, specs
from raftmft.features.rules.actions import command, gpg, queues, webhook
from raftmft.features.rules.actions.base import Options
from raftmft.features.rules.failover import service_of
from raftmft.features.rules.mdn_attempt import mdn_server_of
from raftmft.node.egress import http, running
from raftmft.node.egress.errors import Failed
from raftmft.outbound import proxy
from raftmft.outbound.proxy import ANSWERED


class _Connected(Exception):
    """Ends a request before it is sent."""


def _stop() -> None:
    raise _Connected


class ActionChecks:
    """Tries the steps of an action that precede its login."""

    def __init__(self, node: Node, mailer: Mailer) -> None:
        self._machine = node.state.machine
        self._vault = node.vault
        self._settings = node.settings
        self._mailer = mailer
        self._failover = node.failover

    async def check(self, failure: LocalFailure) -> None:
        """Implements Check, with the action that the rule has now."""
        machine = self._machine
        if failure.service == CLUSTER_MAIL:
            if stored_server(machine.settings):
                self._failover.pace(failure)
                await self._mail(self._mailer.cluster_server(with_secrets=False))
            return
        if failure.service.startswith(MDN_URL):
            if (partner := machine.as2.profiles.partner(failure.service.removeprefix(MDN_URL))) and partner.mdn_url:
                self._failover.pace(failure)
                await check_server(mdn_server_of(partner.name, machine, self._vault), machine, self._settings)
            return
        rule = machine.rules.all.get(machine.options.get(LINK_MAIL_KEY) if failure.detail == MAIL else failure.detail)
        for action in (*rule.spec["actions"], *rule.spec.get("on_failure", ())) if rule else ():
            service = service_of(failure.detail, kind_of(action), machine.events.destinations.resolve(action))
            if service and service.name == failure.service:
                name, _, options = specs.opened(action, self._vault)
                if name not in ("command", "encrypt", "decrypt"):
                    self._failover.pace(failure)
                await self.check_action(name, options, failure.error)
                return

    async def check_action(self, name: str, options: Options, error: str) -> None:
        """Raises Failed or RaftmftError. `error` is that of the last attempt or check."""
        machine = self._machine
        settings = self._settings
        match name:
            case "webhook":
                await self._webhook(options, error)
            case "command":
                await running.check_allowed(settings, command.words_of(options["run"])[0])
            case "push":
                await check_server(corrections.server_of(options, machine), machine, settings)
            case "mail" | "report":
                await self._mail(options)
            case "amqp" | "kafka":
                await queues.reach(name, options, machine, settings)
            case "encrypt" | "decrypt":
                async with gpg.temporary_gpg("") as keyring:
                    for option in filter(options.get, ("key", "signer")):
                        await keyring.import_keys(option, options[option])

    async def _mail(self, options: Options) -> None:
        if url := token_url_of(options):
            with suppress(_Connected):
                await http.request(
                    self._machine, self._settings, "POST", url, {}, b"", ca=options["ca"], connected=_stop
                )
        await smtp.reach(self._machine, self._settings, smtp.SmtpServer.of(options))

    async def _webhook(self, options: Options, error: str) -> None:
        """A proxy that forwards plain HTTP shows its refusal only in the answer to a request."""
        parts = urlsplit(options["url"])
        refusals = [status for status in (*webhook.PROXY_REFUSALS, 407) if f"{ANSWERED}{status}" in error]
        with suppress(_Connected):
            answer = await http.request(
                self._machine,
                self._settings,
                "OPTIONS",
                f"{parts.scheme}://{parts.netloc}/",
                {},
                b"",
                ca=options["ca"],
                most_bytes=0,
                proxy=proxy.parse(options["proxy"]),
                may_forward=True,
                connected=(lambda: None) if refusals and parts.scheme == "http" else _stop,
            )
            if answer.may_be_from_proxy and answer.status in refusals:
                raise Failed(error)
