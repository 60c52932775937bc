"""Recreates a removed user or folder from a snapshot, in two operations. The caller restores the files between them.

`start` creates an empty tree that nobody can access. `finish` applies all settings as one plan. Limits and retention
therefore never refuse a file that the tree had, and nobody sees a partly restored tree. Both can be repeated, on any
node (core/identity/restored_trees.py).
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from raftmft.core.identity.access.fields import USER, Change
from raftmft.core.identity.commands import TreeRecreate, TreeRestored
from raftmft.core.identity.restored_trees import COMPLETE, CONFIGURED, EMPTY, Lineage, lineage_of, not_removed
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.core.outcome import Code
from raftmft.features.backup.sources.accounts import AccountPlan, plan_account
from raftmft.features.backup.sources.snapshot import SnapshotSelection
from raftmft.features.backup.sources.source import BackupSource, TreeSurvey, file_restore_command
from raftmft.features.backup.tasks.saved_account import SavedAccount, root_path
from raftmft.node.config.keyring import DryRunVault, Keyring
from raftmft.node.config.stored import StoredConfig
from raftmft.node.config.view import open_view
from raftmft.node.consequences.confirmation import Confirmation
from raftmft.node.consequences.gate import ChangeGate
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState

REMOVED = "removed"
EXISTS = "exists"
STATES = {EMPTY: "empty", CONFIGURED: "incomplete", COMPLETE: "restored"}
"""The state of an account that a restore has recreated."""
OpenSource = Callable[[str, str, SnapshotSelection], AbstractAsyncContextManager[BackupSource]]


class RecreationRequest(NamedTuple):
    """The user or folder to restore from the target `backup`. A user is enabled only with `enable`."""

    kind: str
    name: str
    backup: str
    selection: SnapshotSelection
    enable: bool
    confirmation: Confirmation

    @property
    def actor(self) -> str:
        """The caller's name for the audit log."""
        return self.confirmation.actor


@dataclass
class RecreationReport:
    """What an operation found and did. `state` is the account's state before it."""

    state: str
    snapshot: str = ""
    time_ms: int = 0
    survey: TreeSurvey = field(default_factory=TreeSurvey)
    restored: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    is_enabled: bool = False


