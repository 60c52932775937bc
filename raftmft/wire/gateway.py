"""The messages between a gateway and a member (gateway/DESIGN.md).

A *control link* carries frames (frames.py) inside mutual TLS. Each is a map of a message's fields, with the name of its
class under "kind". A gateway is upgraded separately from the members, so a receiver ignores unknown kinds and fields.
A new field needs a default, and no class or field may be renamed.

A *client link* is plain TCP, because SSH and TLS provide their own encryption. The member sends MAGIC and the ticket of
an `Open`, and continues as the target of a relay does after the preface (preface.py).
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import get_args, get_type_hints

from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.immutable import immutable
from raftmft.wire import frames
from raftmft.wire.frames import FrameError
from raftmft.wire.worker.codec import codec_of

MAGIC = b"\x89RMFTGTW"
"""Its first byte cannot begin a TLS record."""
POOL_MAGIC = b"\x89RMFTPOL"
"""Begins a connection from another gateway (gateway/peer_links.py)."""
MAX_POOL_PORTS = 4096
"""A pool uses only this many ports of the passive range, because each takes a descriptor on every gateway."""
MAX_ADDRESSES = 64
IMPLICIT_FTPS = f"{FTPS}-implicit"
TICKET_SIZE = 16
MAX_FRAME = 256 << 10
MAX_OPENING = 256
"""The most client links that one member is asked for at the same time."""
MAX_NEW_CLIENTS = MAX_OPENING * 3 // 4
"""The rest is for data links, so that a flood does not delay the transfers of FTPS sessions. Both sides apply this
limit, because a member still counts a client while it awaits admission.
"""
HEARTBEAT_S = 1.0
"""Each side sends its `Report` or `Offer` at this interval."""
SILENCE_S = 5.0
"""Each side closes a link that is silent for this long."""
LOST_S = 10.0
"""When a control link has been down for this long, both sides end the clients' connections between them."""


@immutable
class Hello:
    """The gateway's first message. `secret` is from its token, and enrolls it if it is still unused."""

    secret: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class Report:
    """The gateway's state. `members` has the names of the connected members, and `ports` its ports by protocol."""

    version: str = ""
    members: tuple[str, ...] = ()
    connections: int = 0
    refused: int = 0
    ports: dict[str, int] = field(default_factory=dict)
    listen: str = ""
    """The IP address of those ports."""
    addresses: tuple[str, ...] = ()
    """The host's addresses at which they accept connections."""
    passive_ports: str = ""
    advertise: str = ""
    peers: tuple[str, ...] = ()
    """The gateways of its pool to which it can forward. It cannot listen on `unopened_ports` of their ports."""
    unopened_ports: int = 0
    outcomes: dict[str, int] = field(default_factory=dict)
    """Counts the latest requests for a passive port, by ARRIVED or one of DATA_PROBLEMS (worker/ftp.py)."""
    private_address: str = ""
    """A private address that PASV has for a recent client on the internet."""

    @property
    def has_ftps(self) -> bool:
        """Whether the gateway has a port for explicit or implicit FTPS."""
        return FTPS in self.ports or IMPLICIT_FTPS in self.ports


@dataclass(frozen=True, slots=True)
class Open:
    """Asks a member for a client link. `limit_ms` is the time that the client has left to log in.

    The fields from `session` onward are those of `FtpPreface`.
    """

    ticket: bytes
    protocol: str
    host: str
    port: int
    limit_ms: int
    session: bytes = b""
    is_implicit: bool = False
    is_proxied: bool = False
    worker: int | None = None

    def __post_init__(self) -> None:
        if (
            len(self.ticket) != TICKET_SIZE
            or self.protocol not in (SFTP, HTTPS, FTPS)
            or not 0 <= self.port <= 65535
            or len(self.session) != (TICKET_SIZE if self.protocol == FTPS else 0)
        ):
            raise FrameError("a malformed request for a client link")

    @property
    def max_opening(self) -> int:
        """This request is refused while so many client links are being opened."""
        return MAX_NEW_CLIENTS if self.worker is None else MAX_OPENING


@dataclass(frozen=True, slots=True)
class Forward:
    """Asks another gateway for a client link, because the client at `host` has connected to its passive port."""

    ticket: bytes
    port: int
    host: str

    def __post_init__(self) -> None:
        if len(self.ticket) != TICKET_SIZE:
            raise FrameError("a malformed request to forward")


@immutable
class Lost:
    """The gateway has given up the client links of these clients (HOST:PORT), and its resets will not arrive."""

    addresses: tuple[str, ...]


@immutable
class Welcome:
    """The member's first message, once it has accepted the gateway."""

    cluster_id: str
    member_id: str
    name: str


@immutable
class Peer:
    """Another gateway of the pool, whose `certificate` is empty until it enrolls. No field can be added to it."""

    name: str
    host: str
    port: int
    certificate: bytes = field(repr=False)


@immutable
class Rules:
    """The cluster's options that a gateway applies. A member sends them before its first `Offer`, and on a change."""

    rate_per_address: int = 30
    limit_s: float = 30.0
    trusted_proxies: tuple[str, ...] = ()
    reverse_proxies: tuple[str, ...] = ()
    allows_active: bool = False
    keepalive_s: float = 0.0
    peers: tuple[Peer, ...] = ()


@dataclass(frozen=True, slots=True)
class Offer:
    """What a member can serve now. A client goes to the member with the lowest rank, and then the lowest score.

    `ranks` has the member's rank for each protocol that it serves. `score` includes the first `handled` clients of this
    control link, and each further one adds `step` (coordination/scores.py).
    """

    ranks: dict[str, int] = field(default_factory=dict)
    score: float = 0.0
    step: float = 1.0
    handled: int = 0

    def __post_init__(self) -> None:
        if not math.isfinite(self.score + self.step):
            raise FrameError("a malformed offer")


@immutable
class Decline:
    """The member will not open this client link. A banned client is not offered to another member."""

    ticket: bytes
    is_banned: bool = False


@immutable
class Goodbye:
    """The sender refuses the other side, and closes the link. `reason` is for the log."""

    reason: str


Message = Hello | Report | Open | Forward | Lost | Welcome | Rules | Offer | Decline | Goodbye
_KINDS = {kind.__name__: kind for kind in get_args(Message)}
_CODECS = {kind: {name: codec_of(hint) for name, hint in get_type_hints(kind).items()} for kind in get_args(Message)}


def encode(message: Message) -> bytes:
    """Returns the frame of a message."""
    values = {name: codec.encode(getattr(message, name)) for name, codec in _CODECS[type(message)].items()}
    return frames.encode({"kind": type(message).__name__, **values})


def decode(value: object) -> Message | None:
    """Returns the message in a frame's value, or None if this version does not know its kind. Raises FrameError."""
    if type(value) is not dict or type(value.get("kind")) is not str:
        raise FrameError("not a message of a gateway link")
    if (kind := _KINDS.get(value["kind"])) is None:
        return None
    values = {name: codec.decode(value[name]) for name, codec in _CODECS[kind].items() if name in value}
    try:
        message: Message = kind(**values)
    except TypeError:
        raise FrameError("a message of a gateway link lacks a field") from None
    return message


class MessageReader:
    """Splits the stream of a control link into messages."""

    def __init__(self) -> None:
        self._frames = frames.FrameReader(MAX_FRAME)

    def feed(self, data: bytes | memoryview) -> list[Message]:
        """Adds bytes and returns the known messages that are now complete. Raises FrameError."""
        return [message for message in map(decode, self._frames.feed(data)) if message is not None]
