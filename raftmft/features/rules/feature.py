"""Declares rules, their events, and the inspection of uploads."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any

from raftmft.core.rules.backlog import STATES
from raftmft.core.rules.destinations.names import CONNECTION
from raftmft.features.audit.feature import AuditFeature
from raftmft.features.base import WORST_NAMED, Feature, Labeled, Node, worst_named
from raftmft.features.connections.feature import ConnectionsFeature
from raftmft.features.expiring.feature import ExpiringFeature
from raftmft.features.mail.attention import DELAYED as DELAYED_MAIL
from raftmft.features.mail.feature import MailFeature
from raftmft.features.rules import attention, batches, document, impact, mail_servers
from raftmft.features.rules.actions.gpg import remove_abandoned_keyrings
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.delivery import Delivery
from raftmft.features.rules.destinations import HeldDestinations
from raftmft.features.rules.events_api import EventsApi
from raftmft.features.rules.expiries import RuleExpiries
from raftmft.features.rules.failover import ACTION
from raftmft.features.rules.inspection import InspectionRunner
from raftmft.features.rules.inspection_api import InspectionApi
from raftmft.features.rules.model import Rule
from raftmft.features.rules.placeholders import stored_placeholders
from raftmft.features.rules.previews import RulePreviews
from raftmft.features.rules.reachability import ActionChecks
from raftmft.features.rules.reruns.runs import RuleRuns
from raftmft.features.rules.reruns.selections import SelectionResendApi
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.features.rules.scheduler import RuleScheduler
from raftmft.features.transfers.feature import TransfersFeature
from raftmft.node.api.attention import AttentionEntry, count_of
from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.expiries import ExpirySearch
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.sections import Section
from raftmft.node.host.clock import now_ms
from raftmft.node.members.facts import BrokenRule
from raftmft.node.runtime.jobs import available_members
from raftmft.node.runtime.tasks import Task

GAUGES = {
    "events_waiting": "Events of rules that are queued, running or waiting for a retry, in the whole cluster",
    "events_failed": "Events that have failed and are not retried automatically; see raftmft event list --failed",
    "events_held": "Events that wait for a decision, or for their disabled rule; see raftmft status",
    "events_missed": "Events that were discarded because the queue of their rule was full",
    "events_retrying": "Events that keep failing and are being retried; also delayed mail",
    "events_overdue": "Events without an error in a queue whose oldest has waited 15 minutes; also hung pushes",
    "batches_overdue": "Batches that have waited for their marker or their start for longer than rules.batch_wait_s",
    "destinations_down": "Destinations of actions that are down while events wait for them",
    "events_in_outage": "Events that wait for those destinations; they also count as retrying",
    "connections_paused": "Connections that are paused",
    "inspections_stuck": "Pending files whose inspection has failed or has taken more than 15 minutes",
    "inspectors_failing": "Rules whose inspectors failed at their last use, so that an upload was refused",
    "rules_broken": "Enabled rules that refer to something that is missing or not allowed; see raftmft rule list",
    "inspection_rules_broken": "Broken rules whose inspection or quarantine does not work as configured",
}
CONNECTION_GAUGES = {
    f"connection_events_{state}": f"The {state} events that have yet to reach a connection; {WORST_NAMED}"
    for state in STATES
}
COUNTERS = {
    "inspector_failures": "Uploads that this node has refused since it started because an inspector failed",
}
_FROM_ATTENTION = {
    "events_overdue": "overdue-events",
    "inspections_stuck": "stuck-inspections",
    "inspectors_failing": "failing-inspectors",
    "batches_overdue": "overdue-batches",
}
"""The metrics whose value is the count of an entry of `attention`, with that entry's kind."""


