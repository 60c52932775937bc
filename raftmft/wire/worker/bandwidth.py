"""Notifications about bandwidth limits. The node relays notes between its workers and the leader (wire/leases.py)."""

from raftmft.wire.leases import LEASE, WANT, Note
from raftmft.wire.worker.message import Notification, message


@message(WANT)
class Want(Notification):
    """Reports what a worker's channels want and what they give back. It replaces the worker's previous note."""

    note: Note


@message(LEASE)
class Lease(Notification):
    """Gives a worker the bytes that the leader has granted to its channels."""

    note: Note


@message("rate.limited")
class Limited(Notification):
    """Gives a worker the session, user and direction of every limit that applies to its sessions."""

    sessions: list[tuple[int, str, int]]
