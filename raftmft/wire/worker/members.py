"""Messages that tell a worker what it needs for data connections to other members (transport/)."""

from dataclasses import field
from typing import NamedTuple

from raftmft.core.members.placement import StorageMember
from raftmft.wire.worker.message import Notification, message


class Peer(NamedTuple):
    """The peer port of another member, whether gossip reports it as alive, and its line (coordination/lines.py)."""

    host: str
    port: int
    is_alive: bool
    tier: int = 0
    chunk_s: float = 0.0
    window_bytes: int = 0


@message("members")
class Members(Notification):
    """The node's view of the cluster. It is sent before the reply to Hello, and after each change."""

    me: str
    cluster_id: str
    replicas: int
    storing: list[StorageMember]
    peers: dict[str, Peer]
    """The other members that have a control link to this node and whose version accepts data connections."""
    directory: dict[str, str]
    """The member id for the fingerprint of each listed certificate."""
    is_direct: bool
    """Whether encrypted chunks may bypass TLS."""


@message("members.credentials")
class Credentials(Notification):
    """This member's certificate chain with its private key, and the trust anchors, in PEM format."""

    chain_and_key: bytes = field(repr=False)
    anchors: str
