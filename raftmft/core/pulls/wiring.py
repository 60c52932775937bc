"""Constructs the components of pull jobs."""

from __future__ import annotations

from raftmft.core.connections.registry import Connections
from raftmft.core.fs.resumable import ResumableUploads
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.sessions import Sessions
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.members.registry import Members
from raftmft.core.pulls.accounting import FileAccounting
from raftmft.core.pulls.records import FileRecords
from raftmft.core.pulls.registry import PullJobs
from raftmft.core.pulls.rescued import Rescues
from raftmft.core.pulls.store import PullStore
from raftmft.core.pulls.uploads import PullUploads
from raftmft.core.rules.corrections.repeats import Repeats
from raftmft.core.wiring import Context, combine


class PullsDomain:
    """The components of pull jobs, and their handlers."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        resumable: ResumableUploads,
        inspection: Inspection,
        members: Members,
        sessions: Sessions,
        connections: Connections,
        repeats: Repeats,
    ) -> None:
        self.store = store = PullStore(context.state, context.settings)
        self.records = records = FileRecords(context.state, context.settings, store, resumable)
        self.jobs = PullJobs(context, store, records, members, sessions, connections, fs.namespace.profiles)
        inspection.on_release.append(records.released)
        inspection.on_refusal.append(records.refused)
        self.uploads = PullUploads(context, fs, inspection.pending, store, records, repeats)
        inspection.may_be_only_copy = self.uploads.may_be_only_copy
        self.handlers = combine(
            self.jobs,
            records,
            FileAccounting(context, store, records),
            Rescues(context, fs.uploads, inspection.pending, store, records),
        )
