"""The base classes of messages, and the decorators that define them.

Messages and replies are dataclasses with slots. Treat them as immutable: they are not frozen only because that would
double the cost of creating one.
"""

from collections.abc import Callable
from dataclasses import field
from typing import ClassVar, dataclass_transform, get_args

from raftmft.errors import RaftmftError
from raftmft.immutable import unchanging
from raftmft.wire.worker.codec import Codec, codec_of
from raftmft.wire.worker.lanes import SESSIONS, Lane

_BY_NAME: dict[str, type[WorkerMessage]] = {}


class UnknownOperation(RaftmftError):
    """The receiver has no handler for a message of this name."""

    def __init__(self, name: str) -> None:
        super().__init__(f"there is no operation {name[:40]!r}")


class WorkerMessage:
    """A request or a notification."""

    __slots__ = ()
    NAME: ClassVar[str]
    """Identifies the class on the link, in log lines and in traces."""
    LANE: ClassVar[Lane]
    """Where a request waits for a slot."""
    REPLY: ClassVar[object]
    """The type that its handler returns."""
    CODEC: ClassVar[Codec]
    REPLY_CODEC: ClassVar[Codec]


class WorkerRequest[Reply](WorkerMessage):
    """A message whose sender waits for a value of the type `Reply`, or for an error."""

    __slots__ = ()


class Notification(WorkerMessage):
    """A message without a reply. It is handled before any message that was sent after it."""

    __slots__ = ()


@dataclass_transform(field_specifiers=(field,))
def message[Message: WorkerMessage](name: str, lane: Lane = SESSIONS) -> Callable[[type[Message]], type[Message]]:
    """Turns a direct subclass of `WorkerRequest[...]` or `Notification` into a dataclass, and registers it under
    `name`.
    """

    def define(declared: type[Message]) -> type[Message]:
        if name in _BY_NAME:
            raise TypeError(f"two messages are named {name}")
        kind = unchanging(declared)
        kind.NAME = name
        kind.LANE = lane
        kind.REPLY = get_args(vars(kind)["__orig_bases__"][0])[0] if issubclass(kind, WorkerRequest) else type(None)
        kind.CODEC, kind.REPLY_CODEC = codec_of(kind), codec_of(kind.REPLY)
        _BY_NAME[name] = kind
        return kind

    return define


def decode_message(name: str, fields: object) -> WorkerMessage:
    """Returns the message that arrived with this name and these fields. Raises UnknownOperation or Malformed."""
    kind = _BY_NAME.get(name)
    if kind is None:
        raise UnknownOperation(name)
    decoded: WorkerMessage = kind.CODEC.decode(fields)
    return decoded
