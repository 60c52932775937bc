"""Messages between members and joining hosts: hellos, control and bulk messages, Raft, and the join protocol."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from raftmft.node.members import roster
from raftmft.raft import messages as raft
from raftmft.raft.configuration import Configuration
from raftmft.wire import frames, joining, peer
from raftmft.wire.frames import FrameError
from tests.fuzz.target import Target, chosen, comes_back, for_choice, refused

CHAIN = ((b"certificate", b"signature"),)


def value_of(frame: bytes) -> Any:
    """What the one frame holds."""
    (value,) = frames.FrameReader().feed(frame)
    return value


def _framed(decode: Callable[[Any], Any], encode: Callable[[Any], bytes]) -> Callable[[bytes], None]:
    """The contract of a message that is one frame."""

    def run(body: bytes) -> None:
        value = refused(lambda: decode(frames.unpack(body)), FrameError)
        if value is not None:
            comes_back(value, encode, lambda frame: decode(value_of(frame)))

    return run


def _bare(decode: Callable[[bytes], Any], encode: Callable[[Any], bytes]) -> Callable[[bytes], None]:
    """The contract of a message that is a body."""

    def run(body: bytes) -> None:
        value = refused(lambda: decode(body), FrameError)
        if value is not None:
            comes_back(value, encode, decode)

    return run


def _bulk(data: bytes) -> None:
    """The prefix is judged before anything is read; then the header."""
    lengths = refused(lambda: peer.bulk_lengths(data[:8].ljust(8, b"\0")), FrameError)
    if lengths is None:
        return
    assert 0 < lengths[0] <= peer.MAX_BULK_HEADER and lengths[1] <= peer.MAX_BULK_BODY
    message = refused(lambda: peer.decode_bulk(memoryview(data)[8:], lengths[1]), FrameError)
    if message is not None and not isinstance(message, peer.Unknown):
        comes_back(message, lambda m: peer.encode_bulk(m, lengths[1]), lambda d: peer.decode_bulk(d[8:], lengths[1]))


def _request(body: bytes) -> None:
    """The join door's request: its kind's own decoder looks at the fields."""
    request = refused(lambda: joining.decode_request(frames.unpack(body)), FrameError)
    if request is None:
        return
    kind, table = request
    decode = joining.decode_join if kind == joining.JOIN else joining.decode_return
    value = refused(lambda: decode(table), FrameError)
    if value is not None:
        comes_back(
            value,
            lambda v: joining.encode_request(kind, v),
            lambda frame: decode(joining.decode_request(value_of(frame))[1]),
        )


def _answer(body: bytes) -> None:
    _framed(joining.decode_answer, lambda pair: joining.encode_answer(*pair))(body)


DECODERS: list[Callable[[bytes], None]] = [
    _framed(peer.decode_hello, peer.encode_hello),
    _framed(peer.decode_welcome, peer.encode_welcome),
    _framed(peer.decode_control, lambda pair: peer.encode_control(*pair)),
    _bare(peer.decode_ask, lambda ask: peer.encode_ask(*ask)),
    _bare(peer.decode_answer, lambda answer: peer.encode_answer(*answer)),
    _bulk,
    _framed(joining.decode_challenge, joining.encode_challenge),
    _framed(joining.decode_greeting, joining.encode_greeting),
    _request,
    _answer,
    _bare(raft.decode, raft.encode),
    lambda body: (refused(lambda: roster._decode(body), FrameError), None)[1],
]


def run(data: bytes) -> None:
    """FrameError, and nothing else, for what no member says."""
    choice, body = chosen(data, len(DECODERS))
    DECODERS[choice](body)


def seeds() -> Sequence[bytes]:
    """One message of each kind at least."""
    member = {"id": "m", "name": "n1", "host": "h", "peer_port": 1}
    admitted = joining.Admitted(
        "m", "active", "c", "id", 3, b"pem", "1", b"k" * 32, "ssh-ed25519 A", b"s", b"s", [member]
    )
    join = joining.JoinRequest(b"s" * 32, "n2", "host", 7400, 7400, 2222, b"pem", 5, "0.1.0", 1)
    back = joining.ReturnRequest("m", b"pem", b"pem", "f" * 64, "h", 1, 2, 3, 5, "0.1.0", 2, b"signature", b"proof")
    entry = Configuration(("a", "b")).encode()
    talk: list[raft.RaftMessage] = [
        raft.AppendEntries(3, 4, 5, 2, [(b"\0one", 6, 2), (b"\0two", 7, 3), (entry, 8, 3)]),
        raft.AppendReply(3, True, 5, 8, 99),
        raft.RequestVote(4, 8, 3, True),
        raft.Vote(4),
        raft.ForwardedCommands(3, 9, [(1, b"x"), (2, b"y")]),
        raft.ForwardReply(3, [(1, 9), (2, 0)]),
        raft.TimeoutNow(3),
        raft.PreVote(3, 1, 8, 3),
        raft.PreVoteReply(3, 1, True),
        raft.SnapshotOffer(3, 8, 3, b"r" * 32),
        raft.ReadIndexRequest(3, 1),
        raft.ReadIndexReply(3, 1, 8),
        raft.Confirm(3, 1),
        raft.Confirmed(3, 1),
        raft.LeaseCall(3, 1),
        raft.LeaseRequest(3, 1, 7),
        raft.LeaseGrant(3, 7, 8, 600),
    ]
    bulk = [
        (peer.Put(1, b"i" * 32), 7),
        (peer.Put(1, b"i" * 32, ("a", "b")), 7),
        (peer.Ack(1, "no"), 0),
        (peer.Get(1, b"i" * 32), 0),
        (peer.GetResponse(1), 7),
        (peer.Passed(1, "a", ""), 0),
    ]
    framed = [
        (0, peer.encode_hello(peer.Hello(1, "c", peer.BULK, "m", CHAIN))),
        (1, peer.encode_welcome(peer.Welcome(1, "m", "no", CHAIN, True))),
        (2, peer.encode_control("raft", b"body")),
        (6, joining.encode_challenge(joining.Challenge("a" * 64, b"n" * 32))),
        (7, joining.encode_greeting(joining.Greeting(1, "c", b"pem", 5, b"p" * 32))),
        (8, joining.encode_request(joining.JOIN, join)),
        (8, joining.encode_request(joining.RETURN, back)),
        (9, joining.encode_answer(joining.OK, admitted)),
        (9, joining.encode_answer(joining.REFUSED, "no")),
    ]
    bare = [
        (3, peer.encode_ask(1, "key", {"a": 1})),
        (4, peer.encode_answer(1, peer.OK, {"a": [1, b"x"]})),
        (4, peer.encode_answer(1, peer.BUSY, "later")),
        *((5, peer.encode_bulk(*message)) for message in bulk),
        *((10, raft.encode(message)) for message in talk),
        (11, frames.encode([1, 5, [["f" * 64, "m", "host", 7400, 7400]]])[4:]),
    ]
    return [
        *(for_choice(choice, frame[4:]) for choice, frame in framed),
        *(for_choice(choice, body) for choice, body in bare),
    ]


TARGETS = [Target("peer", "peer, bulk, Raft and join messages", run, seeds)]
