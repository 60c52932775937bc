"""Stream prefixes and datagrams: relay prefaces, PROXY headers and gossip."""

from __future__ import annotations

import random
from collections.abc import Sequence

import msgpack
from blake3 import blake3

from raftmft.coordination.swim import Liveness, LoadReport, Rumour, SwimMessage, SwimMessageKind
from raftmft.wire import gossip, preface, proxy_header
from raftmft.wire.frames import FrameError
from raftmft.wire.gossip import GossipCodec
from raftmft.wire.preface import Preface
from raftmft.wire.proxy_header import V2_SIGNATURE, HeaderReader, ProxyHeader
from tests.fuzz.target import Target, chosen, comes_back, cut, for_choice, refused

KEY = preface.preface_key(b"k" * 32)
SAMPLE = Preface("192.0.2.7", 50022, "n1", "n2", 1_700_000_000_000, b"n" * 16, 29_500)
LOAD = LoadReport(3, 1 << 40, 0.25, 1 << 44, "active", 99, 7, "0.1.0", True)


def run_preface(data: bytes) -> None:
    """First byte 0: the preface as it comes; 1: its body under a valid MAC; 2: a PROXY header, in any pieces."""
    choice, body = chosen(data, 3)
    if choice == 2:
        _proxy(body)
        return
    if choice == 1:
        head = preface._HEAD.pack(preface.MAGIC, preface.VERSION, len(body))
        body = head + body + preface._mac(KEY, head + body)
    found = refused(lambda: preface.decode_preface(KEY, body), FrameError)
    if found is not None:
        comes_back(found, lambda value: preface.encode_preface(KEY, value), lambda d: preface.decode_preface(KEY, d))


def _proxy(data: bytes) -> None:
    whole = _header([data])
    for splits in ([1], [5, 13], range(len(data[:80]))):
        assert _header(cut(data, splits)) == whole, "another header when it comes in pieces"


def _header(pieces: Sequence[bytes]) -> tuple[ProxyHeader | None, int] | None:
    """The header and its length; None if it is refused."""
    reader = HeaderReader()
    taken = 0
    for piece in pieces:
        used = refused(lambda piece=piece: reader.feed(piece), FrameError)  # type: ignore[misc]
        if used is None:
            return None
        taken += used
        if reader.header is not None:
            break
    assert taken <= proxy_header.MAX_BYTES, "more is taken than a header may have"
    return reader.header, taken


def preface_seeds() -> Sequence[bytes]:
    """A signed preface, its body, and headers of both versions."""
    whole = preface.encode_preface(KEY, SAMPLE)
    four = V2_SIGNATURE + b"\x21\x11\x00\x0c" + bytes([192, 0, 2, 7, 10, 0, 0, 1, 0xC3, 0x66, 0, 22])
    six = V2_SIGNATURE + b"\x21\x21\x00\x24" + bytes(32) + b"\xc3\x66\x00\x16"
    return [
        for_choice(0, whole),
        for_choice(1, whole[preface.HEAD_SIZE : -preface.MAC_SIZE]),
        *(
            for_choice(2, header + b"SSH-2.0-x\r\n")
            for header in (
                b"PROXY TCP4 192.0.2.7 10.0.0.1 50022 22\r\n",
                b"PROXY TCP6 2001:db8::7 ::1 50022 22\r\n",
                b"PROXY UNKNOWN\r\n",
                four,
                six,
                V2_SIGNATURE + b"\x20\x00\x00\x00",
            )
        ),
    ]


def _codecs() -> tuple[GossipCodec, GossipCodec]:
    """Two members that believe each other."""
    chance = random.Random(1)
    a, b = (GossipCodec(name, b"secret", random_bytes=chance.randbytes) for name in "ab")
    at = {"a": a, "b": b}
    queue = [("b", a.encode("b", SwimMessage(SwimMessageKind.PING, 7, "")))]
    while queue:
        to, datagram = queue.pop()
        queue += at[to].decode(datagram, {"a", "b", "c"}, 0.0).replies
    return a, b


A, B = _codecs()
A_BODY = msgpack.unpackb(A.encode("b", SwimMessage(SwimMessageKind.PING, 7, ""))[gossip._HEAD :])


def run_gossip(data: bytes) -> None:
    """Never raises. First byte 0: as it comes; 1: a body under a valid MAC; 2: a believed member's kind, number,
    subject and rumours.
    """
    choice, body = chosen(data, 3)
    if choice == 2:
        body = b"\x9b" + msgpack.packb(A_BODY[:7])[1:] + body
    if choice:
        body = gossip._PREFIX + blake3(gossip._PREFIX + body, key=B._key).digest(gossip.MAC_SIZE) + body
    _, _, boot, _, _, issued, echo, *_ = A_BODY
    B._peers.clear()  # so that each input finds what the first one found
    B._peers["a"] = gossip._Peer(gossip._Session(boot, echo), theirs=issued)
    received = B.decode(body, {"a", "b", "c"}, 0.0)
    assert all(len(reply) <= gossip.MAX_DATAGRAM for _, reply in received.replies)
    if received.message is not None:
        assert received.sender == "a" and len(A.encode("b", received.message)) <= gossip.MAX_DATAGRAM
    assert len(B._peers) <= 3, "strangers are remembered"


def gossip_seeds() -> Sequence[bytes]:
    """A whole datagram, its body, and what of it a member says."""
    rumours = (Rumour("a", Liveness.ALIVE, 5, 2, LOAD), Rumour("c", Liveness.DEAD, 9))
    found = []
    for message in (
        SwimMessage(SwimMessageKind.PING, 7, "b", rumours),
        SwimMessage(SwimMessageKind.PING_REQUEST, 8, "c", rumours),
    ):
        datagram = A.encode("b", message)
        body = datagram[gossip._HEAD :]
        said = b"".join(msgpack.packb(value) for value in msgpack.unpackb(body)[7:])
        found += [for_choice(0, datagram), for_choice(1, body), for_choice(2, said)]
    return found


TARGETS = [
    Target("preface", "relay prefaces, with a valid MAC and without, and PROXY headers", run_preface, preface_seeds),
    Target(
        "gossip", "gossip datagrams, with a valid MAC and without, and of a believed member", run_gossip, gossip_seeds
    ),
]