class RulesFeature(Feature):
    """The node's file services get their verdicts from `inspector`."""

    sections = {"rules": Section(Rule, "rules and inspections, by name", document.export_rules, needs_admin=True)}
    exported_tables = ("rules", "rule_specs")
    forms = {"rule": Rule}
    gauges = GAUGES
    counters = COUNTERS
    labeled = Labeled("connection", CONNECTION_GAUGES, {})
    checks: ItemChecks[BrokenRule]
    plan = staticmethod(document.plan_all)
    omitted_secrets = staticmethod(document.secrets_of_rules)
    stored_placeholders = staticmethod(stored_placeholders)
    dependents = staticmethod(impact.dependents)
    preview_resume = staticmethod(impact.add_resumed_work)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        view = node.view
        self._transfers = node.features.get(TransfersFeature).index
        self.checks = attention.rule_checks(node.state, node.settings)
        self.inspector = InspectionRunner(
            node.me,
            node.state,
            node.epoch,
            node.vault,
            node.contents,
            node.settings,
            lambda: [member.id for member in view.storing() if view.is_usable(member.id)],
        )
        self.inspector.on_result = node.outages.inspected
        self.inspector.share_with_members(node.failover, node)
        self._expiries = RuleExpiries(self._machine, node.vault)
        mail = node.features.get(MailFeature)
        mail.mailer.link_action = partial(mail_servers.link_action, self._machine)
        mail.rules_using = mail_servers.rules_using_cluster_server
        self._delivery = Delivery(
            node.me,
            node.state,
            Services(
                self._machine,
                node.epoch,
                node.vault,
                node.contents,
                self.inspector,
                node.settings,
                lambda: node.space.volume([member.id for member in view.storing()], view.replicas()),
                self._transfers,
                mail.mailer,
            ),
            hand_over=node.features.get(ConnectionsFeature).mounts.hand_over,
            available=partial(available_members, view, node.driver, omits_draining=True),
            failover=node.failover,
        )
        self._delivery.on_silent = node.outages.set_silent
        node.failover.checks[ACTION] = ActionChecks(node, mail.mailer).check
        self._scheduler = RuleScheduler(
            self._machine,
            node.epoch,
            node.driver,
            view.lost,
            node.certificate_expiries,
            view.is_distant,
            node.features.get(ExpiringFeature).urgent,
        )

    def tasks(self) -> list[Task]:
        return [
            Task("rule-events", self._run_events),
            *self._scheduler.tasks(),
            Task("inspections", self.inspector.run),
        ]

    async def _run_events(self) -> None:
        remove_abandoned_keyrings()
        await self._delivery.run()

    async def find_expiries(self, search: ExpirySearch) -> None:
        await self._expiries.find(search)

    def operations(self) -> list[ApiOperation]:
        node = self._node
        state = node.state
        epoch = node.epoch
        reader = node.features.get(AuditFeature).reader
        reuse = ReuseChecks(self._machine, node.presence)
        return [
            *RulesApi(
                state,
                epoch,
                node.vault,
                reader,
                node.settings,
                self._transfers,
                node.features.kinds,
                self.checks.problems,
            ).operations(),
            *EventsApi(state, epoch, reuse, reader, self._transfers).operations(),
            *InspectionApi(state, epoch, reuse).operations(),
            *SelectionResendApi(state, epoch, self._transfers, node.presence).operations(),
            *RuleRuns(self._machine, epoch).operations(),
            *RulePreviews(state, epoch).operations(),
        ]

    def broken(self) -> list[BrokenRule]:
        """Returns the rules that cannot run as configured. Those that affect an inspection come first."""
        return sorted(self.checks.problems().values(), key=lambda rule: not rule.affects_inspection)

    def attention(self, now_ms: int) -> list[AttentionEntry]:
        return [
            *attention.entries(self._machine, self._node.outages, self.broken(), now_ms),
            *batches.overdue(self._machine, now_ms),
        ]

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        held = HeldDestinations(self._machine, now_ms(), self._machine.backlog.groups())
        return {
            **{metric: count_of(status, kind) for metric, kind in _FROM_ATTENTION.items()},
            "events_retrying": count_of(status, "retrying-events") + count_of(status, DELAYED_MAIL),
            "events_in_outage": held.waiting(held.down).total(),
            "destinations_down": len(held.down),
            "connections_paused": len(held.paused),
            **{f"events_{name}": count for name, count in self._machine.backlog.counts().items()},
            "inspector_failures": self._node.outages.inspector_failures,
            "rules_broken": len(status["broken_rules"]),
            "inspection_rules_broken": sum(rule["affects_inspection"] for rule in status["broken_rules"]),
        }

    def measure_labeled(self) -> Iterable[tuple[str, Mapping[str, float]]]:
        return worst_named(
            (name.removeprefix(CONNECTION), {f"connection_events_{state}": counts[state] for state in STATES})
            for name, counts in self._machine.backlog.by_destination().items()
            if name.startswith(CONNECTION)
        )
