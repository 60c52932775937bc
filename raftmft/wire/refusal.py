"""An SSH disconnect before key exchange (RFC 4253, 4.2 and 11.1). It is the only SSH message that raftmft encodes
itself.
"""

from __future__ import annotations

import struct

from raftmft import __version__

SERVICE_NOT_AVAILABLE = 7
NO_QUORUM = "no quorum: this cluster cannot serve now, try again later"
_MSG_DISCONNECT = 1


def refusal(text: str = NO_QUORUM) -> bytes:
    """Returns the identification string followed by an unencrypted SSH_MSG_DISCONNECT."""
    reason = text.encode()
    payload = struct.pack(">BII", _MSG_DISCONNECT, SERVICE_NOT_AVAILABLE, len(reason)) + reason + struct.pack(">I", 0)
    padding = 8 - (5 + len(payload)) % 8
    padding += 8 if padding < 4 else 0
    packet = struct.pack(">IB", 1 + len(payload) + padding, padding) + payload + bytes(padding)
    return f"SSH-2.0-raftmft_{__version__}\r\n".encode() + packet
