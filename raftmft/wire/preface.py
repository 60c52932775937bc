"""The preface of a relayed connection, in which a member identifies the client in a way that cannot be forged.

It precedes the client's stream on the peer port, in plain TCP, because SSH and TLS provide their own encryption:

    magic (8) | version u8 | body length u16 | body (msgpack, at most MAX_BODY) | BLAKE3 MAC over all before it (32)

Version 1 is for SFTP, and the target's SSH banner shows that it has accepted the connection. Version 2 appends the
protocol and the audience of the HTTPS certificate to the body. A TLS server does not speak first, so the target answers
version 2 with the single byte ACCEPTED, which is not passed on to the client. Version 3 is for FTPS, and also appends
an `FtpPreface`. For a control connection, ACCEPTED is followed by the number of the worker that serves it (u16). A data
link is not acknowledged.

The MAC key is derived from the cluster key. The first byte of the magic cannot start a TLS record or a text. The length
is known after HEAD_SIZE bytes, so a reader can consume exactly the preface and nothing after it. This module has no
clock and no state. cluster/relay.py checks for stale and replayed prefaces.
"""

from __future__ import annotations

import struct
from dataclasses import astuple
from hmac import compare_digest

import msgpack
from blake3 import blake3

from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.immutable import immutable
from raftmft.wire import frames
from raftmft.wire.frames import FrameError

MAGIC = b"\x89RMFTRLY"
VERSION = 1
VERSION_WITH_PROTOCOL = 2
VERSION_WITH_FTP = 3
ACCEPTED = b"\x06"
WORKER_SIZE = 2
NONCE_SIZE = 16
MAC_SIZE = 32
MAX_BODY = 512
MAX_NAME = 128
LIMIT_MOST_MS = 3_600_000
"""The longest login time that a preface can grant. The option `login.limit_s` cannot exceed it."""
_HEAD = struct.Struct(">8sBH")
HEAD_SIZE = _HEAD.size
KEY_CONTEXT = "raftmft 2026-01 relay preface v1"


@immutable
class FtpPreface:
    """`session` is NONCE_SIZE random bytes that tie data links to their control connection.

    `worker` is None for the control connection. A data link repeats the number with which that was acknowledged.
    """

    session: bytes
    is_implicit: bool
    is_proxied: bool
    worker: int | None = None


@immutable
class Preface:
    """The client's address and port, the ids of the relaying and receiving members, the time in ms since 1970, 16
    random bytes, and the time that the client has left to log in (at most LIMIT_MOST_MS). For HTTPS, `audience` is the
    relaying member's `LoadReport.https_audience`, and for FTPS its `LoadReport.ftps_audience`.
    """

    address: str
    port: int
    source: str
    target: str
    stamp_ms: int
    nonce: bytes
    limit_ms: int
    protocol: str = SFTP
    audience: int = 0
    ftp: FtpPreface | None = None


def preface_key(cluster_key: bytes) -> bytes:
    """Returns the 32-byte MAC key for prefaces, which is derived from the cluster key."""
    return blake3(cluster_key, derive_key_context=KEY_CONTEXT).digest()


def encode_preface(key: bytes, preface: Preface) -> bytes:
    """Returns the encoded preface with its MAC. `key` comes from `preface_key`."""
    version, more = (
        (VERSION, []) if preface.protocol == SFTP else (VERSION_WITH_PROTOCOL, [preface.protocol, preface.audience])
    )
    if preface.ftp is not None:
        version = VERSION_WITH_FTP
        more = [*more, astuple(preface.ftp)]
    body: bytes = msgpack.packb(
        [
            preface.address,
            preface.port,
            preface.source,
            preface.target,
            preface.stamp_ms,
            preface.nonce,
            preface.limit_ms,
            *more,
        ],
        use_bin_type=True,
    )
    if len(body) > MAX_BODY:
        raise ValueError(f"a relay preface of {len(body)} bytes is over {MAX_BODY}")
    signed = _HEAD.pack(MAGIC, version, len(body)) + body
    return signed + _mac(key, signed)


def rest_length(head: bytes | bytearray) -> int:
    """Returns how many bytes follow the head. Raises FrameError unless it begins a preface of a known version."""
    magic, version, length = _HEAD.unpack(head)
    if magic != MAGIC:
        raise FrameError("not a relay preface")
    if not VERSION <= version <= VERSION_WITH_FTP:
        raise FrameError(f"a relay preface of version {version}; this member speaks up to {VERSION_WITH_FTP}")
    if not 0 < length <= MAX_BODY:
        raise FrameError("a relay preface with an invalid length")
    return int(length) + MAC_SIZE


def decode_preface(key: bytes, data: bytes | bytearray) -> Preface:
    """Decodes a complete preface, including its head. Raises FrameError if it is malformed or its MAC is wrong."""
    if len(data) < HEAD_SIZE or len(data) != HEAD_SIZE + rest_length(data[:HEAD_SIZE]):
        raise FrameError("a relay preface with the wrong length")
    signed = bytes(data[:-MAC_SIZE])
    mac = bytes(data[-MAC_SIZE:])
    if not compare_digest(_mac(key, signed), mac):
        raise FrameError("a forged relay preface")
    value = frames.unpack(signed[HEAD_SIZE:])
    if type(value) is not list or len(value) < 7:
        raise FrameError("a malformed relay preface")
    address, port, source, target, stamp_ms, nonce, limit_ms, *more = value
    if not (
        all(type(name) is str and 0 < len(name) <= MAX_NAME for name in (address, source, target))
        and type(port) is int
        and 0 <= port <= 65535
        and type(stamp_ms) is int
        and 0 <= stamp_ms < 1 << 63
        and type(nonce) is bytes
        and len(nonce) == NONCE_SIZE
        and type(limit_ms) is int
        and 0 <= limit_ms <= LIMIT_MOST_MS
    ):
        raise FrameError("a malformed relay preface")
    return Preface(
        address, port, source, target, stamp_ms, nonce, limit_ms, *_protocol_fields(_HEAD.unpack_from(signed)[1], more)
    )


def _protocol_fields(version: int, more: list[object]) -> tuple[str, int, FtpPreface | None]:
    match more:
        case [] if version == VERSION:
            return SFTP, 0, None
        case [protocol, int(audience)] if (version, protocol) == (VERSION_WITH_PROTOCOL, HTTPS):
            return HTTPS, audience, None
        case [protocol, int(audience), [bytes(session), bool(implicit), bool(proxied), int() | None as worker]] if (
            version,
            protocol,
            len(session),
        ) == (VERSION_WITH_FTP, FTPS, NONCE_SIZE):
            return FTPS, audience, FtpPreface(session, implicit, proxied, worker)
    raise FrameError("a malformed relay preface")


def _mac(key: bytes, signed: bytes) -> bytes:
    return blake3(signed, key=key).digest()
