"""An SMTP server for the action `mail`. Its reply to a recipient is the beginning of the address."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from raftmft.errors import RaftmftError
from raftmft.node.egress.errors import Failed
from tests.support.mailbox import SENDER, Mailbox
from tests.support.rules.action_world import do, job


class Post(Mailbox):
    def __init__(self, listen: Any, tls: str = "no") -> None:
        super().__init__(tls)
        self.progress = ""
        self.failing_saves = 0
        self.options = {"server": listen(self.listen), "from": SENDER, "to": "250@example.org", "tls": tls}

    @property
    def got(self) -> list[Any]:
        return self.seen

    @property
    def delivered(self) -> list[str]:
        return [one.to for one in self.received]

    def reply_to(self, address: str) -> str:
        return self.replies.get(address, f"{address[:3]} as asked")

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
