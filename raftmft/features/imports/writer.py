"""Stores the content of imported entries, and proposes their commands.

The content of a small file travels in its log entry, as for an inline upload. All entries of a request are proposed
without waiting for one another, so they share rounds of replication, journal syncs and transactions.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.fs.namespace import FILE
from raftmft.core.imports.commands import ImportEntry
from raftmft.core.imports.handlers import NEEDS_DIGEST
from raftmft.core.inspection.scope import Case
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code, Outcome
from raftmft.core.state import Refuse
from raftmft.errors import OutcomeUnknown, RaftmftError, first_exception
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.services.inspector import Inspector
from raftmft.text.wording import reworded

NEEDS_CONTENT = "needs_content"
LEFT_OUT = "left_out"
WOULD_DESTROY = "it has changed, and no retention policy keeps the old content; to replace that permanently, add --yes"
COMMAND_LIMIT_S = 30.0
"""Long enough for an import to outlast the election of a new leader."""
MAX_STORING = 16
"""How many files of one request go to the chunk store at a time."""

Result = dict[str, str]


class ImportWriter:
    """Imports the entries of requests."""

    def __init__(self, machine: Machine, epoch: Epoch, contents: ContentStore, inspector: Inspector) -> None:
        self._machine = machine
        self._epoch = epoch
        self._contents = contents
        self._inspector = inspector

    def foresee(self, entry: ImportEntry, *, is_dry: bool) -> Result | None:
        """Returns the result of an entry without content, or None if it has to be proposed."""
        try:
            plan = self._machine.imports.preview(entry)
        except Refuse as refusal:
            return _refused(refusal.rejection.code, refusal.rejection.text)
        if is_dry or plan.result == NEEDS_DIGEST:
            return self._machine.imports.describe(entry, plan)
        return {"result": NEEDS_CONTENT} if plan.is_written and entry.kind == FILE else None

    async def write(self, entries: Sequence[tuple[ImportEntry, bytes | None]], *, may_destroy: bool) -> list[Result]:
        """Imports entries, each with its content or None. A file with content must have its size and digest. Without
        `may_destroy`, a file is left out if the content that it replaces could not be restored.

        Raises RaftmftError if the cluster fails. After that, or a cancellation, any of them may have been imported.
        """
        ends: dict[int, Result | Outcome | RaftmftError] = {}
        inline = self._contents.inline_encoder()
        all_ended = trio.Event()
        storing = trio.CapacityLimiter(MAX_STORING)

        def ended(position: int, end: Result | Outcome | RaftmftError) -> None:
            ends[position] = end
            if len(ends) == len(entries):
                all_ended.set()

        async def store(position: int, entry: ImportEntry, content: bytes) -> None:
            async with storing:
                result = self.foresee(entry, is_dry=False)
                if result is None:
                    ended(position, await self._epoch.execute(entry, timeout_s=COMMAND_LIMIT_S))
                elif result["result"] == NEEDS_CONTENT:
                    ended(position, await self.store(entry, _once(content), may_destroy=may_destroy))
                else:
                    ended(position, result)

        try:
            async with trio.open_nursery() as nursery:
                async for position, (entry, content) in Walk().over(enumerate(entries), QUERY_COST // 4):
                    if not may_destroy and self._destroys(entry):
                        ended(position, _refused(Code.CONFLICT, WOULD_DESTROY))
                        continue
                    if content is None:
                        if (result := self.foresee(entry, is_dry=False)) is not None:
                            ended(position, result)
                            continue
                    elif not self._case_of(entry) and inline.admits(len(content)):
                        manifest, stored = inline.encode(content)
                        entry = replace(entry, has_content=True, manifest=manifest, stored=stored)
                    else:
                        nursery.start_soon(store, position, entry, content)
                        continue
                    self._epoch.submit(entry, partial(ended, position), timeout_s=COMMAND_LIMIT_S)
        except BaseExceptionGroup as group:
            raise first_exception(group) from None
        if entries:
            await all_ended.wait()
        return [_result(ends[position]) for position in range(len(entries))]

    async def store(self, entry: ImportEntry, content: AsyncIterator[bytes], *, may_destroy: bool) -> Result:
        """Imports a file through the chunk store, after its inspection. Raises like `write`."""

        async def commit(manifest: Manifest, digest: str, placement: int) -> Outcome:
            if manifest.size != entry.size:
                raise BadRequest(f"the content has {manifest.size} bytes instead of {entry.size}")
            command = replace(entry, digest=digest, has_content=True, manifest=manifest, placement=placement)
            if not may_destroy and self._destroys(command):
                raise Rejected(Code.CONFLICT, WOULD_DESTROY)
            if (case := self._case_of(command)) is not None:
                command = replace(command, verdict=await self._inspector.judge(case))
            if epoch != self._epoch.number:  # only that epoch has protected the chunks from the sweep
                raise Rejected(Code.STALE_EPOCH, "")
            outcome = await self._epoch.execute(command, timeout_s=COMMAND_LIMIT_S)
            if outcome.rejection is not None and outcome.rejection.code == Code.STALE_PLACEMENT:
                raise Rejected(outcome.rejection.code, outcome.rejection.text)
            return outcome

        epoch = self._epoch.number
        try:
            return _result(await self._contents.store(content, commit))
        except Rejected as refusal:
            return _refused(refusal.code, str(refusal))

    def _destroys(self, entry: ImportEntry) -> bool:
        imports = self._machine.imports
        policy = self._machine.namespace.gate.policies.get(entry.tree)
        # A default trash may give way at any time.
        is_kept = policy is not None and (policy.versions or policy.trash_s > 0)
        if is_kept or imports.records.get(entry.tree, entry.path) is None:
            return False
        try:
            return imports.preview(entry).replaced_bytes > 0
        except Refuse:  # the command is refused for the same reason
            return False

    def _case_of(self, entry: ImportEntry) -> Case | None:
        try:
            return self._machine.imports.case_of(entry)
        except Refuse:  # the command is refused for the same reason
            return None


async def _once(content: bytes) -> AsyncIterator[bytes]:
    yield content


def _result(end: Result | Outcome | RaftmftError) -> Result:
    if isinstance(end, RaftmftError):
        raise end
    if not isinstance(end, Outcome):
        return end
    if end.rejection is not None:
        return _refused(end.rejection.code, end.rejection.text)
    value: dict[str, Any] = end.value
    return {"result": LEFT_OUT, "reason": value["refused"]} if "refused" in value else value


def _refused(code: str, text: str) -> Result:
    """Returns the result of a refused entry, or raises if the refusal concerns the whole import."""
    if code == Code.STALE_EPOCH:
        raise OutcomeUnknown("this node was declared dead during the request; send it again")
    if code == Code.NO_USER:
        raise Rejected(code, text)
    return {"result": LEFT_OUT, "reason": reworded(text)}
