"""A node with invitations and password resets, over a real state machine."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.levels import CURRENT
from raftmft.core.mail.outbox import SEALED_AS, MailMessage
from raftmft.features.accounts.api.bulk_invitations import BulkInvitationsApi
from raftmft.features.accounts.api.invitations import InvitationsApi
from raftmft.features.accounts.api.sheet import SheetApi
from raftmft.features.accounts.web.password_links import PasswordLinks
from raftmft.features.accounts.web.sign_ins import SignIns
from raftmft.features.mail.letter import Letter, LetterDraft
from raftmft.features.mail.templates import TEMPLATES
from raftmft.node.auth.logins import Logins, hash_password
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.errors import Rejected
from raftmft.wire.worker.routing import Routes
from tests.support.node.api_world import MEMBERS, Client, World

PUBLIC_URL = "https://files.example.org"
OWN_URL = "https://n1.example.org:8443"
OLD_HASH = hash_password("old")


class Site(World):
    """ann has the password "old" and an address, and newcomer has only an address. Mail can be queued."""

    def __init__(self, folder: Path, level: int = CURRENT.newest) -> None:
        super().__init__(folder)
        for member in MEMBERS:
            self.ok(c.MemberBoot(member.id, b"n", "1", level))
        self.ok(c.FeatureRaise(level))
        self.now_ms = now_ms()  # only now, so that first_raise.py sees the same state in each test
        self.ok(c.ConfigSet("login.protocols", "all"))
        self.ok(c.UserAdd("ann", OLD_HASH))
        self.ok(c.ConfigSet("https.public_url", PUBLIC_URL))
        self.ok(c.MailServerSet('{"server": "mail.example.org"}'))
        self.change("set", "user", "ann", email="ann@example.org")
        self.change("add", "user", "newcomer", email="new@example.org")
        self.logins, self.vault = Logins(self.state, self, "id-n1", self.key), Vault(self.state, self, self.key)
        self.https_urls = {"id-n1": OWN_URL, "id-n2": "https://a.example.org"}
        single = InvitationsApi(self.machine, self, self.vault, "id-n1", lambda: self.https_urls)
        self.operations = [*single.operations(), *BulkInvitationsApi(self.machine, self, single).operations()]
        self.api = Client(self.operations)
        self.sign_ins = SignIns(self.state, self, self.logins)
        self.links = PasswordLinks(
            self.machine, self, self.logins, self.sign_ins, self.vault, "id-n1", SheetApi(self.machine, self, list).of
        )
        self._routes = Routes(self.sign_ins, self.links)

    async def ask(self, message: Any) -> Any:
        """The reply to a worker's message, or the code of the refusal."""
        try:
            return await self._routes.handler_of(message)(None, message)
        except Rejected as refusal:
            return refusal.code

    def key(self) -> bytes:
        return bytes(32)

    def change(self, verb: str, kind: str, name: str, **fields: Any) -> None:
        self.ok(c.Arrange(encode([Change(verb, kind, name, fields)])))

    async def invite(self, user: str = "ann", **body: Any) -> Any:
        return await self.api.do("POST", f"/api/v1/users/{user}/invitation", body)

    def tokens(self) -> int:
        return int(self.machine._db.execute("SELECT count(*) FROM password_tokens").fetchone()[0])

    def waiting(self) -> list[MailMessage]:
        """The queued messages, oldest first."""
        numbers = self.machine._db.execute("SELECT id FROM events ORDER BY id").fetchall()
        return [message for (number,) in numbers if (message := self.machine.mail.outbox.waiting(number))]

    def letter(self, message: MailMessage) -> Letter:
        secret = message.sealed and self.vault.open(SEALED_AS, message.sealed)
        return TEMPLATES[message.template](LetterDraft(message.values, secret.decode(), message.expires_ms, "Acme"))

    def mailed_token(self, position: int = -1) -> str:
        return self.letter(self.waiting()[position]).button.path.rpartition("/")[2]
