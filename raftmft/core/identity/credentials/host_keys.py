"""The SSH host keys: by what clients know the servers, and which algorithms that takes.

A key is *current* (it identifies every node; one of each type), *next* (clients are told of it and learn it, while the
current one still proves who speaks), or *previous* (it was current; only its public line is left). The private keys
stand together in one sealed value of the settings, and each change brings it anew. The node that made that value knew
the keys as they were at `base` and the cluster key in force: if either has changed meanwhile, the change is refused and
made again.

`after` decides, and the node that seals asks it too: it must know which keys are left.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.identity.credentials.commands import HostKeyChange
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.outcome import Code
from raftmft.core.settings import CURRENT as CURRENT
from raftmft.core.settings import Settings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped

NEXT, PREVIOUS = "next", "previous"
ADD, ROTATE, LEAD, REMOVE = "add", "rotate", "lead", "remove"
MAX_PREVIOUS = 8
"""Lines of previous keys that are kept for people; the oldest goes first."""
MAX_OVERLAP_MS = 366 * 86_400_000

ED25519, ECDSA, RSA = "ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa"
TYPES = (ED25519, ECDSA, "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521", RSA)
ALGORITHMS_KEY, MODERN, FIPS, COMPAT = "ssh.algorithms", "modern", "fips", "compat"
SERVED: dict[str, tuple[str, ...]] = {
    MODERN: TYPES, FIPS: tuple(kind for kind in TYPES if kind != ED25519), COMPAT: TYPES}
"""What `ssh.algorithms` may be -> the types of host keys used then. protocols/ssh/options.py has the algorithms."""
_NAMED_USERS = 3


@dataclass(frozen=True, slots=True)
class HostKey:
    """One key: its public line without a comment. `due_ms`: when a next one becomes current; else 0."""

    line: str
    state: str
    since_ms: int
    due_ms: int = 0

    @property
    def kind(self) -> str:
        """Its type, as in its line."""
        return self.line.partition(" ")[0]

    @property
    def fingerprint(self) -> str:
        """SHA256:..., as clients show it."""
        return parse_key(self.line)[1]


def after(keys: Sequence[HostKey], change: str, lines: Sequence[str], overlap_ms: int, now_ms: int,
          ) -> tuple[HostKey, ...]:
    """The keys after a change. Raises Refuse with one line that says what to do."""
    known = {key.line: key for key in keys}
    pending = [key.line for key in keys if key.state == NEXT]
    if change == ADD:
        if any(line in known and known[line].state == CURRENT for line in lines):
            raise Refuse(Code.EXISTS, "this host key is in use already")
        return _led_by(keys, lines, now_ms)
    if change == ROTATE:
        if pending:
            raise Refuse(Code.CONFLICT, "a rotation is under way: end it by raftmft hostkey rotate --now, or take its "
                                        "keys back by raftmft hostkey remove")
        if overlap_ms == 0:
            return _led_by(keys, lines, now_ms)
        return *keys, *(HostKey(line, NEXT, now_ms, now_ms + overlap_ms) for line in lines)
    if change == LEAD:
        if not pending:
            raise Refuse(Code.NOT_FOUND, "no rotation of host keys is under way; raftmft hostkey rotate begins one, "
                                         "with --overlap 0s one without a transition")
        return _led_by(keys, pending, now_ms)
    if change != REMOVE or len(lines) != 1 or lines[0] not in known:
        raise Refuse(Code.NOT_FOUND, "there is no such host key; see raftmft hostkey list")
    removed = known[lines[0]]
    rest = [key for key in keys if key is not removed]
    return _kept([*rest, HostKey(removed.line, PREVIOUS, now_ms)] if removed.state == CURRENT else rest)


def _led_by(keys: Sequence[HostKey], lines: Sequence[str], now_ms: int) -> tuple[HostKey, ...]:
    """`lines` are current, each in the place of the one of its type."""
    new = [HostKey(line, CURRENT, now_ms) for line in lines]
    kinds = {key.kind for key in new}
    return _kept([*(HostKey(key.line, PREVIOUS, now_ms) if key.state == CURRENT and key.kind in kinds else key
                    for key in keys if key.line not in lines), *new])


def _kept(keys: Sequence[HostKey]) -> tuple[HostKey, ...]:
    gone = sorted((key for key in keys if key.state == PREVIOUS), key=lambda key: (key.since_ms, key.line))
    return tuple(key for key in keys if key not in gone[:-MAX_PREVIOUS])


def check_algorithms(keys: Sequence[HostKey], algorithms: str) -> None:
    """Refuses what would leave the servers without a host key that `algorithms` can use."""
    if not any(key.state == CURRENT and key.kind in SERVED[algorithms] for key in keys):
        raise Refuse(Code.CONFLICT, f"with {ALGORITHMS_KEY} {algorithms} nobody could connect, since no host key of a "
                                    f"type that it allows would be in use ({', '.join(SERVED[algorithms])}): make one "
                                    "by raftmft hostkey add ecdsa, and give clients time to learn it")


def check_users(state: State, algorithms: str) -> None:
    """Refuses what would lock out users whose only way in is an Ed25519 key."""
    if ED25519 in SERVED[algorithms]:
        return
    out = [name for name, in state.db.execute(
        "SELECT name FROM users WHERE enabled AND password_hash IS NULL AND EXISTS (SELECT 1 FROM user_keys AS k "
        "WHERE k.uid = users.uid) AND NOT EXISTS (SELECT 1 FROM user_keys AS k WHERE k.uid = users.uid AND "
        "k.line NOT LIKE 'ssh-ed25519 %' AND k.line NOT LIKE 'sk-ssh-ed25519%') ORDER BY name")]
    if out:
        more = f" and {len(out) - _NAMED_USERS} more" if len(out) > _NAMED_USERS else ""
        raise Refuse(Code.CONFLICT, f"{ALGORITHMS_KEY} {algorithms} would lock out who logs in by Ed25519 keys alone "
                                    f"({', '.join(clipped(name, 64) for name in out[:_NAMED_USERS])}{more}): give them "
                                    "an ECDSA or RSA key or a password first, or disable them")


class HostKeys:
    """The read side, and the handler of HostKeyChange. `algorithms` gives the present value of that option."""

    def __init__(self, state: State, settings: Settings, algorithms: Callable[[], str], audit: AuditWriter) -> None:
        self._state, self._settings, self._algorithms, self._audit = state, settings, algorithms, audit
        self.handlers: Handlers = {HostKeyChange: self.change}

    def list(self) -> tuple[HostKey, ...]:
        """All keys, the oldest first."""
        return listed(self._state)

    def change(self, command: HostKeyChange) -> dict[str, Any]:
        """Applies `after`."""
        settings = self._settings
        if command.base != settings.host_keys_at or command.key != settings.key:
            raise Refuse(Code.CONFLICT, "the host keys or the cluster key were changed meanwhile; try again")
        if not settings.is_bootstrapped or not command.sealed_host_key:
            raise Refuse(Code.INVALID, "a change of host keys brings all of them sealed")
        if command.change in (ADD, ROTATE):
            kinds = [parse_key(line)[0].partition(" ")[0] for line in command.lines]
            if not kinds or len(kinds) != len(set(kinds)) or any(kind not in TYPES for kind in kinds):
                raise Refuse(Code.INVALID, f"host keys are of different types out of {', '.join(TYPES)}")
        if not 0 <= command.overlap_ms <= MAX_OVERLAP_MS:
            raise Refuse(Code.INVALID, f"an overlap has at most {MAX_OVERLAP_MS // 86_400_000} days")
        before = self.list()
        keys = after(before, command.change, command.lines, command.overlap_ms, self._state.now_ms)
        check_algorithms(keys, self._algorithms())
        self._state.db.execute("DELETE FROM host_keys")
        self._state.db.executemany("INSERT INTO host_keys VALUES (?,?,?,?)", (
            (key.line, key.state, key.since_ms, key.due_ms) for key in keys))
        settings.put("sealed_host_key", command.sealed_host_key)
        settings.host_keys_changed()
        told = command.lines or [key.line for key in before if key.state == NEXT]
        self._audit.admin(f"hostkey {command.change} {' '.join(parse_key(line)[1] for line in told)}",
                          actor=command.actor)
        return {}


def listed(state: State) -> tuple[HostKey, ...]:
    """All host keys of a state, the oldest first."""
    return tuple(HostKey(*row) for row in state.db.execute(
        "SELECT line, state, since_ms, due_ms FROM host_keys ORDER BY since_ms, line"))
