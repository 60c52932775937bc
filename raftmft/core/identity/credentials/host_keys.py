"""The SSH host keys by which clients identify the cluster, and the key types that each algorithm profile allows.

A key is in one of three states:

- *current*: all nodes authenticate with it. There is at most one current key of each type.
- *next*: it is announced to clients so that they can learn it, while the current key is still in use.
- *previous*: it has been replaced, and only its public line is kept.

All private keys are stored together in one sealed setting, which every change replaces. The node that seals this value
relies on the host keys as of `base` and on the current cluster key. If either has changed in the meantime, the command
is rejected and must be prepared again. Both the handler and that node call `after` to determine which keys remain.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.identity.credentials.commands import HostKeyChange
from raftmft.core.identity.credentials.public_keys import parse_key
from raftmft.core.outcome import Code
from raftmft.core.settings import CURRENT as CURRENT
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

NEXT = "next"
PREVIOUS = "previous"
ADD = "add"
ROTATE = "rotate"
LEAD = "lead"
REMOVE = "remove"
MAX_PREVIOUS = 8
"""The number of previous keys that are kept for reference. The oldest is dropped first."""
MAX_OVERLAP_MS = 366 * 86_400_000

ED25519 = "ssh-ed25519"
ECDSA = "ecdsa-sha2-nistp256"
RSA = "ssh-rsa"
TYPES = (ED25519, ECDSA, "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521", RSA)
ALGORITHMS_KEY = "ssh.algorithms"
MODERN = "modern"
FIPS = "fips"
COMPAT = "compat"
SERVED: dict[str, tuple[str, ...]] = {
    MODERN: TYPES,
    FIPS: tuple(kind for kind in TYPES if kind != ED25519),
    COMPAT: TYPES,
}
"""The host key types for each value of `ssh.algorithms`. The algorithm lists are in protocols/ssh/options.py."""
_NAMED_USERS = 3


@immutable
class HostKey:
    """A host key. `line` is its public line without a comment. `due_ms` is when a next key becomes current, or 0."""

    line: str
    state: str
    since_ms: int
    due_ms: int = 0

    @property
    def kind(self) -> str:
        """The key type, which is the first word of its line."""
        return self.line.partition(" ")[0]

    @property
    def fingerprint(self) -> str:
        """The "SHA256:..." fingerprint that clients display."""
        return parse_key(self.line)[1]


def after(
    keys: Sequence[HostKey],
    change: str,
    lines: Sequence[str],
    overlap_ms: int,
    now_ms: int,
) -> tuple[HostKey, ...]:
    """Returns the keys that result from a change. Raises Refuse if the change is not possible."""
    known = {key.line: key for key in keys}
    pending = [key.line for key in keys if key.state == NEXT]
    if change == ADD:
        if any(line in known and known[line].state == CURRENT for line in lines):
            raise Refuse(Code.EXISTS, "this host key is in use already")
        return _with_current(keys, lines, now_ms)
    if change == ROTATE:
        if pending:
            raise Refuse(
                Code.CONFLICT,
                "a rotation is under way: end it by raftmft hostkey rotate --now, or take its "
                "keys back by raftmft hostkey remove",
            )
        if overlap_ms == 0:
            return _with_current(keys, lines, now_ms)
        return *keys, *(HostKey(line, NEXT, now_ms, now_ms + overlap_ms) for line in lines)
    if change == LEAD:
        if not pending:
            raise Refuse(
                Code.NOT_FOUND,
                "no rotation of host keys is under way; raftmft hostkey rotate begins one, "
                "with --overlap 0s one without a transition",
            )
        return _with_current(keys, pending, now_ms)
    if change != REMOVE or len(lines) != 1 or lines[0] not in known:
        raise Refuse(Code.NOT_FOUND, "there is no such host key; see raftmft hostkey list")
    removed = known[lines[0]]
    rest = [key for key in keys if key is not removed]
    return _pruned([*rest, HostKey(removed.line, PREVIOUS, now_ms)] if removed.state == CURRENT else rest)


def _with_current(keys: Sequence[HostKey], lines: Sequence[str], now_ms: int) -> tuple[HostKey, ...]:
    """Returns the keys with `lines` as current ones, each replacing the current key of its type."""
    new = [HostKey(line, CURRENT, now_ms) for line in lines]
    kinds = {key.kind for key in new}
    return _pruned(
        [
            *(
                HostKey(key.line, PREVIOUS, now_ms) if key.state == CURRENT and key.kind in kinds else key
                for key in keys
                if key.line not in lines
            ),
            *new,
        ]
    )


def _pruned(keys: Sequence[HostKey]) -> tuple[HostKey, ...]:
    gone = sorted((key for key in keys if key.state == PREVIOUS), key=lambda key: (key.since_ms, key.line))
    return tuple(key for key in keys if key not in gone[:-MAX_PREVIOUS])


def check_algorithms(keys: Sequence[HostKey], algorithms: str) -> None:
    """Raises Refuse(CONFLICT) if no current host key has a type that `algorithms` allows."""
    if not any(key.state == CURRENT and key.kind in SERVED[algorithms] for key in keys):
        raise Refuse(
            Code.CONFLICT,
            f"with {ALGORITHMS_KEY} {algorithms} nobody could connect, since no host key of a "
            f"type that it allows would be in use ({', '.join(SERVED[algorithms])}): make one "
            "by raftmft hostkey add ecdsa, and give clients time to learn it",
        )


def allows_user_key(algorithms: str, line: str) -> bool:
    """Returns whether `algorithms` allows logins with the type of a normalized public key line."""
    return ED25519 in SERVED[algorithms] or not line.startswith((ED25519, f"sk-{ED25519}"))


def check_users(state: State, algorithms: str) -> None:
    """Raises Refuse(CONFLICT) if `algorithms` would lock out users who can log in only with Ed25519 keys."""
    if ED25519 in SERVED[algorithms]:
        return
    out = [
        name
        for (name,) in state.db.execute(
            "SELECT name FROM users WHERE enabled AND password_hash IS NULL AND EXISTS (SELECT 1 FROM user_keys AS k "
            "WHERE k.uid = users.uid) AND NOT EXISTS (SELECT 1 FROM user_keys AS k WHERE k.uid = users.uid AND "
            "k.line NOT LIKE 'ssh-ed25519 %' AND k.line NOT LIKE 'sk-ssh-ed25519%') ORDER BY name"
        )
    ]
    if out:
        more = f" and {len(out) - _NAMED_USERS} more" if len(out) > _NAMED_USERS else ""
        raise Refuse(
            Code.CONFLICT,
            f"{ALGORITHMS_KEY} {algorithms} would lock out who logs in by Ed25519 keys alone "
            f"({', '.join(clipped(name, 64) for name in out[:_NAMED_USERS])}{more}): give them "
            "an ECDSA or RSA key or a password first, or disable them",
        )


class HostKeys:
    """Lists the host keys and applies HostKeyChange. `algorithms` returns the current value of `ssh.algorithms`."""

    def __init__(
        self, state: State, settings: ClusterSettings, algorithms: Callable[[], str], audit: AuditWriter
    ) -> None:
        self._state = state
        self._settings = settings
        self._algorithms = algorithms
        self._audit = audit
        self.handlers: Handlers = {HostKeyChange: self.change}

    def list(self) -> tuple[HostKey, ...]:
        """Returns all host keys, oldest first."""
        return listed(self._state)

    def change(self, command: HostKeyChange) -> dict[str, Any]:
        """Validates a change, and stores the keys that `after` computes for it."""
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
        self._state.db.executemany(
            "INSERT INTO host_keys VALUES (?,?,?,?)", ((key.line, key.state, key.since_ms, key.due_ms) for key in keys)
        )
        settings.put("sealed_host_key", command.sealed_host_key)
        settings.host_keys_changed()
        changed = command.lines or [key.line for key in before if key.state == NEXT]
        self._audit.admin(
            f"hostkey {command.change} {' '.join(parse_key(line)[1] for line in changed)}", actor=command.actor
        )
        return {}


def listed(state: State) -> tuple[HostKey, ...]:
    """Returns all host keys in a state, oldest first."""
    return tuple(
        HostKey(*row)
        for row in state.db.execute("SELECT line, state, since_ms, due_ms FROM host_keys ORDER BY since_ms, line")
    )
