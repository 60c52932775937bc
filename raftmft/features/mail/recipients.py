"""What happened to each recipient of one mail, across the attempts to send it.

A recipient is accepted (and never gets the mail again), refused for good (and skipped by automatic retries), or
pending. When nobody is pending, the refusals are reported as a final failure and are not saved, so that a deliberate
`event retry` tries those recipients again.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterable
from contextlib import suppress

from raftmft.features.mail.replies import ReplyVerdict
from raftmft.text.display import clipped

MAX_REPLY_CHARS = 120
"""With addresses saved as hashes, the replies for 50 recipients fit into `ActionJob.progress`."""
_ACCEPTED = ""


def reply_text(code: int, message: str) -> str:
    """Returns a server's reply as one short line of valid Unicode."""
    return clipped(" ".join([str(code), *message.encode(errors="replace").decode().split()]), MAX_REPLY_CHARS)


class Recipients:
    """The recipients' states, restored from `progress`. `refused` and `deferred` map addresses to replies.

    `confirmation` is the reply with which the server took the message in this attempt, and `cause` is that of the last
    negative one. `connected` is called once the server was reached, and has accepted the login.
    """

    def __init__(self, addresses: Iterable[str], progress: str, connected: Callable[[], None] = lambda: None) -> None:
        self.connected = connected
        self.cause = ""
        self._addresses = list(dict.fromkeys(addresses))
        self._accepted: set[str] = set()
        self.refused: dict[str, str] = {}
        self.deferred: dict[str, str] = {}
        self.confirmation = ""
        saved: dict[str, str] = {}
        with suppress(ValueError, TypeError):  # empty, or saved by another action before the rule was changed
            saved = dict(json.loads(progress))
        for address in self._addresses:
            reply = saved.get(_hashed(address))
            if reply == _ACCEPTED:
                self._accepted.add(address)
            elif reply:
                self.refused[address] = reply

    def pending(self) -> list[str]:
        """Returns the recipients that are neither accepted nor refused."""
        return [address for address in self._addresses if address not in self._accepted and address not in self.refused]

    def accept(self, addresses: Iterable[str], code: int, message: str) -> None:
        """Records that the server has taken the message for these recipients."""
        self._accepted.update(addresses)
        self.confirmation = reply_text(code, message)

    def reject(self, addresses: Iterable[str], verdict: ReplyVerdict, reply: str) -> None:
        """Records a negative reply, permanent or temporary, for these recipients."""
        replies = self.refused if verdict.is_final else self.deferred
        replies.update(dict.fromkeys(addresses, reply))
        self.cause = verdict.cause

    def progress(self, *, keep_refusals: bool) -> str:
        """Returns the text to save for the next attempt; "" if there is nothing to remember."""
        states = dict.fromkeys(self._accepted, _ACCEPTED) | (self.refused if keep_refusals else {})
        saved = {_hashed(address): reply for address, reply in states.items()}
        return json.dumps(saved, ensure_ascii=False, sort_keys=True) if saved else ""

    def summary(self) -> str:
        """Returns a phrase like "refused a@b (550 unknown) and deferred c@d (450 busy)"; "" if there are neither."""
        groups = {"refused": self.refused, "deferred": self.deferred}
        return " and ".join(f"{verb} {_listed(replies)}" for verb, replies in groups.items() if replies)


def _hashed(address: str) -> str:
    return hashlib.sha256(address.encode()).hexdigest()[:16]


def _listed(replies: dict[str, str]) -> str:
    by_reply: dict[str, list[str]] = {}
    for address, reply in replies.items():
        by_reply.setdefault(reply, []).append(address)
    return ", ".join(f"{', '.join(addresses)} ({reply})" for reply, addresses in by_reply.items())
