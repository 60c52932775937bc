"""The frames on the link between a node and one of its workers. The messages in them are defined in wire/worker/.

    request        [0, id, name, fields, operation id, trace context], and for an ordered change, its Order
    reply          [1, id, status, value]
    notification   [2, name, fields]

Both sides can send requests. A frame is decoded in two steps. If it has none of these shapes, `parse` fails and the
link must be closed. If only the message in it is malformed, that one request fails and the link stays usable.

An oversized frame would end the link too, so the functions that create frames raise TooLarge instead.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgpack

from raftmft.errors import FailureCondition, OutcomeUnknown, RaftmftError
from raftmft.wire.frames import MAX_FRAME, FrameError
from raftmft.wire.worker.codec import Malformed
from raftmft.wire.worker.message import Notification, WorkerMessage, WorkerRequest, decode_message

REQUEST = 0
REPLY = 1
NOTIFICATION = 2
MAX_WORKER_FRAME = (1 << 20) + (64 << 10)
"""The largest message from a worker is a chunk that does not fit on the local disk. The limit is tight because a
decoded frame can use 70 times its size. The node's frames may have MAX_FRAME bytes.
"""
MAX_ERROR_BYTES = 64 << 10

OK = "ok"
REJECTED = "rejected"  # the value is [core.outcome.Code, one line]
NO_QUORUM = "no_quorum"  # certainly did not happen; the value is one line
UNKNOWN = "unknown"  # may have happened; the value is one line
FAILED = "failed"  # the value is one line, or [errors.FailureCondition, one line]
REFUSED = "refused"
INTERRUPTED = "interrupted"
RESULTS = (OK, REFUSED, FAILED, INTERRUPTED)
"""The possible results of a transfer."""

Order = tuple[int, int]
"""The number of a change, and that of its predecessor or 0 (node/runtime/ordering.py)."""

_PACKER = msgpack.Packer()


class TooLarge(RaftmftError):
    """A message was not sent, because it exceeds the receiver's limit."""


@dataclass(slots=True)
class Call:
    """A request or notification that has arrived."""

    id: int | None
    """The id that the reply must carry. None for a notification."""
    name: str
    fields: object
    operation_id: str
    """The client's operation that caused the request, or "". It is used only in the node's log."""
    trace: dict[str, object]
    """The sender's span as W3C Trace Context. Empty while traces are off."""
    order: Order | None = None

    def message(self) -> WorkerMessage:
        """Decodes the message, which consumes `fields`. Raises UnknownOperation or Malformed."""
        return decode_message(self.name, self.fields)


@dataclass(slots=True)
class Success:
    """The reply to a request that succeeded."""

    id: int
    plain: object

    def value[Reply](self, request: WorkerRequest[Reply]) -> Reply:
        """Decodes the reply to `request`, which consumes `plain`. Raises OutcomeUnknown if it is malformed."""
        try:
            value: Reply = request.REPLY_CODEC.decode(self.plain)
        except Malformed as error:
            raise OutcomeUnknown(f"the reply to {request.NAME} is malformed ({error}): outcome unknown") from None
        return value


@dataclass(slots=True)
class Failure:
    """The reply to a request that failed. Only the status REJECTED has a `code`, and only FAILED a `condition`."""

    id: int
    status: str
    text: str
    code: str = ""
    condition: FailureCondition = FailureCondition.NONE


def request(
    number: int,
    message: WorkerRequest[object],
    operation_id: str = "",
    trace: dict[str, str] | None = None,
    max_bytes: int = MAX_FRAME,
    order: Order | None = None,
) -> bytes:
    """Returns the frame of a request."""
    value = REQUEST, number, message.NAME, message.CODEC.encode(message), operation_id, trace or {}
    return _frame(value if order is None else (*value, order), max_bytes)


def notification(message: Notification, max_bytes: int = MAX_FRAME) -> bytes:
    """Returns the frame of a notification."""
    return _frame((NOTIFICATION, message.NAME, message.CODEC.encode(message)), max_bytes)


def success(number: int, message: WorkerMessage, value: object, max_bytes: int = MAX_FRAME) -> bytes:
    """Returns the frame that answers `message` with the value that its handler returned."""
    return _frame((REPLY, number, OK, message.REPLY_CODEC.encode(value)), max_bytes)


def failure(
    number: int, status: str, text: str, code: str = "", condition: FailureCondition = FailureCondition.NONE
) -> bytes:
    """Returns the frame that answers a request with an error. It accepts any text, which may quote a client."""
    text = text.encode(errors="backslashreplace")[:MAX_ERROR_BYTES].decode(errors="ignore")
    if status == REJECTED:
        return _frame((REPLY, number, status, (code, text)), MAX_WORKER_FRAME)
    return _frame((REPLY, number, status, (condition.value, text) if condition else text), MAX_WORKER_FRAME)


def parse(frame: object) -> Call | Success | Failure:
    """Returns what an unpacked frame contains. Raises FrameError, after which the link must be closed."""
    # Guards are used because class patterns such as int(number) take several times as long.
    match frame:
        case [0, number, name, fields, operation_id, trace] if (
            type(number) is int and type(name) is str and type(operation_id) is str and type(trace) is dict
        ):
            return Call(number, name, fields, operation_id, trace)
        case [1, number, "ok", value] if type(number) is int:
            return Success(number, value)
        case [2, str(name), fields]:
            return Call(None, name, fields, "", {})
        case [0, int(number), str(name), fields, str(operation_id), dict(trace), [int(change), int(predecessor)]]:
            return Call(number, name, fields, operation_id, trace, (change, predecessor))
        case [1, int(number), "rejected", [str(code), str(text)]]:
            return Failure(number, REJECTED, text, code)
        case [1, int(number), "no_quorum" | "unknown" | "failed" as status, str(text)]:
            return Failure(number, status, text)
        case [1, int(number), "failed", [str(condition), str(text)]] if condition in list(FailureCondition):
            return Failure(number, FAILED, text, condition=FailureCondition(condition))
    raise FrameError("a message of no known shape")


def _frame(value: object, max_bytes: int) -> bytes:
    """Works like frames.encode, but reuses one packer, because creating one takes longer than packing a message."""
    body: bytes = _PACKER.pack(value)
    if (size := len(body)) > max_bytes:
        raise TooLarge(f"the request or its result is too large ({size} bytes; the limit is {max_bytes})")
    return size.to_bytes(4, "big") + body
