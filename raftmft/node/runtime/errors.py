"""How a node says no: to its workers, and to callers of the admin API."""

from __future__ import annotations

from typing import Any

from raftmft.core.outcome import Outcome
from raftmft.errors import RaftmftError


class BadRequest(RaftmftError):
    """The request is wrong; the text says what."""


class Rejected(RaftmftError):
    """A request was refused for a reason that its sender can act on: code of core/outcome.py, and a line."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = str(code)


def value_of(outcome: Outcome) -> dict[str, Any]:
    """The outcome's value; raises Rejected if there is a rejection."""
    if outcome.rejection is not None:
        raise Rejected(outcome.rejection.code, outcome.rejection.text)
    return outcome.value
