"""What the sending process reports."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.as2.commands import As2Outcome
from raftmft.core.as2.messages import UNKNOWN, As2Message
from raftmft.core.command import Proof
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

    def command(self, message: As2Message) -> As2Outcome:
        """Returns the command that records this result."""
        mdn = Proof(self.mdn, self.certificate) if self.mdn else None
        return As2Outcome(message.id, message.repeats, self.state, self.outcome, self.detail, self.reason, mdn)
