"""Constructs the components for rules and events."""

from __future__ import annotations

from raftmft.core.command import Handlers, TypedHandlers
from raftmft.core.fs.commands import BeginUpload, EndUpload, Publish, PublishStaged, RegisterUpload
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.members.wiring import MembersDomain
from raftmft.core.rules.attempts import EventAttempts
from raftmft.core.rules.backlog import Backlog
from raftmft.core.rules.blocks import BlockEvents
from raftmft.core.rules.departures import Departures
from raftmft.core.rules.events import Events
from raftmft.core.rules.failures import Failures
from raftmft.core.rules.following import Following
from raftmft.core.rules.holds import EventHolds
from raftmft.core.rules.move_budget import MoveBudget
from raftmft.core.rules.recipients import Recipients
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.triggers import Triggers
from raftmft.core.rules.waits import Waits
from raftmft.core.wiring import Context, combine


class RulesDomain:
    """The components for rules and events, and their handlers. Triggers is notified of every audit record."""

    def __init__(self, context: Context, fs: FsDomain, members: MembersDomain) -> None:
        state, settings, options, audit = context
        self.registry = RuleRegistry(state, settings, fs.namespace.profiles, audit)
        self.events = Events(state, settings, options, members.registry, self.registry, audit)
        self.attempts = EventAttempts(settings, self.registry, self.events, audit)
        self.holds = EventHolds(state, settings, self.registry, self.events, self.attempts)
        self.following = Following(state, self.registry, self.events, self.holds)
        self.waits = Waits(state, self.registry, self.events, self.attempts, self.holds)
        self.failures = Failures(state, settings, self.registry, self.events)
        self.backlog = Backlog(state, settings, self.registry)
        recipients = Recipients(fs.namespace, fs.opens.downloads, self.registry)
        self.triggers = Triggers(
            state, fs.namespace, self.registry, self.events, Departures(state, settings), recipients
        )
        self.block_events = BlockEvents(state, fs.namespace, self.events, self.triggers)
        self.move_budget = MoveBudget(state, settings, fs.namespace, self.registry, self.triggers)
        audit.listener = self.triggers.recorded
        self.handlers = combine(
            self.registry,
            self.events,
            self.attempts,
            self.holds,
            self.following,
            self.waits,
            self.triggers,
            self.block_events,
        )

    def with_triggers(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers of an upload, to decide when its event is created."""
        return {
            BeginUpload: self.block_events.beginning(self.triggers.beginning(inner[BeginUpload])),
            Publish: self.triggers.publishing(inner[Publish]),
            EndUpload: self.triggers.ending(inner[EndUpload]),
        }

    def with_blocks(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers that begin an upload without BeginUpload, to stop waiting for an earlier file's blocks."""
        return {
            RegisterUpload: self.block_events.registering(inner[RegisterUpload]),
            PublishStaged: self.block_events.registering(inner[PublishStaged]),
        }
