"""Tells a push process which files follow in its queue, so that it can work ahead (outbound/work_ahead.py).

Their events still run one at a time, and give the files their final names in order. An object in a bucket has no
temporary name, so only the look-up of its key is done ahead.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable
from contextlib import aclosing, suppress
from typing import Any

import trio

from raftmft.errors import RaftmftError
from raftmft.features.rules.actions import push_pool
from raftmft.features.rules.actions.base import ActionJob
from raftmft.features.rules.actions.push_pool import Pusher, QueuedFile
from raftmft.node.egress.errors import Failed
from raftmft.outbound.push_link import MAX_FILES_AHEAD, PushProgress, PushStage, progress_text
from raftmft.outbound.remote.endpoint import BUCKETS, FTPS

MAX_FILE_BYTES = 1 << 20
MAX_BYTES_AHEAD = 2 << 20
MIN_FILES_FOR_LOGIN = 4
MAX_PREPARATION_S = 2.0
"""The outcome of the delivered file is reported only after this work."""

Placement = dict[str, Any]
"""The fields of a Task (outbound/push_link.py)."""


def next_target(pusher: Pusher, target: str) -> str:
    """Returns the target to look up while `target` gets its file, or "". Both are in hex."""
    following = next((file.target for file in pusher.ahead.values()), "")
    is_same = bytes.fromhex(following).lower() == bytes.fromhex(target).lower()
    return "" if is_same else following


async def work_ahead(job: ActionJob, place: Callable[[ActionJob], Placement], kind: str, pusher: Pusher) -> None:
    """Adds further files once the process has used half of its own. Call this after it has delivered `job`.

    It raises no errors, because the files are delivered anyway, and their own attempts report what is wrong.
    """
    pool = push_pool.current()
    has_space = 2 * len(pusher.ahead) <= MAX_FILES_AHEAD
    needs_sessions = kind == FTPS
    is_in_the_way = needs_sessions and pool.running[pusher.account] > 1
    if has_space and pool.may_work_ahead(pusher.account) and not is_in_the_way:
        with trio.move_on_after(MAX_PREPARATION_S), suppress(Failed, RaftmftError, OSError):
            chosen = _choose(pusher, job, place, kind in BUCKETS)
            if kind in BUCKETS:
                for other, placement in chosen:
                    pusher.ahead[placement["scope"]] = QueuedFile(placement["target"], 0, other.save_progress)
            elif len(chosen) >= (MIN_FILES_FOR_LOGIN if needs_sessions and not pusher.ahead else 1):
                await _send(pusher, job, chosen)
    if needs_sessions:
        pool.note_extra_sessions(pusher.account, bool(pusher.ahead))


def _choose(
    pusher: Pusher, job: ActionJob, place: Callable[[ActionJob], Placement], is_bucket: bool
) -> list[tuple[ActionJob, Placement]]:
    """Stops at the first file that does not qualify, so that no later file takes its space on the server."""
    assert job.queue is not None
    chosen: list[tuple[ActionJob, Placement]] = []
    free_bytes = MAX_BYTES_AHEAD - pusher.bytes_ahead
    directory = _directory_of(place(job))
    for other in job.queue.jobs(job, MAX_FILES_AHEAD):
        placement = place(other)
        if other.progress or placement["scope"] in pusher.ahead:
            continue
        size = other.facts["size"]
        can_be_written = size <= min(MAX_FILE_BYTES, free_bytes) and _directory_of(placement) == directory
        if not (is_bucket or can_be_written) or len(pusher.ahead) + len(chosen) >= MAX_FILES_AHEAD:
            break
        chosen.append((other, placement))
        free_bytes -= size
    return chosen


async def _send(pusher: Pusher, job: ActionJob, chosen: list[tuple[ActionJob, Placement]]) -> None:
    """Commits the temporary names first, so that any member can remove those files."""
    assert job.queue is not None
    progress = {
        other.key: progress_text(placement["scope"], PushProgress(PushStage.AHEAD, _name_of(placement)))
        for other, placement in chosen
    }
    contents = [await _content_of(other) for other, _ in chosen]
    saved = await job.queue.save_progress(progress)
    files = []
    for (other, placement), content in zip(chosen, contents, strict=True):
        if other.key in saved:
            pusher.ahead[placement["scope"]] = QueuedFile(placement["target"], len(content), other.save_progress)
            files.append([_name_of(placement), content])
    with trio.CancelScope(shield=True):  # half a message would break the link
        await pusher.child.send("ahead", files)


async def _content_of(job: ActionJob) -> bytes:
    async with aclosing(job.content()) as pieces:
        return b"".join([piece async for piece in pieces])


def _name_of(placement: Placement) -> str:
    """It differs from every attempt's own temporary name, so a late write cannot damage that file."""
    return f".raftmft-{placement['scope']}.part"


def _directory_of(placement: Placement) -> bytes:
    return posixpath.dirname(bytes.fromhex(placement["target"]))
