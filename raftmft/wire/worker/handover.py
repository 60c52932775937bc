"""Messages that pass a file descriptor from a node to a worker.

They do not use the link. Each is one packet on a SEQPACKET socket, with the descriptor attached (SCM_RIGHTS).
"""

from typing import get_args

import msgpack

from raftmft.core.protocols import SFTP
from raftmft.wire.frames import unpack
from raftmft.wire.worker.codec import Malformed
from raftmft.wire.worker.message import Notification, message


@message("handover.connection")
class NewConnection(Notification):
    """The descriptor is a client's connection. The worker closes it unless it logs in within `limit_s`."""

    address: str
    connection: int
    limit_s: float
    protocol: str = SFTP
    identification: bytes = b""
    """The SSH identification line, if the node has already sent it."""
    gateway: str = ""
    """The name of the gateway whose link has brought the connection, if any."""


@message("handover.ftp")
class NewFtpConnection(Notification):
    """Like NewConnection, for an FTP control connection. `server_host` is the address that the client has dialed.

    A relayed one has the `session` of its preface. If the worker accepts it, it first sends the `acknowledgment`.
    """

    address: str
    connection: int
    limit_s: float
    is_implicit: bool
    server_host: str
    is_proxied: bool
    session: bytes = b""
    acknowledgment: bytes = b""
    gateway: str = ""


@message("handover.ftp_link")
class NewFtpLink(Notification):
    """The descriptor is a data link of a relayed FTP session (protocols/ftp/data_links.py)."""

    session: bytes


@message("handover.relay")
class NewRelay(Notification):
    """The two descriptors are a client's connection, and one to the member that has accepted it (relays.py).

    `relay` increases with each message. The last three fields are as in NewFtpConnection.
    """

    relay: int
    protocol: str
    address: str
    server_host: str = ""
    is_proxied: bool = False


@message("handover.pull")
class NewPull(Notification):
    """The descriptor is the stream from the fetch process of a job (wire/pull.py), whose session is committed."""

    session: int
    uid: int
    user: str
    address: str


@message("handover.data")
class NewDataConnection(Notification):
    """The descriptor is an unauthenticated data connection (wire/data.py). Only a companion has a ticket."""

    address: str
    ticket: bytes


@message("handover.log")
class NewLogFile(Notification):
    """The descriptor is the reopened log file, which becomes the worker's standard error."""


@message("handover.places")
class PlacesFile(Notification):
    """The descriptor is the shared cache of chunk locations (store/shared_places.py)."""


@message("handover.reports")
class ReportPipe(Notification):
    """The descriptor is the non-blocking write end of the worker's report pipe (reports.py)."""


@message("handover.journal")
class JournalFile(Notification):
    """The descriptor is the worker's open journal (store/open_journal.py)."""

    name: str


Handover = (
    NewConnection
    | NewFtpConnection
    | NewFtpLink
    | NewRelay
    | NewPull
    | NewDataConnection
    | NewLogFile
    | PlacesFile
    | ReportPipe
    | JournalFile
)
_KINDS = {kind.NAME: kind for kind in get_args(Handover)}


def encode(handover: Handover) -> bytes:
    """Returns the packet."""
    return bytes(msgpack.packb([handover.NAME, handover.CODEC.encode(handover)]))


def decode(packet: bytes) -> Handover:
    """Returns the message in a packet. Raises FrameError."""
    match unpack(packet):
        case [str(name), fields] if name in _KINDS:
            handover: Handover = _KINDS[name].CODEC.decode(fields)
            return handover
    raise Malformed("the packet is not a hand-over")
