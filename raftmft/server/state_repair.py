"""Replaces the state of a member that differs from a majority's (node/members/divergence.py), by an automatic rejoin.

The checkpoint may be wrong too, and so may everything that was derived from the state, such as the reference counts and
the marks of repair. A rejoin (offline/rejoin.py) replaces all of that, and keeps the chunks.

1. All components stop. The node records the *incident* in `diverged.json`, and restarts its process.
2. A start that finds an incident of the current member moves the state to `diverged/`, and rejoins.

The incident names the member, so it applies after any crash, and no longer once the host has a new identity.
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, astuple
from pathlib import Path

import trio

from raftmft.cluster.certificates import write_file
from raftmft.errors import PromisesLost, RaftmftError, first_exception
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.api.outages import REPLACED_STATE, Outage
from raftmft.node.host import jsonfile
from raftmft.node.host.clock import now_ms
from raftmft.node.host.datadir import DataDir
from raftmft.node.members.divergence import Diverged
from raftmft.server.components import Components

log = logging.getLogger(__name__)

KIND = "divergence"
FORMAT = 1
MAX_REPAIRS = 3
"""A further incident within PERIOD_MS is not repaired."""
PERIOD_MS = 86_400_000
"""The period in which repairs are counted. `status` reports a repair for the same period."""


@immutable
class Incident:
    """The state of `member` differed from a majority's, as `what` describes."""

    cluster_id: str
    member: str
    time_ms: int
    what: str


@contextmanager
def restarting_if_diverged(node: Components) -> Iterator[None]:
    """Records the incident if the running node raises Diverged, and requests a restart unless it was stopping."""
    try:
        yield
    except* Diverged as group:
        if not node.settings.heal:
            raise
        error = first_exception(group)
        assert isinstance(error, Diverged)
        record_incident(node.data_dir, Incident(node.seed.cluster_id, node.me, now_ms(), error.what))
        log.critical("%s: this member has stopped serving, and replaces its state with theirs", error.what)
        node.starts_again |= not node.stop.is_set()


def record_incident(data_dir: DataDir, incident: Incident) -> None:
    """Durably adds an incident, and keeps as many earlier ones as the limit needs. Raises OSError."""
    incidents = [*_read_incidents(data_dir)[-MAX_REPAIRS:], incident]
    write_file(data_dir.divergence_record, jsonfile.render(KIND, FORMAT, {"incidents": [*map(asdict, incidents)]}))


def refuse_diverged_state(data_dir: DataDir) -> None:
    """Raises PromisesLost if this member has an incident, or RaftmftError if the host has had too many."""
    if not (incidents := _read_incidents(data_dir)):
        return
    seed = data_dir.read_seed()
    last = incidents[-1]
    if (last.cluster_id, last.member) != (seed.cluster_id, seed.me):
        return
    if len(_recent(incidents)) > MAX_REPAIRS:
        raise RaftmftError(
            f"{last.what}, although the state was replaced {MAX_REPAIRS} times within a day; check this "
            "host's memory, disk and installation, then run raftmft join --replace"
        )
    try:
        _keep_state(data_dir)
    except (OSError, RaftmftError) as error:
        log.warning("the differing state cannot be kept for diagnosis: %s", error)
    raise PromisesLost(last.what)


async def report_repair(node: Components) -> None:
    """Reports this host's last repair to all members, until it is PERIOD_MS old."""
    if incidents := _recent(await trio.to_thread.run_sync(_read_incidents, node.data_dir)):
        last = incidents[-1]
        if last.cluster_id == node.seed.cluster_id:  # `recover` keeps the state, under another cluster id
            node.outages.failed((REPLACED_STATE, ""), Outage())
            await trio.sleep(max(0, last.time_ms + PERIOD_MS - now_ms()) / 1000)
            node.outages.forget((REPLACED_STATE, ""))


def _recent(incidents: Sequence[Incident]) -> list[Incident]:
    return [incident for incident in incidents if abs(now_ms() - incident.time_ms) < PERIOD_MS]


def _read_incidents(data_dir: DataDir) -> list[Incident]:
    path = data_dir.divergence_record
    try:
        incidents = [Incident(**one) for one in jsonfile.read(path, KIND, FORMAT)["incidents"]]
        if all([*map(type, astuple(incident))] == [str, str, int, str] for incident in incidents):
            return incidents
    except FileNotFoundError:
        return []
    except ValueError, TypeError, KeyError:
        pass
    log.warning("%s is damaged and is ignored; delete it", path, extra=fields(file=path))
    return []


def _keep_state(data_dir: DataDir) -> None:
    """Replaces the previously kept state. The checkpoint and the log stay, in case `recover` is needed after all."""
    state = data_dir.state
    folder = data_dir.diverged
    if state.exists():
        shutil.rmtree(folder, ignore_errors=True)
        if shutil.disk_usage(data_dir.path).free < 2 * state.stat().st_size:
            raise RaftmftError("the new state needs its disk space")
        folder.mkdir(mode=0o700)
    for path in (state, Path(f"{state}-wal")):
        if path.exists():
            shutil.move(path, folder / path.name)
    log.warning(
        "the differing state is kept in %s for diagnosis, and can be deleted", folder, extra=fields(file=folder)
    )
