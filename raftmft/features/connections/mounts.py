"""Decides whether this member may use a mounted directory now. The node itself never touches the path.

Each use first asks for the state of its root, which one child process finds out for all (outbound/remote/mount.py).
While a root is known to hang, or a killed process is still waiting for it, uses fail at once. A hung mount therefore
holds the slots of jobs and rules only until it is noticed, and gets no further processes that could not be killed.
"""

from __future__ import annotations

import math
from dataclasses import asdict, dataclass, field, replace
from pathlib import PurePosixPath

import trio

from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import FILE_NAME, Settings
from raftmft.node.runtime import children
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.text.display import clipped

ANSWER_LIMIT_S = 10.0
MAX_CHECK_S = 25.0
"""The process reports a hung mount by itself. This limit also covers its start."""
VALID_S = 2.0
"""How long the result of a check is used."""
HUNG_VALID_S = 30.0
"""How long the result of a check that hung is used."""
_CHECKER = "raftmft.outbound.remote.mount"


@dataclass(slots=True)
class _State:
    error: str = ""
    is_hung: bool = False
    is_read_only: bool = False
    checked_s: float = -math.inf
    checking: trio.Lock = field(default_factory=trio.Lock)


_STATES = trio.lowlevel.RunVar[dict[str, _State] | None]("states of mounts", None)


def root_of(directory: str, settings: Settings) -> str:
    """Returns the innermost of this host's roots that contains a directory, or ""."""
    return max(
        (root for root in settings.directories if PurePosixPath(directory).is_relative_to(root)), key=len, default=""
    )


async def mounted(endpoint: Endpoint, settings: Settings, *, is_test: bool = False, writes: bool = False) -> Endpoint:
    """Returns the endpoint with its root. Raises Failed unless that is allowed, mounted and answers.

    A test does not rely on the result of an earlier check. With `writes`, the root must not be read-only.
    """
    if not (root := root_of(endpoint.directory, settings)):
        raise Failed(
            f"{settings.name} does not allow {clipped(endpoint.directory)}; add the mount point to "
            f"directories in its {FILE_NAME}, and restart it"
        )
    endpoint = replace(endpoint, root=root)
    if error := await _error_of(endpoint, is_test, writes):
        raise Failed(f"on {settings.name}, {error}")
    return endpoint


def impatient(endpoint: Endpoint) -> Endpoint:
    """Returns the endpoint with the time limit of checks and tests."""
    return replace(endpoint, stall_limit_s=min(endpoint.stall_limit_s, ANSWER_LIMIT_S))


async def _error_of(endpoint: Endpoint, is_test: bool, writes: bool) -> str:
    if (states := _STATES.get()) is None:
        _STATES.set(states := {})
    state = states.setdefault(endpoint.root, _State())
    began_s = trio.current_time()
    if state.is_hung and state.checking.locked():
        return state.error
    async with state.checking:
        if children.is_stuck_on(endpoint.root):
            state.checked_s = -math.inf
            return (
                f"{endpoint.root} hangs, and a process that waits for it cannot be killed; restore the file "
                "server, or unmount it with umount -f"
            )
        if state.checked_s < began_s - (0 if is_test else HUNG_VALID_S if state.is_hung else VALID_S):
            state.error, state.is_hung, state.is_read_only = await _check(endpoint)
            state.checked_s = trio.current_time()
        if writes and state.is_read_only:
            return (
                f"{endpoint.root} is read-only; check the mount's options, and ReadWritePaths= of the systemd service"
            )
        return state.error


async def _check(endpoint: Endpoint) -> tuple[str, bool, bool]:
    with trio.move_on_after(MAX_CHECK_S):
        try:
            async with await children.fork("mount", _CHECKER, mount=endpoint.root) as child:
                error, is_hung, is_read_only = await child.ask(asdict(impatient(endpoint)))
            return error, is_hung, is_read_only
        except children.ChildFailed as failure:
            return str(failure), False, False
    return f"{endpoint.root} was not checked within {MAX_CHECK_S:g} s; check the mount and the host's load", True, False