class Recreation:
    """`open_source(target, path, selection)` opens the snapshot that contains a path. The methods raise Rejected,
    BadRequest or RaftmftError.
    """

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Vault, open_source: OpenSource) -> None:
        self._state = state
        self._epoch = epoch
        self._open_source = open_source
        self._keyring = Keyring(DryRunVault(vault))
        self._last: tuple[str, str, SavedAccount] | None = None
        """The target, snapshot and account of the last `start`, so that `finish` need not load the state again."""

    async def start(self, request: RecreationRequest, *, dry_run: bool) -> RecreationReport:
        """Selects the snapshot, rehearses the settings, and creates the empty tree unless it exists.

        Changes nothing, and does not open the target, if the account exists and has no unfinished restore.
        """
        kind = request.kind
        name = request.name
        selection = request.selection
        present = await self._lineage(request)
        # A folder that is in use again is completed like any other folder, by a restore of its files.
        if present is not None and present.stage >= (COMPLETE if kind == USER else CONFIGURED):
            return RecreationReport(
                STATES[present.stage] if present.snapshot else EXISTS,
                present.snapshot,
                is_enabled=self._is_enabled(request),
            )
        if present is not None:
            selection = selection._replace(preferred=present.snapshot)
        async with self._open_source(request.backup, root_path(kind, name), selection) as source:
            saved = await source.snapshot.account()
            _check_same(request, present, saved)
            if kind == USER and (current := self._state.machine.users.names.name_of(saved.origin)) not in (None, name):
                raise Rejected(Code.CONFLICT, not_removed(name, str(current)))
            if source.snapshot.last_with_files:  # Otherwise, the account has only settings.
                source.snapshot.report_emptiness(_command(request), selection)
            report = RecreationReport(
                REMOVED if present is None else STATES[present.stage],
                source.snapshot.id,
                source.time_ms,
                await source.survey(),
                warnings=list(source.notes),
            )
        self._last = request.backup, report.snapshot, saved
        plan = await self._plan(request, saved, present, report)
        creation = [Change("add", kind, name, {"enabled": False} if kind == USER else {})] if present is None else []
        gate = ChangeGate(self._state.machine, self._epoch, request.confirmation, plan.inherited)
        await gate.run_plan([*creation, *plan.steps], dry_run=True)
        if dry_run:
            report.warnings += [text.removesuffix(".") for text in gate.review.document()["consequences"]]
        else:
            request.confirmation.require(gate.review)
        if present is None and not dry_run:
            await self._epoch.value(
                TreeRecreate(kind, name, saved.origin, request.backup, report.snapshot, request.actor)
            )
        return report

    async def finish(self, request: RecreationRequest, *, is_complete: bool) -> RecreationReport:
        """Applies the settings unless an earlier attempt has, and records whether all files are back."""
        kind = request.kind
        name = request.name
        snapshot = request.selection.snapshot
        await self._lineage(request)
        saved = await self._saved(request)
        present = await self._lineage(request)
        if present is None or not present.snapshot:
            raise Rejected(
                Code.CONFLICT,
                f"the {kind} {name} is not being restored; it may have been removed "
                "meanwhile, so run the command again",
            )
        _check_same(request, present, saved)
        report = RecreationReport(STATES[present.stage], snapshot, is_enabled=self._is_enabled(request))
        if present.stage != COMPLETE:
            plan = await self._plan(request, saved, present, report)
            gate = ChangeGate(self._state.machine, self._epoch, request.confirmation, plan.inherited)
            await gate.run_plan(plan.steps)
            await self._epoch.value(
                TreeRestored(kind, name, present.tree, is_complete, request.backup, snapshot, request.actor)
            )
        return report

    async def _lineage(self, request: RecreationRequest) -> Lineage | None:
        if user_name_problem(request.name) is not None:
            raise BadRequest(f"a {request.kind} name has {NAME_RULE}")
        await self._epoch.barrier()
        return lineage_of(self._state.machine.catalog, request.kind, request.name)

    async def _saved(self, request: RecreationRequest) -> SavedAccount:
        if self._last is not None:
            backup, snapshot, saved = self._last
            self._last = None
            if (backup, snapshot, *saved[:2]) == (request.backup, request.selection.snapshot, *request[:2]):
                return saved
        async with self._open_source(request.backup, root_path(*request[:2]), request.selection) as source:
            return await source.snapshot.account()

    async def _plan(
        self, request: RecreationRequest, saved: SavedAccount, present: Lineage | None, report: RecreationReport
    ) -> AccountPlan:
        """Plans the settings, and describes them in `report`."""

        def plan_all() -> AccountPlan:
            with open_view(self._state.machine.path) as view:
                return plan_account(StoredConfig(view), saved, self._keyring.peek, request.actor, now_ms())

        await self._epoch.barrier()
        plan = await trio.to_thread.run_sync(plan_all)
        if present is not None and present.stage != EMPTY:  # administrators may have changed the settings since
            plan.steps = []
            plan.restored = []
            plan.warnings = [] if plan.may_enable else plan.warnings
        report.is_enabled = self._is_enabled(request)
        if request.kind == USER and request.enable and plan.may_enable and not report.is_enabled:
            plan.steps.append(Change("set", USER, request.name, {"enabled": True}))
            report.is_enabled = True
        report.restored = plan.restored
        report.warnings = report.warnings + plan.warnings
        return plan

    def _is_enabled(self, request: RecreationRequest) -> bool:
        user = self._state.machine.users.get(request.name) if request.kind == USER else None
        return user is not None and user.enabled


def _command(request: RecreationRequest) -> str:
    if request.kind != USER:
        return file_restore_command(root_path(request.kind, request.name), request.backup)
    return shlex.join(["raftmft", "user", "restore", request.name, "--from", request.backup])


def _check_same(request: RecreationRequest, present: Lineage | None, saved: SavedAccount) -> None:
    if present is not None and present.origin != saved.origin:
        raise Rejected(
            Code.CONFLICT,
            f"the {request.kind} {request.name} in this snapshot is not the one whose "
            "restore was started; choose another snapshot, or remove the unfinished one",
        )
