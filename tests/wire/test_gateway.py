"""A gateway and a member of different versions understand each other."""

import pytest

from raftmft.wire import frames
from raftmft.wire.frames import FrameError
from raftmft.wire.gateway import MessageReader, Offer


def test_unknown_kinds_and_fields_are_ignored_and_absent_fields_have_defaults():
    stream = frames.encode({"kind": "Later"}) + frames.encode({"kind": "Offer", "ranks": {"sftp": 1}, "later": [1]})
    assert MessageReader().feed(stream) == [Offer({"sftp": 1})]


@pytest.mark.parametrize(
    "value",
    [
        [],
        {"kind": "Welcome"},
        {"kind": "Offer", "score": float("nan")},
        {"kind": "Report", "members": [1]},
        {"kind": "Open", "ticket": bytes(16), "protocol": "ftps", "host": "192.0.2.1", "port": 1, "limit_ms": 1},
    ],
)
def test_a_malformed_message_is_refused(value):
    with pytest.raises(FrameError):
        MessageReader().feed(frames.encode(value))
