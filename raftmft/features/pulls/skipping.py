"""Makes a job skip the files that are on the server now.

This happens at once and not in the job's first run, which would also skip the files that arrive until then.
"""

from __future__ import annotations

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pulls.commands import PullSkip
from raftmft.core.pulls.jobs import StoredPullJob
from raftmft.core.pulls.records import MAX_FILES
from raftmft.errors import RaftmftError
from raftmft.features.pulls.listing import PullListing, sliced
from raftmft.features.pulls.selection import PullSelection
from raftmft.node.runtime.epoch import Epoch


async def skip_listed(machine: Machine, epoch: Epoch, job: StoredPullJob, listing: PullListing, actor: str) -> int:
    """Skips the listed files that match the job, and returns their number. Raises RaftmftError."""
    if listing.is_cut or listing.unlisted:
        reason = "".join(f" ({path}: {reason})" for path, reason in listing.problems[:1])
        raise RaftmftError(f"no files were skipped, because the server's listing is incomplete{reason}")
    selection = PullSelection(job.settings, machine.namespace.fresh.names)
    files = [file.encode() async for file in sliced(listing.files.values()) if selection.selects(file.path)]
    count = 0
    for start in range(0, len(files), MAX_FILES):
        skipped = await epoch.value(PullSkip(job.name, job.version, tuple(files[start : start + MAX_FILES]), actor))
        count += skipped["files"]
    return count
