"""The messages that members exchange inside mutual TLS, with strict encoders and decoders. The module does no I/O.

Every connection starts with a Hello from the dialing side and a Welcome in response. Each is one frame (wire/frames.py)
of at most MAX_HELLO bytes. If the dialing side does not list the other's certificate, it first sends a Hello for the
*lineage* channel. The Welcome then carries the chain of endorsements (cluster/succession.py). If the chain is valid,
exactly one more Hello follows, for the intended channel:

- *control*: frames of the form `[kind, body]`, where kind is a short string and body is bytes that the kind's handler
  decodes. The link itself handles PING (heartbeats), ASK (requests) and ANSWER (responses). The messages of
  wire/history.py come first.
- *bulk*: `u32 header length, u32 body length, header, body`. The header is msgpack. The body is the raw chunk, which
  stays outside msgpack so that it is neither copied nor parsed. The dialing side sends requests (Put, Get), and the
  other side responds (Ack, GetResponse) in any order, matched by `seq`. A Put that is to be forwarded gets one Ack and,
  in any order, one Passed for each further member. A GetMany gets one GetResponse with several chunks.

A Hello with a RecoveryNote is an *inquiry*, and the connection ends after its Welcome. It names the lineage channel, so
that a release before 0.6.0 opens no link.

Decoders raise FrameError on invalid input, and the connection must then be dropped. Extensions from later versions are
not invalid: additional greeting fields and unknown control messages, requests, bulk messages and response statuses are
ignored or refused, and the connection stays open.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from dataclasses import astuple
from typing import Any

import msgpack

from raftmft.core.manifest import ID_SIZE, MAX_STORED, split_ids
from raftmft.immutable import immutable
from raftmft.wire import frames
from raftmft.wire.frames import MAX_FRAME, FrameError

VERSION = 2
OLDEST = 1
"""The newest and oldest supported protocol versions. Two members use the newest that both support.

Each release has a version of its own, so that a later one can refuse it. All releases up to 0.6.0 share version 1.
"""
MAX_HELLO = 16 << 10

# The limits of the chain in an ordinary greeting. A certificate has 500 bytes.
MAX_ENDORSEMENTS = 8
MAX_CERTIFICATE = 1 << 10
MAX_SIGNATURE = 128

MAX_FULL_CHAIN = 256
"""The endorsements that a Hello with `wants_full_chain` can get. They cover 40 years of automatic renewals."""
MAX_LINEAGE = MAX_HELLO + MAX_FULL_CHAIN * (MAX_CERTIFICATE + MAX_SIGNATURE)
"""The maximum size of the Welcome that carries them."""
VERIFY_NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, which `ssl` does not name. Peers are identified by fingerprint, at any date."""
MAX_CONTROL = MAX_FRAME
MAX_BULK_BODY = MAX_STORED
MAX_BULK_HEADER = 64 << 10
MAX_BULK_CODE = 127
MAX_GET_MANY = 256
MAX_PASSED_ON = 6
"""How many further members a Put may name. Any additional copies are sent separately."""
MAX_NAME = 128
MAX_KIND = 16
MAX_SUCCESSORS = 16
MAX_TEXT = 400
MAX_SEQ = 1 << 63

CONTROL = "control"
BULK = "bulk"
LINEAGE = "lineage"
PING = "ping"
ASK = "ask"
ANSWER = "answer"
LAST = "last"
OK = "ok"
FAILED = "failed"
BUSY = "busy"

BULK_PREFIX = struct.Struct(">II")
CHUNK_LENGTH = struct.Struct(">I")
_SMALL_BYTES = 64 << 10
_SMALL_PACKER = msgpack.Packer()
"""Creating a packer takes longer than packing a small message. Large ones get their own, as its buffer only grows."""


Chain = tuple[tuple[bytes, bytes], ...]
"""A certificate's endorsements, oldest first: each earlier certificate (DER), and its key's signature on the next."""


@immutable
class RecoveryNote:
    """What a member knows about a recovery of the cluster that the Hello names (server/recovery_guard.py).

    `survivor` is the member whose recovery requires that cluster to stop, if any. `successors` are the sender's later
    cluster ids, if it was recovered itself. `is_stopped` means that the sender was given up and serves nothing. In an
    answer, `objects` means that the survivor in the question must not be believed.
    """

    survivor: str = ""
    successors: tuple[str, ...] = ()
    is_stopped: bool = False
    objects: bool = False


