"""The format of data connections between workers (transport/DESIGN.md).

    opening    MAGIC | u32 process id | 16 B ticket
    frame      u8 kind | u8 flags | u16 length of the value | u64 request number | u32 length of the payload |
               msgpack value | payload

The opening is sent in clear. If the process id is 0, TLS follows, and frames inside it. Otherwise, the connection is
the *companion* of the one on which that worker has issued the ticket. It carries the payloads of BYPASSES frames.
"""

from __future__ import annotations

import struct

MAGIC = b"\x8cRMFTD1\n"
TICKET_BYTES = 16
OPENING = struct.Struct(f">8sI{TICKET_BYTES}s")
HEADER = struct.Struct(">BBHQI")

# The frames of the side that dials. The value of HELLO is [cluster id, operation].
HELLO = 1
REQUEST = 2

# The frames of the other side. The value of WELCOME is [process id, ticket]. PAIRED confirms the companion.
WELCOME = 3
PAIRED = 4
PROGRESS = 5
REPLY = 6
REFUSAL = 7

ENCRYPTED = 1
"""A flag: the payload is an encrypted chunk."""
BYPASSES = 2
"""A flag: the payload follows on the companion."""
