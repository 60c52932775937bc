"""Constructs the components that enforce the inspection of uploads."""

from __future__ import annotations

from raftmft.core.command import Handlers
from raftmft.core.fs.commands import Publish
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.inspection.guards import Guards
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.wiring import Context, combine


class InspectionDomain:
    """The components for inspection. `handlers` has the domain's own handlers, and wrappers for some of `inner`."""

    def __init__(
        self, context: Context, fs: FsDomain, identity: IdentityDomain, rules: RulesDomain, inner: Handlers
    ) -> None:
        state, settings, _, audit = context
        self.verdicts = Inspection(
            state, settings, fs.namespace, fs.partials, fs.uploads, fs.publisher, inner[Publish], rules.registry, audit
        )
        self.guards = Guards(state, fs.namespace, fs.uploads, self.verdicts, inner)
        self.verdicts.pending.on_drop = rules.events.pending_file_left
        identity.users.on_remove = self.verdicts.pending.removing_user
        self.handlers = combine(self.verdicts, self.guards)
