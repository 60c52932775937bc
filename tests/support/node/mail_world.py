"""A state machine at the current level with the delivery of one member, the admin API, and a real SMTP server."""

from __future__ import annotations

import trio

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.mail.outbox import SEALED_AS, MailMessage
from raftmft.core.options import HOSTS_KEY, PUBLIC_URL_KEY, SITE_NAME_KEY
from raftmft.features.mail.api import MailApi
from raftmft.features.mail.impact import MailPreviews
from raftmft.features.mail.mailer import Mailer
from raftmft.features.rules import mail_servers
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.delivery import Delivery
from raftmft.features.rules.events_api import EventsApi
from raftmft.features.rules.previews import RulePreviews
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from tests.support.mailbox import SENDER
from tests.support.node.api_world import MEMBERS, Client, World

MAIL = "/api/v1/mail"
TOKEN = "tOkEn-0123456789_abcdefghijklmnopqrstuvwxyz"


class EverythingPresent:
    async def require(self, *_):
        pass


class MailWorld(World):
    def __init__(self, folder, mailbox):
        super().__init__(folder)
        for member in MEMBERS:
            self.ok(c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest))
        self.ok(c.FeatureRaise(CURRENT.newest))
        self.now_ms = now_ms()  # only now, so that first_raise.py sees the same state in each test
        self.ok(c.UserAdd("ann"))
        for key, value in {
            HOSTS_KEY: "127.0.0.1",
            PUBLIC_URL_KEY: "https://files.example.org",
            SITE_NAME_KEY: "Files",
        }.items():
            self.ok(c.ConfigSet(key, value))
        self.mailbox, self.vault, settings = mailbox, Vault(self.state, self, lambda: bytes(32)), Settings("n1", "n1")
        self.mailer = Mailer(self.machine, self.vault, settings, self)
        self.mailer.link_action = lambda vault: mail_servers.link_action(self.machine, vault)
        self.delivery = Delivery(
            "id-n1", self.state, Services(self.machine, self, self.vault, None, None, settings, mailer=self.mailer)
        )
        self.api = Client(
            [
                *MailApi(self.machine, self, self.vault, settings).operations(),
                *MailPreviews(self.state, self, mail_servers.rules_using_cluster_server).operations(),
                *RulesApi(self.state, self, self.vault, None, settings).operations(),
                *EventsApi(self.state, self, ReuseChecks(self.machine, EverythingPresent())).operations(),
                *RulePreviews(self.state, self).operations(),
            ]
        )

    async def set_server(self, **fields):
        return await self.api.do("PATCH", MAIL, {"server": self.mailbox.server, "from": SENDER, "tls": "no", **fields})

    async def queue(self, to="bob@example.org", template="greeting", member="id-n1", **fields):
        """Queues a message as the handler of a command does, and returns its number."""
        message = MailMessage(template, to, "ann", {}, await self.vault.seal(SEALED_AS, TOKEN.encode()), **fields)
        number = self.machine.mail.outbox.add(message, member)
        self.ok(c.AdminDid("queued", "test"))
        return number

    async def attempted(self, number, attempts=1):
        """Waits until a message has been sent, or has had this many errors."""
        with trio.fail_after(60):
            while (event := self.machine.events.get(number)).attempts < attempts and event.state != "done":
                await trio.sleep(0.01)
        return event
