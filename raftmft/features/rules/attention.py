"""The problems of rules, their events and inspections that need attention."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from raftmft.core import commands as c
from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.backlog import Backlog, Delayed
from raftmft.core.rules.destinations.names import label_of
from raftmft.core.rules.store import MAIL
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

RETRYING_AFTER_ATTEMPTS = 3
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
    """Returns at most one entry of each kind. The queries are bounded by MAX_PENDING and MAX_EVENTS_EXAMINED."""
    backlog = machine.backlog
    return [
        *_failing_inspectors(machine, outages),
        *_stuck_inspections(machine, now_ms),
        *_failed_events(backlog),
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
    backlog = machine.backlog
    held = HeldDestinations(machine, now_ms, MAIL)  # mail has entries of its own
    retrying, overdue = backlog.delayed(
        RETRYING_AFTER_ATTEMPTS, now_ms - 1000 * SILENT_S, now_ms - OVERDUE_MS, held.names
    )
    yield from held.entries(retrying)
    if retrying.by_rule and not held.down:
        oldest = machine.events.get(retrying.oldest)
        order = machine.events.order
        blocks = oldest and order.is_by_sender(oldest.rule) and order.blocked_by(oldest)
        effect = f", and event {retrying.oldest} blocks the later events of its sender" if blocks else ""
        yield _delayed(
            "retrying-events",
            retrying,
            "keeps failing and is",
            "keep failing and are",
            f"being retried{effect}: {clipped_error(retrying.error)}",
        )
    if silent := sorted(map(label_of, outages.of(SILENT).keys() - held.names)):
        text = (
            f"Pushes to the {' and the '.join(silent[:MAX_NAMED])} have made no progress for {SILENT_S} seconds. "
            "They continue until their timeout; ask the partner whether its server is working."
        )
        yield AttentionEntry(
            "overdue-events", max(len(silent), overdue.by_rule.total()), text, "raftmft event list --waiting"
        )
    elif overdue.by_rule:
        yield _delayed(
            "overdue-events", overdue, "has", "have", f"been waiting for more than {OVERDUE_MS // 60_000} minutes."
        )


def _delayed(kind: str, events: Delayed, singular: str, plural: str, rest: str) -> AttentionEntry:
    count = sum(events.by_rule.values())
    rules = events.by_rule
    text = (
        f"{'At least ' if events.may_be_more else ''}{counted(count, 'event')} of {named('rule', rules)} "
        f"{singular if count == 1 else plural} {rest}"
    )
    return AttentionEntry(kind, count, text, _event_list("--waiting", rules), only(rules))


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
