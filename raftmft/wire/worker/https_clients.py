"""Messages about HTTPS clients that have no session (node/services/https/clients.py and challenges.py)."""

from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.message import WorkerRequest, message

BANNED = "this address is banned"
"""The text of a rejection because of a ban, by which the worker recognizes it."""


@message("https.ban_seconds", LOGINS)
class GetBanSeconds(WorkerRequest[int]):
    """Returns how long the automatic ban of an address still lasts, or 0 if it has no ban or a manual one."""

    address: str


@message("https.admit")
class AdmitForwarded(WorkerRequest[float]):
    """Applies the listener's checks to the client of a trusted reverse proxy, and returns its delay in seconds.

    It is rejected with Code.PERMISSION for a ban, and with Code.LIMIT for too many new connections.
    """

    address: str
    is_new_connection: bool


@message("https.unlisted_proxy", LOGINS)
class ReportUnlistedProxy(WorkerRequest[None]):
    """Reports a refused login with X-Forwarded-For from an address that is not a trusted reverse proxy."""

    address: str


@message("https.unread_challenge", LOGINS)
class ReportUnreadChallenge(WorkerRequest[None]):
    """Reports a client that was disconnected while it sent a body without credentials, for the audit log."""

    address: str
    reason: str


@message("https.note_challenge", LOGINS)
class NoteChallenge(WorkerRequest[None]):
    """Reports that an upload gets a Basic challenge, or has passed it. `key` is a hash of the client and the path."""

    key: bytes
    has_content: bool


@message("https.take_challenge")
class TakeChallenge(WorkerRequest[bool]):
    """Returns whether the latest challenged upload with this key, on any member, had content. It is then forgotten."""

    key: bytes
