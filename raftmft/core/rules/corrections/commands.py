"""Commands that keep an older arrival from replacing a newer one."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, Command, command


@command(900, RELEASE_0_5)
class PushClaim(Command):
    """Like EventProgress, but only if `member` may change the remote file at `place` now.

    With `is_sent`, the complete file may appear there from now on. `temporary` names the file or multipart upload that
    would replace it. `action` and `result` are as in EventAttempt.

    Value: {"leftovers": the `temporary` of older pushes, which must be removed first}; {"superseded": True} if the turn
    has ended; {"error": str, "final": bool, "is_held": bool}; or {"again": True} if it must be proposed again.
    """

    event: int
    turn: int
    member: str
    place: bytes
    replaces: bool
    action: str = ""
    result: int = 0
    progress: str = ""
    is_sent: bool = False
    temporary: str = ""


@command(901, RELEASE_0_5)
class EventSkip(Command):
    """Ends the turn without its action, which would announce a superseded file. See EventAttempt. Value: {}."""

    event: int
    turn: int
    result: int = 0


@command(1150, RELEASE_0_6)
class PushConfirm(Command):
    """Records an administrator's word that the push at which an event has failed did deliver its file. The event is
    retried after that file. For `result`, see EventAttempt. Value: {"events": 1}.
    """

    event: int
    turn: int
    result: int
    actor: str


@command(1375, RELEASE_0_7)
class PushesReserve(Command):
    """Saves a `progress` for each of these events that has never run, and has none. It names the temporary file that
    is written before the event's turn. Value: {"events": the IDs of those events}.
    """

    events: tuple[int, ...]
    progress: tuple[str, ...]
