"""An SMTP server on loopback that keeps the messages it receives."""

from __future__ import annotations

import email
import email.policy
from dataclasses import replace
from typing import Any

import pytest
from aiosmtpd.smtp import SMTP, AuthResult

from raftmft.errors import RaftmftError
from raftmft.node.egress.errors import Failed
from tests.support.rules.action_world import do, job, server_tls


class Post:
    def __init__(self, listen: Any, tls: str = "no") -> None:
        def session() -> SMTP:
            return SMTP(self, hostname="post", tls_context=server_tls() if tls == "starttls" else None,
                        auth_require_tls=False,
                        authenticator=lambda *given: AuthResult(success=given[-1].password == b"sesame", handled=False))

        self.got: list[Any] = []
        self.asked: list[str] = []
        self.delivered: list[str] = []
        self.replies: dict[str, str] = {}
        self.progress = ""
        self.failing_saves = 0
        context = server_tls() if tls == "implicit" else None
        self.options = {"server": listen(lambda loop: loop.create_server(session, "127.0.0.1", 0, ssl=context)),
                        "from": "files@example.org", "to": "250@example.org", "tls": tls}

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        self.asked.append(address)
        reply = self.replies.get(address, f"{address[:3]} as asked")
        if reply.startswith("250"):
            envelope.rcpt_tos.append(address)
        return reply

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        if "DATA" in self.replies:
            return self.replies["DATA"]
        self.got.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        self.delivered += envelope.rcpt_tos
        return "250 OK"

    async def save(self, progress: str) -> None:
        if self.failing_saves:
            self.failing_saves -= 1
            raise RaftmftError("no leader")
        assert len(progress) <= 16_000
        self.progress = progress

    async def send(self, name: bytes = b"a.csv", **given: str) -> None:
        self.asked.clear()
        work = replace(job(name), progress=self.progress, save_progress=self.save)
        self.answer = str(await do("mail", work, **self.options | given))

    async def failure(self, **given: str) -> Failed:
        with pytest.raises(Failed) as failure:
            await self.send(**given)
        return failure.value
