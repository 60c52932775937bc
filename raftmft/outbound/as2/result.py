"""What the sending process reports."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.as2.commands import As2Outcome, As2Verdict, Proof
from raftmft.core.as2.messages import FAILED, SENT, UNKNOWN, As2Message, MessageStore
from raftmft.outbound.push_link import Fault


class Result(NamedTuple):
    """What one reply or MDN means. `certificate` has verified `mdn`, and `fault` applies to the state FAILED."""

    state: str
    detail: str = ""
    mdn: bytes = b""
    certificate: bytes = b""
    outcome: str = UNKNOWN
    reason: str = ""
    is_trusted: bool = True
    forbids_repeat: bool = False
    fault: str = Fault.FINAL
    retry_after_s: float = 0

    def command(self, store: MessageStore, message: As2Message) -> As2Outcome | As2Verdict:
        """Returns the command that records this result."""
        mdn = Proof(self.mdn, self.certificate) if self.mdn else None
        if store.has_outcomes:
            return As2Outcome(message.id, message.repeats, self.state, self.outcome, self.detail, self.reason, mdn)
        is_doubted = (self.state, self.outcome) == (SENT, UNKNOWN) and not store.may_trust_duplicate(message)
        state = FAILED if is_doubted else self.state
        return As2Verdict(message.id, message.mic, state, self.detail, mdn if self.is_trusted else None)
