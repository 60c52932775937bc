"""Constructs the components that enforce the inspection of uploads."""

from __future__ import annotations

from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.inspection.guards import Guards
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.wiring import Context, combine


class InspectionDomain:
    """The components for inspection, and their handlers."""

    def __init__(self, context: Context, fs: FsDomain, identity: IdentityDomain, rules: RulesDomain) -> None:
        state, settings, _, audit = context
        self.verdicts = Inspection(
            state, settings, fs.namespace, fs.partials, fs.uploads, fs.publisher, rules.registry, audit
        )
        self.guards = Guards(state, fs.namespace, fs.uploads, self.verdicts)
        self.verdicts.pending.on_drop = rules.events.pending_file_left
        identity.users.on_remove = self.verdicts.pending.removing_user
        self.handlers = combine(self.verdicts, self.guards)
