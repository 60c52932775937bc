"""Links to other members with scripted answers."""

from __future__ import annotations

from typing import Any

import trio


class FakeLinks:
    """Answers by script: a value, or an exception."""

    def __init__(self, answers: dict[str, Any]) -> None:
        self.answers = answers
        self.handler: Any = None
        self.asked: list[tuple[str, float]] = []

    def handle(self, op: str, handler: Any) -> None:
        self.handler = handler

    async def request(self, member: str, op: str, args: dict[str, Any], *, timeout_s: float) -> Any:
        self.asked.append((member, timeout_s))
        await trio.lowlevel.checkpoint()
        answer = self.answers[member]
        if isinstance(answer, Exception):
            raise answer
        return answer
