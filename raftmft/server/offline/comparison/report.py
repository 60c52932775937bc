"""Collects the differences between a restored state and the lost cluster, as far as the backup shows them.

Old states are compared after they have been raised (core/machine/old_state.py), as the restored cluster will be. An
upgrade between two snapshots is therefore no difference.
"""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from raftmft.core.commands import AdminDid, Command
from raftmft.core.machine.state_machine import open_reader
from raftmft.core.state import Refuse
from raftmft.core.web_accounts.password_tokens import INVITATION
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.config.impact import some_of
from raftmft.node.config.saved_state import ACTOR, Revocation, SavedState
from raftmft.node.host.settings import Settings
from raftmft.repository.excluded import newer_snapshots, newer_state
from raftmft.repository.history import continues, history_of
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import (
    Snapshot,
    matching_id,
    read_snapshot,
    snapshot_ids,
)
from raftmft.server.offline.comparison import authorities, erased_files, lost_secrets, reach
from raftmft.server.offline.comparison.accounts import AccountComparison
from raftmft.server.offline.comparison.erased_files import ErasedFiles
from raftmft.text.display import clipped, counted

MAX_TRIED_STATES = 20
MAX_REMEMBERED = 20
"""The number of revocations that the preview of `raftmft resume` lists."""
_UNUSABLE = (RaftmftError, OSError, Refuse, sqlite3.DatabaseError, ValueError, LookupError, TypeError, AttributeError)
"""A newer state is not verified, and may contain anything. A lack of space for it must not stop a restore."""


@dataclass(slots=True)
class Differences:
    """How a restored cluster differs from the lost one. `clients`, `logins` and `secrets` are sentences.

    `newer` counts the snapshots after the restored one. `compared` is the one that `revocations` come from, or "".
    """

    clients: list[str] = field(default_factory=list)
    logins: list[str] = field(default_factory=list)
    newer: int = 0
    compared: str = ""
    revocations: list[Revocation] = field(default_factory=list)
    secrets: list[str] = field(default_factory=list)
    files: ErasedFiles = field(default_factory=ErasedFiles)

    @property
    def applicable(self) -> int:
        """The number of revocations that need no manual step."""
        return sum(bool(revocation.commands) for revocation in self.revocations)

    def commands(self, apply: bool) -> list[Command]:
        """Returns the commands that audit the administrator's decision, and carry it out. `files` always apply."""
        if not self.revocations:
            return self.files.commands
        share = f"{self.applicable * apply} of {counted(len(self.revocations), 'revocation')}"
        record = AdminDid(f"restore applies {share} from snapshot {self.compared}", ACTOR)
        revoking = [command for revocation in self.revocations if apply for command in revocation.commands]
        return [record, *revoking, *self.files.commands]

    def remembered(self, apply: bool) -> tuple[str, ...]:
        """Returns the sentences for the preview of `raftmft resume`."""
        left = [f"Not revoked: {one}." for one in self.revocations if not (apply and one.commands)]
        if len(left) > MAX_REMEMBERED:
            left[MAX_REMEMBERED:] = [f"Not revoked: {len(left) - MAX_REMEMBERED} more."]
        return (*self.secrets, *self.clients, *self.logins, *self.files.left, *left)


def of_file(state: Path, settings: Settings, *, has_new_host_key: bool) -> Differences:
    """Describes the restore of a backup file whose raised state is at `state`."""
    with _opened(state) as restored:
        clients = reach.differences(restored, restored, {}, settings, has_new_host_key=has_new_host_key)
        return Differences(
            list(clients),
            [*_ended_invitations(restored), _unknown_changes("this backup")],
            secrets=list(lost_secrets.describe(restored)) if has_new_host_key else [],
        )