@immutable
class Hello:
    """The dialing side's first message: its protocol version, its cluster, the requested channel, its member id, and
    the endorsements of its certificate.
    """

    version: int
    cluster_id: str
    channel: str
    member: str
    chain: Chain = ()
    wants_full_chain: bool = False
    recovery: RecoveryNote | None = None


@immutable
class Welcome:
    """The response to a Hello. `refusal` is empty if the link is accepted, and otherwise gives the reason in one line.

    `is_removed` means that the dialing member was removed from the cluster. On the LINEAGE channel, `chain` has the
    responder's endorsements.
    """

    version: int
    member: str
    refusal: str = ""
    chain: Chain = ()
    is_removed: bool = False
    recovery: RecoveryNote | None = None


@immutable
class Put:
    """A bulk request to store the chunk in the body, and to forward it along the members in `then`."""

    seq: int
    chunk_id: bytes
    then: tuple[str, ...] = ()


@immutable
class Ack:
    """The bulk response to a Put. `refusal` is empty if the chunk is durable, and otherwise gives the reason."""

    seq: int
    refusal: str = ""


@immutable
class Passed:
    """The result of a forwarded Put at one further member. `refusal` is as in Ack, or says why forwarding failed."""

    seq: int
    member: str
    refusal: str = ""


@immutable
class Get:
    """A bulk request for a chunk."""

    seq: int
    chunk_id: bytes


@immutable
class GetMany:
    """A bulk request for up to MAX_GET_MANY chunks. The body of its GetResponse has as many of the first ones as fit
    (`encode_chunks`).
    """

    seq: int
    ids: tuple[bytes, ...]


@immutable
class GetResponse:
    """The bulk response to a Get. The body is the chunk, or empty if the member has no intact copy."""

    seq: int


@immutable
class Probe:
    """A bulk request that measures the line. The receiver skips its body and sends an Ack, as for Unknown."""

    seq: int


@immutable
class Unknown:
    """A bulk request from a later version. The receiver must skip its body and refuse it."""

    seq: int


Bulk = Put | Ack | Get | GetMany | GetResponse | Passed | Probe
_PASS_ON = 5
_BULK_CODES: dict[type, int] = {Put: 1, Ack: 2, Get: 3, GetResponse: 4, Passed: 6, GetMany: 7, Probe: 8}


def encode_hello(hello: Hello) -> bytes:
    """Returns the frame of a Hello."""
    return frames.encode(
        {
            "raftmft": hello.version,
            "cluster": hello.cluster_id,
            "channel": hello.channel,
            "member": hello.member,
            "chain": hello.chain,
            "full_chain": hello.wants_full_chain,
            "history": True,  # 0.6.0 compares the histories only if it gets this
            **_encode_note(hello.recovery),
        }
    )


def decode_hello(value: object) -> Hello:
    """Decodes a Hello of any version."""
    fields = _fields(value, "raftmft", "cluster", "channel", "member", "chain")
    hello = Hello(
        _number(fields["raftmft"]),
        _text(fields["cluster"], MAX_NAME),
        _text(fields["channel"], MAX_NAME),
        _text(fields["member"], MAX_NAME),
        _chain(fields["chain"]),
        fields.get("full_chain") is True,
        _decode_note(fields.get("recovery")),
    )
    if hello.channel not in (CONTROL, BULK, LINEAGE):
        raise FrameError("a hello for an unknown channel")
    return hello


def encode_welcome(welcome: Welcome) -> bytes:
    """Returns the frame of a Welcome. The refusal is truncated to MAX_TEXT."""
    return frames.encode(
        {
            "raftmft": welcome.version,
            "member": welcome.member,
            "refusal": _cut(welcome.refusal),
            "chain": welcome.chain,
            "removed": welcome.is_removed,
            "history": True,
            **_encode_note(welcome.recovery),
        }
    )


def decode_welcome(value: object) -> Welcome:
    """Decodes a Welcome."""
    fields = _fields(value, "raftmft", "member", "refusal", "chain", "removed")
    if type(fields["removed"]) is not bool:
        raise FrameError("a welcome that does not say whether the dialing member was removed")
    return Welcome(
        _number(fields["raftmft"]),
        _text(fields["member"], MAX_NAME),
        _text(fields["refusal"], MAX_TEXT * 4, empty=True),
        _chain(fields["chain"], MAX_FULL_CHAIN),
        fields["removed"],
        _decode_note(fields.get("recovery")),
    )


