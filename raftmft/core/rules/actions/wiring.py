"""Constructs the components for the actions of rules on files."""

from __future__ import annotations

from raftmft.core.fs.wiring import FsDomain
from raftmft.core.inspection.wiring import InspectionDomain
from raftmft.core.rules.actions.files import FileActions
from raftmft.core.rules.actions.queue_limit import QueueLimit
from raftmft.core.rules.actions.senders import Senders
from raftmft.core.rules.actions.targets import Targets
from raftmft.core.rules.actions.tombstones import Tombstones
from raftmft.core.rules.corrections.claims import Claims
from raftmft.core.rules.corrections.deliveries import Deliveries
from raftmft.core.rules.corrections.repeats import Repeats
from raftmft.core.rules.corrections.skips import Skips
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.wiring import Context, combine


class ActionsDomain:
    """The components for file actions, and their handlers."""

    def __init__(self, context: Context, fs: FsDomain, rules: RulesDomain, inspection: InspectionDomain) -> None:
        state = context.state
        audit = context.audit
        self.tombstones = Tombstones(state, fs.namespace)
        self.senders = Senders(
            state,
            fs.namespace,
            fs.name_changes,
            self.tombstones,
            fs.uploads,
            fs.opens,
            rules.events,
            rules.block_events,
            inspection.verdicts,
            audit,
        )
        targets = Targets(state, fs.namespace, fs.partials, fs.uploads, audit)
        self.deliveries = Deliveries(state, fs.namespace)
        self.skips = Skips(state, fs.namespace, rules.registry, rules.events, rules.attempts, self.deliveries)
        self.claims = Claims(state, rules.events, rules.attempts, self.skips)
        self.repeats = Repeats(context, rules, self.skips)
        fs.namespace.gate.on_copy = self.repeats.inherit
        fs.uploads.on_copy_end = lambda upload: self.repeats.upload_ended(-upload)
        inspection.verdicts.on_release.append(self.repeats.released)
        self.file_actions = FileActions(
            state,
            context.settings,
            fs.namespace,
            targets,
            fs.uploads,
            self.tombstones,
            rules.registry,
            rules.events,
            rules.attempts,
            rules.triggers,
            inspection.verdicts,
            audit,
            self.skips,
        )
        self.queue_limit = QueueLimit(context, fs.namespace, rules.registry, rules.events, rules.triggers.uploads)
        fs.uploads.check_queues = self.queue_limit.check_upload
        rules.triggers.recipients.sender_at = self.deliveries.sender_at
        self.handlers = combine(self.tombstones, self.senders, self.file_actions, self.skips, self.claims)
