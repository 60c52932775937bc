"""The building blocks of commands: the `command` decorator, the envelope, and values that several commands carry.

A path is a tuple of names, as bytes, relative to the session's root; () is the root itself. Times are integer
milliseconds since the Unix epoch. The leader puts the current time on the log entry, outside the command. The atime and
mtime from a client are integer seconds. The id of a `session`, `upload` or `open` is the Raft index at which it began.
File and member commands declare the type of their outcome's value (values.py). Other commands' docstrings describe it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import field
from enum import Enum, auto
from typing import Any, ClassVar, Protocol, dataclass_transform, overload

from raftmft.immutable import immutable

Path = tuple[bytes, ...]
BASELINE = 1
ENCRYPTION = 2
ADMIN_PANEL = 3
SHARING = 4
AUTOMATION = 5
EVENT_ORDER = 6
SAFE_TRASH = 7
SMALL_FILES = 8
FULL_BACKUPS = 9
EXPECTED_FILES = 10
WEB_ACCESS = 11
PULL_JOBS = 12
RELEASE_0_4 = 13
RELEASE_0_5 = 14
RELEASE_0_6 = 15
RELEASE_0_7 = 16
"""Feature levels. From 13 on, each release has one, which is named for it. The earlier ones are named for one of the
things that they bring. levels.py lists the others.
"""


@immutable
class CommandId:
    """Identifies a command by member, boot epoch and sequence number.

    A command that is proposed twice with the same id is applied only once (docs/contract.md, promise 4).
    """

    member: str
    epoch: int
    seq: int


class Frees(Enum):
    """Whether a command can leave content without a reference. It only decides when the node's sweep looks for some."""

    OFTEN = auto()
    """Each such command starts a pass of the sweep."""
    RARELY = auto()
    """The command is too frequent for that. `Namespace.releases` shows when it has removed a reference."""
    ENDS_READS = auto()
    """Like RARELY, and content that was kept for a reader may be deleted afterward."""
    NEVER = auto()


class InPlan(Enum):
    """Whether a command can be a step of a plan (identity/plans.py), and therefore of `raftmft apply`.

    Members of an older release fail on a step that they do not allow, so a released command keeps its value.
    """

    NEVER = auto()
    BATCHED = auto()
    """It may share a log entry with other steps."""
    ALONE = auto()
    """It needs its own entry, because it uses the Raft index as an id or deletes many rows."""


class Command:
    """The base class of all commands. The `command` decorator sets the class attributes."""

    __slots__ = ()
    wire_number: ClassVar[int]
    feature_level: ClassVar[int] = BASELINE
    frees: ClassVar[Frees] = Frees.OFTEN
    in_plan: ClassVar[InPlan] = InPlan.NEVER


class TypedCommand[V: Mapping[str, object]](Command):
    """The base class of a command that declares the type of its outcome's value."""

    __slots__ = ()


type TypedHandler[V] = Callable[[Any], V]
"""Applies one command and returns the value of its outcome, or raises Refuse."""
Handler = TypedHandler[dict[str, Any]]
Handlers = dict[type[Command], TypedHandler[Any]]


class TypedHandlers(Protocol):
    """Handlers, as seen by a component that calls them: each returns the value that its command declares."""

    # The overlap is harmless, because a typed value is a dict at run time.
    @overload
    def __getitem__[V: Mapping[str, object]](self, kind: type[TypedCommand[V]], /) -> TypedHandler[V]: ...  # type: ignore[overload-overlap]

    @overload
    def __getitem__(self, kind: type[Command], /) -> Handler: ...


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def command[C: Command](
    wire_number: int, feature_level: int, frees: Frees = Frees.OFTEN, *, in_plan: InPlan = InPlan.NEVER
) -> Callable[[type[C]], type[C]]:
    """Declares a command, as a frozen dataclass with slots.

    `wire_number` identifies the command in the log and in peer messages. It is never changed or reused, and a command
    with different fields needs a new number. The command is refused while the cluster is below `feature_level`.
    """

    def declare(cls: type[C]) -> type[C]:
        declared = immutable(cls)
        declared.wire_number = wire_number
        declared.feature_level = feature_level
        declared.frees = frees
        declared.in_plan = in_plan
        return declared

    return declare


def by_wire_number(candidates: Iterable[object]) -> dict[int, type[Command]]:
    """Returns the command classes among `candidates` by their numbers. Raises TypeError if two share a number."""
    found: dict[int, type[Command]] = {}
    for cls in candidates:
        if isinstance(cls, type) and issubclass(cls, Command) and cls not in (Command, TypedCommand):
            if (other := found.setdefault(cls.wire_number, cls)) is not cls:
                raise TypeError(f"{other.__name__} and {cls.__name__} both have the wire number {cls.wire_number}")
    return dict(sorted(found.items()))


@immutable
class Envelope:
    """A command and its id. The member has received all outcomes with a sequence number below `acked_below`."""

    command: Command
    id: CommandId | None = None
    acked_below: int = 0
    after: int = 0
    """From level 14, the sequence number of a command that must have been applied. Otherwise this one is rejected."""


@immutable
class MemberSpec:
    """A member's entry in the replicated member list.

    `fingerprint` is the hex SHA-256 of its DER-encoded certificate. `gossip_port` is a UDP port.
    """

    id: str
    name: str
    host: str
    peer_port: int
    gossip_port: int
    sftp_port: int
    fingerprint: str
    mode: str = "active"
    weight: int = 100


@immutable
class Attrs:
    """SFTP attributes to set. None leaves a field unchanged. atime and mtime are in seconds and are set together."""

    size: int | None = None
    mode: int | None = None
    uid: int | None = None
    gid: int | None = None
    atime: int | None = None
    mtime: int | None = None


@immutable
class Proof:
    """The signed evidence of an AS2 message or MDN.

    For a message, `data` is the header of the signed part with its blank line. For an MDN, it is the MIME file.

    `certificate` is the signer's, in DER, or empty. Only a message has a separate `signature`. `is_canonical` means
    that the sender has signed the part with CRLF line ends, but sent it with LF. `is_base64` means that we have
    encoded the stored body before signing it.
    """

    data: bytes = b""
    certificate: bytes = b""
    signature: bytes = b""
    is_canonical: bool = False
    is_base64: bool = False


@immutable
class Verdict:
    """The result of inspecting an upload.

    `passed` lists the versions of the rules that accepted the file. Otherwise, `rule` names the rule that rejected it
    or, if `is_doubt` is set, the rule whose scan was inconclusive. The `reason` of an accepted file is a caveat.
    """

    passed: tuple[int, ...] = ()
    rule: str = ""
    reason: str = ""
    is_doubt: bool = False

    @property
    def text(self) -> str:
        """The rule and the reason, as shown to administrators."""
        return f"{self.rule}: {self.reason}"
