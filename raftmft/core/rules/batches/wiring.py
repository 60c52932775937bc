"""Constructs the components for batches."""

from __future__ import annotations

from raftmft.core.fs.wiring import FsDomain
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.rules.batches.collector import Collector
from raftmft.core.rules.batches.starter import Starter
from raftmft.core.rules.batches.store import BatchStore
from raftmft.core.rules.corrections.deliveries import Deliveries
from raftmft.core.rules.marker_check import MarkerCheck
from raftmft.core.rules.missing import MissingFiles
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.wiring import Context


def wire_batches(context: Context, fs: FsDomain, rules: RulesDomain, inspection: Inspection) -> Starter:
    """Connects batches and the check of markers to the events and to inspection. The result has their handlers."""
    events = rules.events
    store = BatchStore(context, rules.events, Deliveries(context.state, fs.namespace))
    missing = MissingFiles(context.state, fs.namespace, rules.registry)
    check = MarkerCheck(context.state, fs.namespace, rules.registry, events, missing)
    collector = Collector(context.state, fs.namespace, rules.registry, events, rules.triggers.uploads, store, missing)
    starter = Starter(
        context, fs.namespace, rules.registry, events, rules.attempts, store, collector, check, rules.holds
    )
    events.collect = collector.add
    events.on_delay = collector.delayed
    events.on_end = starter.ended
    events.on_state = starter.changed
    inspection.on_lost = collector.refused
    inspection.on_renamed = collector.renamed
    rules.triggers.on_name_left = collector.left
    rules.triggers.on_end = missing.ended
    rules.triggers.uploads.on_arrival = check.arrived
    inspection.on_refusal.append(missing.pending_left)
    return starter
