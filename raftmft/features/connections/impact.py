"""Previews of what removing or changing a connection does."""

from __future__ import annotations

from raftmft.core.connections.registry import in_use
from raftmft.core.connections.store import StoredConnection, leads_elsewhere
from raftmft.core.identity.access.fields import Fields
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pulls.store import PullStore
from raftmft.node.api.operations import ADMIN, ApiOperation, Call
from raftmft.node.api.previews import Previews, name_field
from raftmft.node.config.impact import Impact, some_of
from raftmft.text.display import counted


class ConnectionPreviews(Previews):
    """The preview of `raftmft connection remove`."""

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            self._route("connection remove", ADMIN, self._connection_remove, name_field("connection")),
        ]

    async def _connection_remove(self, call: Call) -> Impact:
        return connection_removal(self._machine, composed(call.query["name"]))


def connection_removal(machine: Machine, name: str) -> Impact:
    """Previews `connection remove`. Raises Refuse if there is no such connection."""
    connection = machine.connections.require(name)
    impact = Impact()
    if references := machine.connections.references(name):
        impact.refusal = in_use(name, references)
    elif not connection.spec.get("secrets"):
        impact.warnings.append(f"Deletes the connection to {connection.url}. The files there are kept.")
    else:
        impact.warnings.append(f"Deletes the connection to {connection.url} and its secrets, which no export contains.")
    return impact


def of_connection_change(pulls: PullStore, before: StoredConnection | None, spec: Fields) -> list[str]:
    """Returns what a new spec of a connection does to the jobs that use it."""
    if before is None or not leads_elsewhere(before.spec, spec) or not (jobs := pulls.using(before.name)):
        return []
    lines = [
        f"this also changes where {counted(len(jobs), 'job')} ({some_of(job.name for job in jobs)}) will fetch "
        "files; check with raftmft job run --dry-run"
    ]
    if any(job.records for job in jobs):
        lines.append(
            "jobs keep their records: a file with the path, size and time of a taken one counts as taken, and "
            "any other is fetched, unless only the spelling of its directory has changed; for a server with "
            "unrelated files, add a new connection instead"
        )
    return lines
