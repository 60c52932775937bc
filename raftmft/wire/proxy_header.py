"""The PROXY protocol, versions 1 and 2 (HAProxy's proxy-protocol.txt), with which a load balancer identifies the
client.

The header precedes the client's stream. `HeaderReader` consumes exactly the header: it can be given bytes beyond the
header (from MSG_PEEK), and reports how many belong to it. This module has no clock and no socket.
node/listener/client_listener.py decides who may send a header and how long that may take.
"""

from __future__ import annotations

import ipaddress
import struct
from dataclasses import field

from raftmft.immutable import immutable
from raftmft.wire.frames import FrameError

V1_PREFIX = b"PROXY "
V1_MOST_BYTES = 107
"""The longest line of version 1 according to the specification, including CR LF."""
V2_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
V2_MOST_BYTES = 2048
"""The longest accepted header of version 2, including the fields after the addresses, which are skipped."""
MAX_BYTES = V2_MOST_BYTES
_V2_HEAD = struct.Struct(">12sBBH")
_V2_STREAMS = {0x11: (4, 12), 0x21: (16, 36)}  # TCP over IPv4 and IPv6: sizes of an address and of the block
_LOCAL = 0x20
_PROXY = 0x21


@immutable
class ProxyHeader:
    """The client's address and port. `client` is None for the load balancer's own connections (health checks) and those
    of unknown origin. The address of the TCP connection is then used.
    """

    client: tuple[str, int] | None
    server_host: str = field(default="", compare=False)
    """The address that the client has dialed, or "" if `client` is None."""


class HeaderReader:
    """Reads one header. `header` is None until it is complete."""

    def __init__(self) -> None:
        self._data = b""
        self.header: ProxyHeader | None = None

    def feed(self, data: bytes) -> int:
        """Consumes more input, and returns how many bytes of `data` belong to the header.

        Raises FrameError as soon as the input cannot be a header. The connection must then be closed.
        """
        assert self.header is None, "the header is complete"
        before = len(self._data)
        whole = self._data + data
        end = _end(whole)
        if end is None or end > len(whole):
            self._data = whole
            return len(data)
        self.header = _v2(whole[:end]) if whole.startswith(V2_SIGNATURE) else _v1(whole[: end - 2])
        return end - before


def _end(data: bytes) -> int | None:
    """Returns where the header ends, or None if more data is needed. Raises FrameError if it is not a header."""
    if data[: len(V1_PREFIX)] == V1_PREFIX[: len(data)]:
        found = data.find(b"\r\n", 0, V1_MOST_BYTES)
        if found < 0 and len(data) >= V1_MOST_BYTES:
            raise FrameError(f"a PROXY line of more than {V1_MOST_BYTES} bytes")
        return None if found < 0 else found + 2
    if data[: len(V2_SIGNATURE)] != V2_SIGNATURE[: len(data)]:
        raise FrameError("no PROXY header where one is required")
    if len(data) < _V2_HEAD.size:
        return None
    (_, command, _, length) = _V2_HEAD.unpack_from(data)
    if command not in (_LOCAL, _PROXY):
        raise FrameError(f"a PROXY header of version {command >> 4} with command {command & 15}")
    if _V2_HEAD.size + length > V2_MOST_BYTES:
        raise FrameError(f"a PROXY header of {_V2_HEAD.size + length} bytes; the limit is {V2_MOST_BYTES}")
    return _V2_HEAD.size + int(length)


def _v1(line: bytes) -> ProxyHeader:
    if line == b"PROXY UNKNOWN" or line.startswith(b"PROXY UNKNOWN "):
        return ProxyHeader(None)
    fields = line.split(b" ")
    kinds = {b"TCP4": ipaddress.IPv4Address, b"TCP6": ipaddress.IPv6Address}
    if len(fields) != 6 or fields[1] not in kinds or b"%" in line:  # an IPv6 scope can be arbitrary text
        raise FrameError("a malformed PROXY line")
    try:
        source, destination = (kinds[fields[1]](part.decode("ascii")) for part in fields[2:4])
    except ValueError:
        raise FrameError("a PROXY line with a malformed address") from None
    port, _ = (_port(part) for part in fields[4:6])
    return ProxyHeader((_text(source), port), _text(destination))


def _port(field: bytes) -> int:
    if not field.isdigit() or len(field) > 5 or field != b"0" and field.startswith(b"0") or int(field) > 65535:
        raise FrameError("a PROXY line with a malformed port")
    return int(field)


def _v2(data: bytes) -> ProxyHeader:
    (_, command, family, length) = _V2_HEAD.unpack_from(data)
    if command == _LOCAL or family == 0:
        return ProxyHeader(None)
    if family not in _V2_STREAMS:
        raise FrameError(f"a PROXY header for transport {family:#04x}; only TCP is supported")
    address_bytes, block_bytes = _V2_STREAMS[family]
    if length < block_bytes:
        raise FrameError("a PROXY header that is too short for its addresses")
    start = _V2_HEAD.size
    source = ipaddress.ip_address(data[start : start + address_bytes])
    destination = ipaddress.ip_address(data[start + address_bytes : start + 2 * address_bytes])
    (port,) = struct.unpack_from(">H", data, start + 2 * address_bytes)
    return ProxyHeader((_text(source), port), _text(destination))


def _text(address: object) -> str:
    """Formats the address. An IPv4-mapped address becomes IPv4, so that bans and limits for that address apply."""
    mapped = getattr(address, "ipv4_mapped", None)
    return str(mapped if mapped is not None else address)