def _encode_note(note: RecoveryNote | None) -> dict[str, object]:
    return {} if note is None else {"recovery": astuple(note)}


def _decode_note(value: object) -> RecoveryNote | None:
    match value:
        case None:
            return None
        case [survivor, list(successors), bool(is_stopped), bool(objects), *_]:
            ids = tuple(_text(one, MAX_NAME) for one in successors[:MAX_SUCCESSORS])
            return RecoveryNote(_text(survivor, MAX_NAME, empty=True), ids, is_stopped, objects)
    raise FrameError("a greeting with a malformed note about a recovery")


def encode_control(kind: str, body: bytes | bytearray | memoryview) -> bytes:
    """Returns the frame of a control message. Raises ValueError above MAX_CONTROL, as the peer would drop the link."""
    if len(body) <= _SMALL_BYTES:
        packed: bytes = _SMALL_PACKER.pack((kind, body))
        return frames.LENGTH.pack(len(packed)) + packed
    if len(body) > MAX_CONTROL - 64:
        raise ValueError(f"a control message of {len(body)} bytes is over the limit of {MAX_CONTROL - 64}")
    return frames.encode([kind, body])


def decode_control(value: object) -> tuple[str, bytes]:
    """Decodes a control message into (kind, body)."""
    if type(value) is not list or len(value) != 2 or type(value[1]) is not bytes:
        raise FrameError("a control message must be [kind, body]")
    kind, body = value
    if type(kind) is not str or not 0 < len(kind) <= MAX_KIND:
        raise FrameError("a string of the wrong type or length")
    return kind, body


def encode_ask(seq: int, op: str, args: Mapping[str, object]) -> bytes:
    """Returns the body of an ASK. Raises TypeError if `args` contains a type that msgpack does not support."""
    body: bytes = msgpack.packb([seq, op, args], use_bin_type=True)
    return body


def decode_ask(body: bytes) -> tuple[int, str, dict[str, Any]]:
    """Decodes the body of an ASK into (seq, op, args)."""
    value = frames.unpack(body)
    if type(value) is not list or len(value) != 3 or type(value[2]) is not dict:
        raise FrameError("a request must be [seq, op, args]")
    if not all(type(key) is str for key in value[2]):
        raise FrameError("a request's arguments must be named")
    return _number(value[0]), _text(value[1], MAX_NAME), value[2]


def encode_answer(seq: int, status: str, value: object) -> bytes:
    """Returns the body of an ANSWER. `value` is the result for OK, and one line of text for FAILED or BUSY."""
    body: bytes = msgpack.packb([seq, status, value], use_bin_type=True)
    return body


def decode_answer(body: bytes) -> tuple[int, str, Any]:
    """Decodes the body of an ANSWER into (seq, status, value)."""
    value = frames.unpack(body)
    if type(value) is not list or len(value) != 3 or type(value[1]) is not str:
        raise FrameError("an answer must be [seq, status, value]")
    if value[1] not in (OK, FAILED, BUSY):
        return _number(value[0]), FAILED, "an answer that this version does not know"
    if value[1] != OK:
        _text(value[2], MAX_TEXT * 4, empty=True)
    return _number(value[0]), value[1], value[2]


def encode_bulk(message: Bulk, body_length: int = 0) -> bytes:
    """Returns the prefix and header of a bulk message. The caller then sends the body of `body_length` bytes."""
    detail: bytes | str | list[bytes | str] = b""
    code = _BULK_CODES[type(message)]
    if isinstance(message, Put) and message.then:
        code = _PASS_ON
        detail = [message.chunk_id, *message.then]
    elif isinstance(message, Put | Get):
        detail = message.chunk_id
    elif isinstance(message, GetMany):
        detail = b"".join(message.ids)
    elif isinstance(message, Ack):
        detail = _cut(message.refusal)
    elif isinstance(message, Passed):
        detail = [message.member, _cut(message.refusal)]
    header: bytes = msgpack.packb([code, message.seq, detail], use_bin_type=True)
    return BULK_PREFIX.pack(len(header), body_length) + header


def bulk_lengths(prefix: bytes | bytearray | memoryview) -> tuple[int, int]:
    """Decodes the 8-byte prefix into (header length, body length). Raises FrameError if either is out of range."""
    header_length, body_length = BULK_PREFIX.unpack(prefix)
    if not 0 < header_length <= MAX_BULK_HEADER:
        raise FrameError(f"a bulk header of {header_length} bytes is outside 1..{MAX_BULK_HEADER}")
    if body_length > MAX_BULK_BODY:
        raise FrameError(f"a bulk body of {body_length} bytes is over the limit of {MAX_BULK_BODY}")
    return header_length, body_length


