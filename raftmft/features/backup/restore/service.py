"""Follows the members' progress in copying content from a backup, reports it, and ends the restore.

Every member asks all the others, so each can report the progress and none has to be the leader. The restore ends once
the storing members have their shares under the current placement. It does not wait for members that are dead or have a
full disk, as long as each chunk has a write quorum without them. Those get their copies from the repairer.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.coordination.survival import write_quorum
from raftmft.core.commands import RestoreEnd
from raftmft.core.restore.source import COPYING, Restore
from raftmft.errors import RaftmftError
from raftmft.features.backup.restore.copier import MAX_NAMED, Copier, CopyProgress
from raftmft.features.backup.restore.source import BackupSource
from raftmft.node.chunks.space import GrowthRate
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.asking import contained
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.text.amounts import size_text
from raftmft.text.display import clipped, counted

log = logging.getLogger(__name__)

OPERATION = "restore.share"
ASK_EVERY_S = 1.0
ASK_LIMIT_S = 2.0
MAX_EXAMPLES = 5
"""The number of files with missing content that the audit record names."""
MAX_ERROR_CHARS = 600
RESTORE = {
    "source": str,
    "snapshot": str,
    "percent": int,
    "bytes": int,
    "copied_bytes": int,
    "seconds": (int, None),
    "error": str,
    "on_demand": bool,
    "text": str,
    "members": [{"name": str, "percent": (int, None), "error": str}],
}
LAST_RESTORE = {"source": str, "snapshot": str, "outcome": str, "missing_chunks": int}
"""The shapes of the values in `RestoreService.describe`."""


class RestoreService:
    """Watches the restore. `run` must be running.

    `has_space` returns whether a member accepts content, and `files_of` describes the references to chunks.
    """

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        epoch: Epoch,
        links: PeerLinks,
        view: ClusterView,
        source: BackupSource,
        copier: Copier,
        has_space: Callable[[str], bool],
        files_of: Callable[[list[bytes]], Awaitable[dict[bytes, str]]],
    ) -> None:
        self._me = me
        self._state = state
        self._epoch = epoch
        self._links = links
        self._view = view
        self._source = source
        self._copier = copier
        self._has_space = has_space
        self._files_of = files_of
        self._others: dict[str, CopyProgress] = {}
        self._rate = GrowthRate()
        self._bytes_per_s = 0.0
        links.handle(OPERATION, contained(self._answer))

    async def run(self) -> None:
        """Collects the progress and ends each restore, until cancelled."""
        while True:
            await self._source.wait_until_active()
            done = self._copier.next_done
            await self._ask_all()
            self._bytes_per_s = self._rate.per_s(trio.current_time(), self._copied_bytes())
            try:
                await self._end_if_done()
            except RaftmftError as error:
                note_error(error)
                log.info("the restore of content cannot be ended yet: %s", error)
            note_run()
            with trio.move_on_after(ASK_EVERY_S):
                await done.wait()

    def describe(self) -> dict[str, Any]:
        """Returns the keys `restore` and `last_restore` of the status document."""
        latest = self._state.machine.restore.latest()
        if latest is None or latest.state != COPYING:
            return {
                "restore": None,
                "last_restore": latest
                and {
                    "source": latest.location,
                    "snapshot": latest.snapshot,
                    "outcome": latest.state,
                    "missing_chunks": latest.missing,
                },
            }
        names = {member.id: member.name for member in self._view.members()}
        shares = self._shares()
        members = sorted(
            (
                {
                    "name": names[member],
                    "percent": share and _percent(share, latest),
                    "error": share.error if share else "it does not answer",
                }
                for member, share in shares.items()
            ),
            key=lambda member: str(member["name"]),
        )
        copied_bytes = min(self._copied_bytes(), latest.total_bytes)
        percent = min(99, 100 * copied_bytes // max(1, latest.total_bytes))
        error = next((f"{member['name']}: {member['error']}" for member in members if member["error"]), "")
        seconds = round((latest.total_bytes - copied_bytes) / self._bytes_per_s) if self._bytes_per_s > 0 else None
        text = f"restoring content from {latest.location}: {percent} % of {size_text(latest.total_bytes)} copied"
        if self._source.is_deferred:
            text = f"content is read from {latest.location} on demand, and will be copied after raftmft resume"
        return {
            "last_restore": None,
            "restore": {
                "source": latest.location,
                "snapshot": latest.snapshot,
                "percent": percent,
                "bytes": latest.total_bytes,
                "copied_bytes": copied_bytes,
                "seconds": seconds,
                "error": error,
                "members": members,
                "on_demand": self._source.is_deferred,
                "text": f"{text}, waiting for {error}" if error else text,
            },
        }

    def _shares(self) -> dict[str, CopyProgress | None]:
        """Returns the share of each storing member, or None if it did not answer."""
        known = {**self._others, self._me: self._own_share()}
        return {member.id: known.get(member.id) for member in self._view.storing()}

    def _own_share(self) -> CopyProgress:
        share = self._copier.share
        error = self._source.read_error if self._source.is_deferred else share.error
        return replace(share, error=clipped(error, MAX_ERROR_CHARS))

    def _copied_bytes(self) -> int:
        """Returns the average progress of the members that answer."""
        copied = [share.copied_bytes for share in self._shares().values() if share is not None]
        return sum(copied) // max(1, len(copied))

    async def _ask_all(self) -> None:
        others: dict[str, CopyProgress] = {}

        async def ask(member: str) -> None:
            with suppress(RaftmftError):
                if share := _share_in(await self._links.request(member, OPERATION, timeout_s=ASK_LIMIT_S)):
                    others[member] = share

        async with trio.open_nursery() as nursery:
            for member in self._view.storing():
                if member.id != self._me:
                    nursery.start_soon(ask, member.id)
        self._others = others

    async def _answer(self, _: str, __: dict[str, Any]) -> dict[str, Any]:
        return asdict(self._own_share())

    async def _end_if_done(self) -> None:
        placement, storing, replicas = self._view.placed()
        shares = self._shares()
        dead = self._view.dead()
        done = {
            member: share
            for member, share in shares.items()
            if share is not None and share.is_done and share.placement == placement
        }
        pending = [member.id for member in storing if member.id not in done]
        unable = [member for member in pending if member in dead or not self._has_space(member)]
        if not self._source.is_active or not may_end(replicas, len(pending), len(unable)):
            return
        ids = list(dict.fromkeys(chunk_id for share in done.values() for chunk_id in share.missing_ids))
        missing = max([len(ids), *(share.missing for share in done.values())])
        examples = await self._examples(ids[:MAX_EXAMPLES])
        if not (await self._epoch.execute(RestoreEnd(placement, missing, examples))).ok:
            return  # another member has ended it, or the members have changed
        if missing:
            log.error(
                "the restore is incomplete: the backup could not supply %s; see raftmft file list --damaged",
                counted(missing, "chunk"),
            )
        else:
            log.info("the restore of content is complete")

    async def _examples(self, ids: Collection[bytes]) -> str:
        return ", ".join(sorted(set((await self._files_of(list(ids))).values()))) if ids else ""


def may_end(replicas: int, pending: int, unable: int) -> bool:
    """Returns whether the restore may end although `pending` members lack their shares, of which `unable` are dead or
    have a full disk.
    """
    return pending == unable <= replicas - write_quorum(replicas)


def _percent(share: CopyProgress, restore: Restore) -> int:
    return 100 if share.is_done else min(99, 100 * share.copied_bytes // max(1, restore.total_bytes))


def _share_in(answer: Any) -> CopyProgress | None:
    """Returns the share in a member's answer, or None if that is malformed."""
    usual = asdict(CopyProgress())
    if not isinstance(answer, dict) or any(type(answer.get(name)) is not type(value) for name, value in usual.items()):
        return None
    share = CopyProgress(**{name: answer[name] for name in usual})
    if len(share.missing_ids) > MAX_NAMED or not all(isinstance(chunk_id, bytes) for chunk_id in share.missing_ids):
        return None
    return replace(share, error=clipped(share.error, MAX_ERROR_CHARS))
