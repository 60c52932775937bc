"""Proposes the commands for the steps of a restore."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import RestorePut
from raftmft.core.retention.restore.entries import Wanted
from raftmft.core.retention.restore.plan import REPAIR, Places, RestoreStep
from raftmft.errors import RaftmftError
from raftmft.features.retention.file_restore.source import FileRestoreSource, Supply
from raftmft.features.retention.file_restore.support import for_each
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.services.inspector import Inspector

# What a source supplies at a time. A larger file is a batch of its own.
MAX_BATCH_FILES = 256
MAX_BATCH_BYTES = 64 << 20

MAX_ATTEMPTS = 3
"""How often a step is tried if the members or the inspection rules change while it is prepared."""
COMMAND_LIMIT_S = 30.0
"""Long enough for a restore to outlast the election of a new leader."""

Work = tuple[RestoreStep, Wanted | None]


def batches(page: Sequence[Work]) -> Iterator[list[Work]]:
    """Splits steps into batches, and keeps their order."""
    batch: list[Work] = []
    size = 0
    for work in page:
        more = work[0].size if work[0].needs_content else 0
        if batch and (len(batch) == MAX_BATCH_FILES or size + more > MAX_BATCH_BYTES):
            yield batch
            batch = []
            size = 0
        batch.append(work)
        size += more
    if batch:
        yield batch


class Executor:
    """Carries out the steps of one plan."""

    def __init__(
        self, machine: Machine, epoch: Epoch, inspection: Inspector, source: FileRestoreSource, places: Places
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._inspection = inspection
        self._source = source
        self._places = places

    async def run(self, batch: Sequence[Work], ended: list[RestoreStep]) -> None:
        """Carries out steps of one phase, and appends each to `ended` when it is done or has a problem.

        Raises RaftmftError if the cluster or the source fails. After that, or a cancellation, a step that is not in
        `ended` may still have been applied.
        """
        for _ in range(MAX_ATTEMPTS):
            if not (batch := await self._attempt(batch, ended)):
                return
        raise RaftmftError("the cluster's members keep changing")

    async def _attempt(self, batch: Sequence[Work], ended: list[RestoreStep]) -> list[Work]:
        """Returns the steps whose content must be supplied again, because an epoch has changed."""
        stale: list[Work] = []

        async def carry_out(work: Work) -> None:
            if (problem := await self._step(*work, supply)) is None:
                stale.append(work)
            else:
                ended.append(work[0]._replace(problem=problem, is_done=not problem))

        if files := [wanted for step, wanted in batch if wanted is not None and step.needs_content]:
            async with self._source.supplied(files) as supply:
                await for_each(batch, carry_out)
        else:
            supply = Supply(0, {})
            await for_each(batch, carry_out)
        return stale

    async def _step(self, step: RestoreStep, wanted: Wanted | None, supply: Supply) -> str | None:
        """Returns "" if the step is done, the problem if it has failed, and None if the supply is stale."""
        if step.needs_content and step.path in supply.failed:
            return supply.failed[step.path]
        if step.action == REPAIR:
            return ""
        command = self._places.command(step, wanted, supply.placement)
        for _ in range(MAX_ATTEMPTS):
            if supply.boot_epoch not in (None, self._epoch.number):
                return None
            outcome = await self._epoch.execute(command, timeout_s=COMMAND_LIMIT_S)
            if (rejection := outcome.rejection) is None:
                return str(outcome.value.get("refused", ""))
            if rejection.code != Code.UNINSPECTED or not isinstance(command, RestorePut):
                break
            if (case := self._machine.file_restore.screening.case_of(command)) is not None:
                command = replace(command, verdict=await self._inspection.judge(case))
        assert rejection is not None
        return None if rejection.code == Code.STALE_PLACEMENT else rejection.text
