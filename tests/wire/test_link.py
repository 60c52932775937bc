"""The link's messages: what is sent comes back, and nothing of another shape is taken for one."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.core.command import Attrs
from raftmft.core.manifest import Manifest
from raftmft.wire import frames
from raftmft.wire import link as wire
from raftmft.wire.worker import handover
from raftmft.wire.worker.chunks import FetchChunk, LocateChunks, OfferChunk
from raftmft.wire.worker.codec import Malformed, codec_of
from raftmft.wire.worker.control import Drain, Settings
from raftmft.wire.worker.logins import ConnectionEnded, LogIn, LogInByPassword, Proof
from raftmft.wire.worker.message import UnknownOperation, WorkerRequest, decode_message
from raftmft.wire.worker.names import Entry, Found, ListDirectory, Page, Stat
from raftmft.wire.worker.routing import Routes, handles
from raftmft.wire.worker.uploads import Publish

pytestmark = pytest.mark.slow


def whole(frame: bytes) -> Any:
    (value,) = frames.FrameReader().feed(frame)
    return wire.parse(value)


STAT = Stat(4, (b"a", b"b"), True, [5])
LIST = ListDirectory(4, (), None, 500)
ROWS = [(b".", 0, 1, 2, 0o40755, 3, 4, 1), (b"\xff", (1 << 63) - 1, 5, 6, 0o100644, -7, 8, 9)]


@pytest.mark.parametrize(
    ("message", "reply"),
    [
        (STAT, Found((b"c",), Entry(8, 9, "link", 1, 2, 3, 4, 5, 6, 7, b"x"), 0)),
        (STAT, Found((), None, 5)),
        (LIST, Page(ROWS, True, [(b"up", 5)])),
        (LIST, Page([], False, [])),
        (Publish(4, 5, (), Manifest(1, 0, bytes(32)), "", Attrs(mode=0)), None),
        (LocateChunks([b"a", b"b"]), [None, ("w-1", 80, 5)]),
        (FetchChunk(b"a"), ("w-1", 80, 5)),
        (FetchChunk(b"a"), b"content"),
        (Drain(2), None),
    ],
)
def test_a_request_and_its_reply_round_trip(message: WorkerRequest[object], reply: object) -> None:
    call = whole(wire.request(7, message, "7f3a.12", {"traceparent": "00"}))
    assert (call.id, call.message(), call.operation_id, call.trace) == (7, message, "7f3a.12", {"traceparent": "00"})
    assert whole(wire.success(7, message, reply)).value(message) == reply


def test_failures_notifications_and_handovers_round_trip() -> None:
    assert whole(wire.failure(7, wire.REJECTED, "full", "quota")) == wire.Failure(7, "rejected", "full", "quota")
    call = whole(wire.notification(ConnectionEnded(3)))
    assert (call.id, call.message()) == (None, ConnectionEnded(3))
    for message in (handover.NewConnection("192.0.2.1:5", 3, 1.5), handover.NewLogFile()):
        assert handover.decode(handover.encode(message)) == message


@pytest.mark.parametrize(
    ("kind", "plain"),
    [
        (Stat, [4, [], True]),
        (Stat, [4, [], True, [], 0]),
        (Stat, [True, [], True, []]),
        (Stat, [4, [], 1, []]),
        (Stat, [4, ["text"], True, []]),
        (Stat, [4, b"ab", True, []]),
        (Stat, {"session": 4}),
        (Found, [[], ["file"], 0]),
        (Page, [[[b"a"], bytes(55)], False, []]),
        (Page, [[["a"], bytes(56)], False, []]),
        (Page, [[], False, []]),
        (dict[str, str], {b"md5": "00"}),
        (dict[str, str], {"md5": 0}),
    ],
)
def test_a_value_of_another_type_is_malformed(kind: type, plain: object) -> None:
    with pytest.raises(Malformed):
        codec_of(kind).decode(plain)


def test_a_message_does_not_show_its_secrets() -> None:
    for message in (
        LogInByPassword("anna", "a", 1, "secret", "secret"),
        LogIn("anna", "a", 1, Proof("password", 1, None, "secret", "secret")),
        Settings("modern", [b"secret"], [b"secret"], 0, [b"secret"], True),
    ):
        assert "secret" not in repr(message)


class Service:
    @handles
    async def offer(self, worker: object, request: OfferChunk) -> bool:
        return True


def test_a_message_is_routed_by_its_class() -> None:
    routes = Routes(service := Service())
    assert routes.handler_of(OfferChunk(1, b"")) == service.offer
    with pytest.raises(UnknownOperation, match="fs.stat"):
        routes.handler_of(STAT)
    with pytest.raises(UnknownOperation):
        decode_message("fs.unheard", [])


def test_a_message_has_one_handler_which_declares_its_reply() -> None:
    class Mistaken:
        @handles
        async def offer(self, request: OfferChunk) -> None: ...

    with pytest.raises(TypeError, match="the reply to chunk.offer"):
        Routes(Mistaken())
    with pytest.raises(TypeError, match="two handlers"):
        Routes(Service(), Service())


LEAVES = st.none() | st.booleans() | st.integers(-5, 5) | st.text(max_size=5) | st.binary(max_size=5)


@given(
    st.recursive(
        LEAVES, lambda inner: st.lists(inner, max_size=5) | st.dictionaries(st.text(max_size=3), inner, max_size=3)
    )
)
def test_any_value_parses_as_a_message_or_raises_frame_error(value: Any) -> None:
    try:
        message = wire.parse(value)
    except frames.FrameError:
        return
    assert isinstance(message, wire.Call | wire.Success | wire.Failure)


@pytest.mark.parametrize(
    "value",
    [
        [1, 2, "perhaps", None],
        [1, 2, "rejected", "no code"],
        [0, "x", "op", [], "", {}],
        [0, 1, "op", [], 5, {}],
        [0, 1, "op", []],
        [3, "op", []],
        [],
        {},
    ],
)
def test_malformed_messages_are_refused(value: Any) -> None:
    with pytest.raises(frames.FrameError):
        wire.parse(value)


@pytest.mark.parametrize("key", [1, 1 << 60, -1, 0.5, None, True])
def test_maps_with_keys_of_known_hashes_are_refused(key: Any) -> None:
    """Some thousand chosen numbers would keep a dict busy for as long as a million others."""
    with pytest.raises(frames.FrameError):
        frames.unpack(msgpack.packb([{"a": {key: 1}}]))
    assert frames.unpack(msgpack.packb({b"a": {"b": 1}})) == {b"a": {"b": 1}}
