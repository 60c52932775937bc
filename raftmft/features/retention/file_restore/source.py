"""The interface of a source of wanted entries: a tree's own history, or a snapshot in a backup."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from raftmft.core.command import Path
from raftmft.core.retention.restore.entries import RestoreRequest, Wanted


class Supply(NamedTuple):
    """The placement epoch in which new copies were acknowledged, and the reason for each file that is not supplied.

    If `boot_epoch` is set, the content is protected from the sweep only while this member is in that epoch.
    """

    placement: int
    failed: Mapping[Path, str]
    boot_epoch: int | None = None


class FileRestoreSource(Protocol):
    """The tree as it was at `time_ms`. `name` is for the output and the audit log, and `notes` are for the operator.

    A method that raises RaftmftError stops the restore.
    """

    name: str
    time_ms: int
    notes: Sequence[str]

    async def next_page(self) -> Sequence[Wanted]:
        """Returns the next entries, at most 1000 and in any order. An empty page is the last."""

    async def missing(self, files: Sequence[Wanted]) -> Mapping[Path, str]:
        """Returns the reason for each file whose content cannot be supplied. Changes nothing."""

    def supplied(self, files: Sequence[Wanted]) -> AbstractAsyncContextManager[Supply]:
        """Brings the files' content into the cluster, and protects it from the sweep until the block ends."""


OpenSource = Callable[[RestoreRequest], AbstractAsyncContextManager[FileRestoreSource]]
"""Opens a source for the whole of one restore."""