def of_snapshot(
    repository: Repository,
    snapshot: Snapshot,
    state: Path,
    settings: Settings,
    progress: Callable[[str], None],
    compare_with: str | None = None,
) -> Differences:
    """Describes the restore of a snapshot whose raised state is at `state`.

    It is compared with the snapshot `compare_with`, or else with the newest readable one that continues it. Raises
    RaftmftError or OSError.
    """
    found = newer_snapshots(repository, snapshot)
    if compare_with is not None:
        named = read_snapshot(repository, matching_id(repository, snapshot_ids(repository), compare_with))
        candidates: list[tuple[str, Snapshot | RaftmftError]] = [(named.id, named)]
    else:
        candidates = [(name, one) for name, one in found if not isinstance(one, Snapshot) or continues(one, snapshot)]
    result = None
    history = history_of(snapshot)
    unreadable = []
    with _opened(state) as restored:
        for name, newer in candidates[:MAX_TRIED_STATES]:
            progress(f"comparing with snapshot {name}")
            try:
                if not isinstance(newer, Snapshot):
                    raise newer
                result, history = _compared(repository, newer, restored, state, settings), history_of(newer)
                break
            except _UNUSABLE as error:
                repository.check_identity()
                unreadable.append(f"{name} ({clipped(str(error).partition(';')[0])})")
        if result is None and compare_with is not None:
            raise ConfigError(f"snapshot {unreadable[0]} cannot be read; give --revocations-from another one")
        if result is None:
            result = Differences(list(reach.differences(restored, restored, snapshot.host, settings)))
        result.logins += _ended_invitations(restored)
    result.newer = len(found)
    if unreadable:
        others = f" and {counted(len(unreadable) - 1, 'other')}" * (len(unreadable) > 1)
        instead = f"{result.compared} was compared instead" if result.compared else "no revocations are known"
        result.logins.append(f"The newer snapshot {unreadable[0]}{others} cannot be read, so {instead}.")
    unrelated = [name for name, one in found if isinstance(one, Snapshot) and history.divergence(one)]
    if unrelated and compare_with is None:
        result.logins.append(
            f"{counted(len(unrelated), 'newer snapshot')} of another history may show further "
            f"revocations. To compare the newest, restore with --revocations-from {unrelated[0]}."
        )
    result.logins.append(_unknown_changes(f"snapshot {result.compared or snapshot.id}"))
    return result


def _compared(
    repository: Repository, newer: Snapshot, restored: SavedState, state: Path, settings: Settings
) -> Differences:
    now_ms = max(time.time_ns() // 1_000_000, restored.state.now_ms)
    with newer_state(repository, newer, state) as copy, _opened(copy) as lost:
        accounts = AccountComparison(restored, lost, now_ms)
        revocations = [*accounts.revocations(), *authorities.revocations(restored, lost, now_ms)]
        return Differences(
            list(reach.differences(restored, lost, newer.host, settings)),
            list(_locked_out(restored, lost, accounts)),
            0,
            newer.id,
            revocations,
            files=erased_files.compare(state, copy),
        )


def _locked_out(restored: SavedState, lost: SavedState, accounts: AccountComparison) -> Iterator[str]:
    def admins(state: SavedState) -> set[str]:
        return {
            *state.by_key("SELECT name, 1 FROM admins"),
            *state.by_key("SELECT 'token:' || name, 1 FROM admin_tokens"),
        }

    def users(state: SavedState) -> set[str]:
        return {name for name, fields in state.users.items() if fields["enabled"]}

    if names := users(lost) - users(restored):
        yield f"Users who were added or enabled after this snapshot cannot log in: {some_of(names)}."
    if names := admins(lost) - admins(restored):
        yield f"Administrators and tokens that were added after this snapshot do not exist: {some_of(names)}."
    if names := set(accounts.newer_credentials()):
        yield f"The newer passwords, keys or second factors of these users do not work: {some_of(names)}."


def _ended_invitations(restored: SavedState) -> Iterator[str]:
    rows = restored.rows(
        "SELECT name FROM password_tokens CROSS JOIN users USING (uid) WHERE kind = ? AND expires_ms > ?",
        INVITATION,
        restored.state.now_ms,
    )
    if rows:
        yield (
            f"The invitations of these users no longer work: {some_of({name for (name,) in rows})}. Repeat them with "
            "raftmft user invite once the cluster is resumed."
        )


def _unknown_changes(what: str) -> str:
    return (
        f"Changes after {what} are not known. Users who were removed or disabled since then can log in again, and "
        "old passwords and revoked keys, tokens and links work again. Repeat those revocations before clients can "
        "connect, and also each raftmft file erase, remove and move."
    )


@contextmanager
def _opened(path: Path) -> Iterator[SavedState]:
    with closing(open_reader(str(path))) as reader:
        yield SavedState(reader)
