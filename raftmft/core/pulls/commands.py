"""Commands for pull jobs, their runs and their files.

A command with `run` and `attempt` is rejected unless that attempt is the current one.
"""

from __future__ import annotations

from raftmft.core.command import PULL_JOBS, RELEASE_0_4, RELEASE_0_5, Command, Frees, InPlan, command
from raftmft.core.manifest import Manifest


@command(360, PULL_JOBS, in_plan=InPlan.BATCHED)
class PullJobSet(Command):
    """Adds a job if `base` is 0, and otherwise replaces the settings of the job whose version is `base`.

    `settings` is the JSON form of JobSettings. A job whose user was removed passes to a new user of the same name only
    with `binds_user`. `location` confirms where the target leads. Without it, the job keeps its location, or gets the
    current one if the target is new. A run in progress starts again with the new settings. Value: {}.
    """

    name: str
    base: int
    settings: str
    binds_user: bool = False
    actor: str = ""
    location: str = ""


@command(361, PULL_JOBS, in_plan=InPlan.ALONE)
class PullJobRemove(Command):
    """Removes a job with its runs, its records and its partial uploads. Value: {}."""

    name: str
    actor: str = ""


@command(362, PULL_JOBS, Frees.RARELY)
class PullBegin(Command):
    """Starts a run on `member`, unless the job has one. Value: {"run": its id}.

    The leader gives the time at which the run became due, and a job starts only one run for that time. With a `due_ms`
    of 0, an administrator has requested the run, which is also possible while the job is disabled.
    """

    job: str
    member: str
    due_ms: int = 0
    actor: str = ""


@command(363, PULL_JOBS, Frees.RARELY)
class PullAssign(Command):
    """Ends an attempt whose member is gone or draining, and begins the next one on `member`. Value: {}."""

    run: int
    attempt: int
    member: str


@command(364, PULL_JOBS, Frees.RARELY)
class PullEnd(Command):
    """Ends a run, which has failed if there is an `error`. Value: {}.

    `report` is the JSON form of PullRunReport. With `wants_retry`, the job runs again before its next scheduled time.
    """

    run: int
    attempt: int
    error: str = ""
    report: str = "{}"
    wants_retry: bool = False


@command(365, PULL_JOBS)
class PullCancel(Command):
    """Cancels the job's run. Value: {"run": its id, or 0 if there was none}."""

    job: str
    actor: str = ""


@command(366, PULL_JOBS)
class PullForget(Command):
    """Deletes the job's records of a remote path, so that the file is fetched again.

    `path` is as in the records. A record whose file is lost or awaits inspection is kept.
    Value: {"files": their number}.
    """

    job: str
    path: bytes
    actor: str = ""


@command(367, PULL_JOBS, Frees.RARELY)
class PullLogin(Command):
    """Begins the session in which an attempt stores its files, and ends its previous one. `address` is the server's.

    Value: {"session", "uid"}.
    """

    run: int
    attempt: int
    address: str


@command(368, PULL_JOBS, Frees.RARELY)
class PullNote(Command):
    """Records why a file was not taken or, if `state` is TAKEN, why it is still on the server. Value: {}.

    `file` is the JSON form of RemoteFile. The pause before the next try grows up to `max_pause_ms`. A note never
    changes whether a file counts as stored.
    """

    run: int
    attempt: int
    file: str
    state: str
    detail: str
    max_pause_ms: int = 0


@command(369, PULL_JOBS, Frees.RARELY)
class PullMark(Command):
    """Records the same fact, a Mark (files.py), about the files or markers that have these keys. Value: {}."""

    run: int
    attempt: int
    mark: str
    keys: tuple[bytes, ...]


@command(370, RELEASE_0_4)
class PullRewind(Command):
    """Follows a clock that was set back: the job's schedule continues from `due_ms` at the latest, and its other times
    are limited to the entry's timestamp. Value: {}.
    """

    job: str
    due_ms: int


@command(371, RELEASE_0_4, Frees.RARELY)
class PullObserve(Command):
    """Records that the job wants these files, with the `state` WAITING or READY, so that none can vanish unnoticed.

    `files` are in the JSON form of RemoteFile. Each replaces a waiting version at its path. Value: {}.
    """

    run: int
    attempt: int
    state: str
    files: tuple[str, ...]


@command(372, RELEASE_0_4, Frees.RARELY)
class PullLose(Command):
    """Records that the files with these keys have left the server without having been stored. Value: {}."""

    run: int
    attempt: int
    keys: tuple[bytes, ...]
    detail: str


@command(373, RELEASE_0_4, Frees.RARELY)
class PullRecognize(Command):
    """Moves each record in `keys` to the corresponding one of `files`, which is the same file. Value: {}."""

    run: int
    attempt: int
    keys: tuple[bytes, ...]
    files: tuple[str, ...]


@command(374, RELEASE_0_4)
class PullAcknowledge(Command):
    """Acknowledges lost files whose records have a number up to `through`: those at `path`, or with b"" any.

    Value: {"files": their number, "more": whether the command must be repeated for the rest}.
    """

    job: str
    path: bytes
    through: int
    actor: str = ""


@command(376, RELEASE_0_4)
class PullSkip(Command):
    """Records that the job is not to take these files, which were listed with the settings of `version`.

    Files that it has stored or refused keep their records. Value: {"files": the number of the others}.
    """

    job: str
    version: int
    files: tuple[str, ...]
    actor: str = ""


@command(377, RELEASE_0_5, Frees.RARELY)
class PullMarkShared(Command):
    """Records that the run has removed files which the job with the id `job` has taken under these keys. Value: {}."""

    run: int
    attempt: int
    job: int
    keys: tuple[bytes, ...]


@command(690, RELEASE_0_5)
class PullRescue(Command):
    """Keeps the content of a file that was read, and then refused for this `reason` (rescued.py). Value: {}."""

    run: int
    attempt: int
    file: str
    content: Manifest
    digest: str
    placement: int
    reason: str
