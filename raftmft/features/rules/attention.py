"""The problems of rules, their events and inspections that need attention."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_7
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import QUEUE_KEY
from raftmft.core.rules.backlog import Backlog, EventGroup, by_rule
from raftmft.core.rules.destinations.names import label_of
from raftmft.core.rules.events import WAITING
from raftmft.core.rules.store import triggers_of
from raftmft.core.rules.uploads import RENAME, UPLOAD
from raftmft.features.rules.destinations import HeldDestinations
from raftmft.features.rules.dispatcher import SILENT_S
from raftmft.features.rules.problems import RuleChecker
from raftmft.node.api.attention import CLIENTS_FAIL, MAX_NAMED, AttentionEntry, clipped_error, command_for, named, only
from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.outages import INSPECTOR, SILENT, Outages
from raftmft.node.host.settings import Settings
from raftmft.node.members.facts import BrokenRule
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.ages import age_text
from raftmft.text.display import counted

OVERDUE_MS = 15 * 60_000
"""An event that is not done after this time is overdue, and so is a pending file without a verdict."""
LOST_SHOWN_MS = 24 * 3_600_000


def rule_checks(state: ReplicatedState, settings: Settings | None) -> ItemChecks[BrokenRule]:
    """Returns the checks that find the broken rules."""
    machine = state.machine
    return ItemChecks(
        "rules",
        "rule",
        state,
        (c.RuleSet, c.ConnectionSet, c.ConfigSet, c.MailServerSet),
        lambda: machine.rules.all,
        lambda: RuleChecker(machine, settings).if_broken,
    )


def entries(machine: Machine, outages: Outages, broken: Sequence[BrokenRule], now_ms: int) -> list[AttentionEntry]:
    """Returns at most one entry of each kind. The queries are bounded by MAX_PENDING and the groups of events."""
    backlog = machine.backlog
    return [
        *_failing_inspectors(machine, outages),
        *_stuck_inspections(machine, now_ms),
        *_failed_events(backlog),
        *_held_events(backlog.of_rules()),
        *_full_queues(machine),
        *_lost_events(backlog, now_ms),
        *(() if machine.settings.is_paused else _delayed_events(machine, outages, now_ms)),
        *_broken_rules(broken),
    ]


def _failing_inspectors(machine: Machine, outages: Outages) -> Iterator[AttentionEntry]:
    errors = {
        name: outage.error
        for name, by_member in sorted(outages.of(INSPECTOR).items())
        for outage in by_member.values()
        if (rule := machine.rules.all.get(name)) is not None and rule.version == outage.version
    }
    if errors:
        first = next(iter(errors))
        yield AttentionEntry(
            "failing-inspectors",
            len(errors),
            f"Uploads are being refused because {named('rule', errors)} cannot inspect them: "
            f"{clipped_error(errors[first])}",
            command_for("rule show", first),
            only(errors),
            CLIENTS_FAIL,
        )


def _stuck_inspections(machine: Machine, now_ms: int) -> Iterator[AttentionEntry]:
    count, since_ms, error = machine.inspection.pending.stuck(before_ms=now_ms - OVERDUE_MS)
    if count:
        age = age_text(max(0, now_ms - since_ms) // 1000)
        text = f"{counted(count, 'file is', 'files are')} stuck in inspection{'' if count == 1 else ', the oldest'}"
        yield AttentionEntry(
            "stuck-inspections",
            count,
            f"{text} for {age}{': ' + clipped_error(error) if error else '.'}",
            "raftmft inspection list",
        )


def _failed_events(backlog: Backlog) -> Iterator[AttentionEntry]:
    if failed := backlog.failed():
        count = sum(failed.values())
        yield AttentionEntry(
            "failed-events",
            count,
            f"{counted(count, 'event')} of {named('rule', failed)} failed and will not be retried automatically.",
            _event_list("--failed", failed),
            only(failed),
        )


def _held_events(groups: Sequence[EventGroup]) -> Iterator[AttentionEntry]:
    held, unknown, disabled = (
        by_rule(group for group in groups if group.kind == kind) for kind in ("held", "unknown", "disabled")
    )
    if rules := held + unknown:
        parts = [
            f"{counted(events.total(), 'event')} of {named('rule', events)} {what}"
            for events, what in ((held, "on hold"), (unknown, "with an unknown outcome"))
            if events
        ]
        text = f"Waiting for your decision: {'; '.join(parts)}."
        yield AttentionEntry("held-events", rules.total(), text, _event_list("--held", rules), only(rules))
    if count := disabled.total():
        text = f"{counted(count, 'event is', 'events are')} held by the disabled {named('rule', disabled)}."
        command = f"{command_for('rule set', next(iter(disabled)))} --enabled"
        yield AttentionEntry("disabled-rules", count, text, command, only(disabled))


def _full_queues(machine: Machine) -> Iterator[AttentionEntry]:
    full = machine.backlog.full(machine.options.get(QUEUE_KEY)) if machine.settings.level >= RELEASE_0_7 else []
    if refusing := [name for name in full if {UPLOAD, RENAME} & set(triggers_of(machine.rules.all[name].spec))]:
        yield AttentionEntry(
            "full-queues",
            len(refusing),
            f"Uploads are being refused because the queue of {named('rule', refusing)} is full. Fix what delays its "
            f"events, retry or drop the failed ones, or raise the option {QUEUE_KEY}.",
            command_for("event list --rule", refusing[0]),
            only(refusing),
            CLIENTS_FAIL,
        )


def _lost_events(backlog: Backlog, now_ms: int) -> Iterator[AttentionEntry]:
    if lost := backlog.lost(since_ms=now_ms - LOST_SHOWN_MS):
        count = sum(lost.values())
        yield AttentionEntry(
            "lost-events",
            count,
            f"The queue of {named('rule', lost)} was full within the last 24 hours; "
            f"{counted(count, 'event has', 'events have')} been lost in total.",
            "raftmft rule list",
            only(lost),
        )


def _delayed_events(machine: Machine, outages: Outages, now_ms: int) -> Iterator[AttentionEntry]:
    """A whole group is reported once its oldest event is late."""
    groups = machine.backlog.of_rules()
    held = HeldDestinations(machine, now_ms, groups)
    waiting = [group for group in groups if group.state == WAITING]
    unexplained = [group for group in waiting if not group.waits_for(held.names)]
    failing = [
        group
        for group in unexplained
        if group.kind == "failing" or (group.kind == "retrying" and group.since_ms < now_ms - 1000 * SILENT_S)
    ]
    overdue = by_rule(group for group in unexplained if group.kind == WAITING and group.since_ms < now_ms - OVERDUE_MS)
    yield from held.entries(by_rule(failing))
    if failing and not held.down:
        yield _retrying(machine, failing, by_rule(waiting))
    if silent := sorted(map(label_of, outages.of(SILENT).keys() - held.names)):
        text = (
            f"Pushes to the {' and the '.join(silent[:MAX_NAMED])} have made no progress for {SILENT_S} seconds. "
            "They continue until their timeout; ask the partner whether its server is working."
        )
        yield AttentionEntry("overdue-events", max(len(silent), overdue.total()), text, "raftmft event list --waiting")
    elif count := overdue.total():
        text = (
            f"{counted(count, 'event')} of {named('rule', overdue)} "
            f"{'has been waiting' if count == 1 else 'are waiting, the oldest'} for more than "
            f"{OVERDUE_MS // 60_000} minutes."
        )
        yield AttentionEntry("overdue-events", count, text, _event_list("--waiting", overdue), only(overdue))


def _retrying(machine: Machine, groups: Sequence[EventGroup], waiting: Mapping[str, int]) -> AttentionEntry:
    rules = by_rule(groups)
    count = rules.total()
    names = [rule if waiting[rule] == count else f"{rule} ({waiting[rule]} waiting)" for rule in rules]
    oldest = machine.events.get(groups[0].oldest)
    order = machine.events.order
    blocks = oldest and order.is_by_sender(oldest.rule) and order.blocked_by(oldest)
    effect = f", and event {groups[0].oldest} blocks the later events of its sender" if blocks else ""
    text = (
        f"{counted(count, 'event')} of {named('rule', names)} "
        f"{'keeps failing and is' if count == 1 else 'keep failing and are'} "
        f"being retried{effect}: {clipped_error(groups[0].error)}"
    )
    return AttentionEntry("retrying-events", count, text, _event_list("--waiting", rules), only(rules))


def _broken_rules(rules: Sequence[BrokenRule]) -> Iterator[AttentionEntry]:
    if names := [rule.name for rule in rules]:
        text = f"The {named('rule', names)} cannot run as configured"
        if len(rules) == 1:
            yield AttentionEntry(
                "broken-rules",
                1,
                f"{text}: {clipped_error(rules[0].problems[0])}",
                command_for("rule show", names[0]),
                names[0],
            )
        else:
            yield AttentionEntry("broken-rules", len(rules), f"{text}.", "raftmft rule list")


def _event_list(option: str, rules: Collection[str]) -> str:
    return command_for(f"event list {option} --rule", name) if (name := only(rules)) else f"raftmft event list {option}"