def decode_bulk(header: bytes | bytearray | memoryview, body_length: int) -> Bulk | Unknown:
    """Decodes a bulk header. `body_length` must match its kind: a Put has a body, and an Ack or Get does not."""
    value = frames.unpack(memoryview(header))
    if type(value) is not list or len(value) != 3 or type(value[0]) is not int:
        raise FrameError("a bulk header must be [code, seq, detail]")
    code = value[0]
    seq = _number(value[1])
    detail = value[2]
    if code == 1 and body_length:
        return Put(seq, _chunk_id(detail))
    if code == 2 and not body_length:
        return Ack(seq, _text(detail, MAX_TEXT * 4, empty=True))
    if code == 3 and not body_length:
        return Get(seq, _chunk_id(detail))
    if code == 4 and detail == b"":
        return GetResponse(seq)
    if code == _PASS_ON and body_length and type(detail) is list and 2 <= len(detail) <= 1 + MAX_PASSED_ON:
        then = tuple(_text(member, MAX_NAME) for member in detail[1:])
        if len(set(then)) == len(then):
            return Put(seq, _chunk_id(detail[0]), then)
    if code == 6 and not body_length and type(detail) is list and len(detail) == 2:
        return Passed(seq, _text(detail[0], MAX_NAME), _text(detail[1], MAX_TEXT * 4, empty=True))
    if (
        code == 7
        and not body_length
        and type(detail) is bytes
        and (0 < len(detail) <= MAX_GET_MANY * ID_SIZE and not len(detail) % ID_SIZE)
    ):
        return GetMany(seq, tuple(split_ids(detail)))
    if code == 8 and detail == b"":
        return Probe(seq)
    if code not in (*_BULK_CODES.values(), _PASS_ON) and 0 < code <= MAX_BULK_CODE:
        return Unknown(seq)
    raise FrameError("a bulk header of an unknown kind, or with a body that does not match its kind")


def encode_chunks(chunks: Sequence[bytes | bytearray | memoryview]) -> bytes:
    """Returns the body that answers a GetMany: each chunk after its length. An empty chunk means no copy."""
    return b"".join([part for chunk in chunks for part in (CHUNK_LENGTH.pack(len(chunk)), chunk)])


def decode_chunks(body: bytes | bytearray, most: int) -> list[memoryview]:
    """Decodes the result of `encode_chunks`, which may have up to `most` chunks."""
    view = memoryview(body)
    chunks = list[memoryview]()
    end = 0
    while (start := end + CHUNK_LENGTH.size) <= len(body) and len(chunks) < most:
        end = start + CHUNK_LENGTH.unpack_from(body, end)[0]
        chunks.append(view[start:end])
    if end != len(body):
        raise FrameError("a malformed list of chunks")
    return chunks


def _fields(value: object, *names: str) -> dict[str, object]:
    if type(value) is not dict or not value.keys() >= set(names):
        raise FrameError("a greeting with missing fields")
    return value


def _number(value: object) -> int:
    if type(value) is not int or not 0 <= value < MAX_SEQ:
        raise FrameError("a number of the wrong type or out of range")
    return value


def _text(value: object, limit: int, *, empty: bool = False) -> str:
    if type(value) is not str or len(value) > limit or not (value or empty):
        raise FrameError("a string of the wrong type or length")
    return value


def _chain(value: object, limit: int = MAX_ENDORSEMENTS) -> Chain:
    if type(value) is not list or len(value) > limit:
        raise FrameError("a chain of the wrong type or length")
    for link in value:
        if (
            type(link) is not list
            or len(link) != 2
            or not all(type(part) is bytes for part in link)
            or (len(link[0]) > MAX_CERTIFICATE or len(link[1]) > MAX_SIGNATURE)
        ):
            raise FrameError("a chain with a malformed endorsement")
    return tuple((certificate, signature) for certificate, signature in value)


def _chunk_id(value: object) -> bytes:
    if type(value) is not bytes or len(value) != ID_SIZE:
        raise FrameError("a malformed chunk id")
    return value


def _cut(text: str) -> str:
    return text if len(text) <= MAX_TEXT else text[: MAX_TEXT - 1] + "…"
