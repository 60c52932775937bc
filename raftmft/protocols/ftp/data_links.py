"""The messages on a data link, which carries one data connection of a relayed session.

The *entry* is the host that the client has dialed, and the *server* has the session. The entry keeps one unused link
open, so that the server never waits for a TCP handshake. Much as in SOCKS, a few messages precede the client's stream:

    server                          entry
    PASV or EPSV              ->
                              <-    OK with the port, and the address for PASV
    (or CONNECT, with the client's port and address)
                              <-    OK when there is a connection with the client, and then the client's stream
    UPLOAD or DOWNLOAD        ->
    the server's stream       ->

Instead of OK, the entry may send FAILED with a text for the client. UPLOAD and DOWNLOAD are single bytes, which the
server sends when the transfer begins, whether or not the client has connected. If the client begins TLS before its
command, whole records of the handshake precede that byte. Closing the link releases its port.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from typing import NamedTuple

PASV = b"P"
EPSV = b"E"
CONNECT = b"C"
OK = b"+"
FAILED = b"-"
UPLOAD = b"U"
DOWNLOAD = b"D"
MAX_TEXT_BYTES = 255
_HEAD = struct.Struct(">cHB")


class DataLinkMessage(NamedTuple):
    """It is encoded as: kind (1) | port u16 | length of the text u8 | text."""

    kind: bytes
    port: int = 0
    text: str = ""


def send(link: socket.socket, message: DataLinkMessage) -> None:
    """Sends a message, for which a new connection always has buffer space. Raises OSError."""
    text = message.text.encode()[:MAX_TEXT_BYTES]
    link.sendall(_HEAD.pack(message.kind, message.port, len(text)) + text)


async def receive(link: socket.socket) -> DataLinkMessage:
    """Reads exactly one message. Raises OSError. After a cancellation, the link must be closed."""
    kind, port, length = _HEAD.unpack(await _read_exactly(link, _HEAD.size))
    return DataLinkMessage(kind, port, (await _read_exactly(link, length)).decode(errors="replace"))


async def _read_exactly(link: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (piece := await asyncio.get_running_loop().sock_recv(link, size - len(data))):
            raise ConnectionError("the link was closed")
        data += piece
    return data
