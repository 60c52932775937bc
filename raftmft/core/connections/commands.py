"""Commands for connections to partners' servers."""

from __future__ import annotations

from raftmft.core.command import PULL_JOBS, RELEASE_0_4, Command, Frees, InPlan, command


@command(350, PULL_JOBS, in_plan=InPlan.ALONE)
class ConnectionSet(Command):
    """Sets a connection to `spec`, which is JSON without secrets, or removes it if `spec` is "". `sealed` has its
    secrets. `version` must be its current version, or 0 for a new one. Value: {}.
    """

    name: str
    spec: str
    sealed: bytes = b""
    version: int = 0
    actor: str = ""


@command(351, PULL_JOBS)
class ConnectionUsed(Command):
    """Reports the latest use of a connection by `purpose`, such as "test" or "rule orders". `error` is "" if it
    succeeded. Nothing happens unless the connection still has this `version`. Value: {}.
    """

    name: str
    version: int
    purpose: str
    member: str
    error: str = ""


@command(625, RELEASE_0_4, Frees.RARELY)
class PushHandOver(Command):
    """Makes `heir` the owner of an event that waits in this `turn` on `member`, which cannot perform its action.
    This is not an attempt, and the turn continues. Value: {}.
    """

    event: int
    turn: int
    member: str
    heir: str
