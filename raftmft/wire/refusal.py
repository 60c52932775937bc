"""What a client is sent if it is refused before any key exchange.

The SSH disconnect (RFC 4253, 4.2 and 11.1) is the only SSH message that raftmft encodes itself.
"""

from __future__ import annotations

import struct

from raftmft import __version__

SERVICE_NOT_AVAILABLE = 7
NO_QUORUM = "no quorum: this cluster cannot serve now, try again later"
TLS_ALERT = bytes([21, 3, 3, 0, 2, 2, 80])
"""A record with the fatal alert internal_error, which is the one for an overloaded server (RFC 8446, 6.2)."""
SSH_IDENTIFICATION = f"SSH-2.0-raftmft_{__version__}\r\n".encode()
_MSG_DISCONNECT = 1


def refusal(text: str = NO_QUORUM) -> bytes:
    """Returns the identification string followed by an unencrypted SSH_MSG_DISCONNECT."""
    reason = text.encode()
    payload = struct.pack(">BII", _MSG_DISCONNECT, SERVICE_NOT_AVAILABLE, len(reason)) + reason + struct.pack(">I", 0)
    padding = 8 - (5 + len(payload)) % 8
    padding += 8 if padding < 4 else 0
    packet = struct.pack(">IB", 1 + len(payload) + padding, padding) + payload + bytes(padding)
    return SSH_IDENTIFICATION + packet


def ftp_refusal(text: str) -> bytes:
    """Returns the reply that replaces the greeting of FTP."""
    return f"421 Service not available: {text}.\r\n".encode()
