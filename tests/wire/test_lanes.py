"""The slots and queues of the requests between a node and a worker."""

import pytest

from raftmft.errors import NotApplied
from raftmft.wire.worker.lanes import CHUNKS, LOGINS, LOGOUTS, MAX_WAITING, Lanes


def test_a_full_queue_refuses_only_further_requests_and_keeps_its_order():
    sent = []
    lanes = Lanes(sent.append)
    accepted = LOGINS.slots + LOGINS.max_waiting
    for number in range(accepted):
        lanes.send(LOGINS, number, b"%d" % number)
    with pytest.raises(NotApplied, match="try again"):
        lanes.send(LOGINS, accepted, b"refused")
    lanes.withdraw(LOGINS, accepted - 1)
    lanes.send(LOGINS, accepted + 1, b"last")
    for number in (0, 0, -1):  # only the first of these frees a slot
        lanes.answered(number)
    assert len(sent) == LOGINS.slots + 1
    for number in range(accepted):
        lanes.answered(number)
    assert sent == [*(b"%d" % number for number in range(accepted - 1)), b"last"]


def test_the_end_of_a_session_is_never_refused():
    sent = []
    lanes = Lanes(sent.append)
    for number in range(2 * MAX_WAITING):
        lanes.send(LOGOUTS, number, b"")
    assert len(sent) == LOGOUTS.slots


def test_transfers_continue_first_after_a_pause():
    sent = []
    lanes = Lanes(lambda frame: (sent.append(frame), lanes.pause()))
    lanes.pause()
    lanes.send(LOGINS, 1, b"login")
    lanes.send(CHUNKS, 2, b"chunk")
    lanes.resume()
    assert sent == [b"chunk"]
