"""What the removal of an account, and the end of the pause after a restore, do to rules."""

from __future__ import annotations

from contextlib import suppress

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.core.rules.store import MAIL, RuleStore, triggers_of
from raftmft.core.rules.triggers import SCHEDULE
from raftmft.features.rules.references import rules_naming
from raftmft.features.rules.scheduler import due_run
from raftmft.node.config.impact import Amount, Impact, some_of
from raftmft.node.config.view import ConfigView, plain_part, read_view
from raftmft.node.members.paused import time_text
from raftmft.text.display import counted


def dependents(view: ConfigView, kind: str, name: str, is_manager: bool) -> list[str]:
    """Returns a sentence for each rule that names a user, group or folder, or only their number for a manager."""
    sentences = [
        sentence
        for rule in RuleStore(view.catalog).containing(plain_part(name))
        for sentence in rules_naming({rule.name: rule.spec}, kind, name, view.catalog.has)
    ]
    if sentences and is_manager:
        return [f"This {kind} is named by {counted(len(sentences), 'rule')}; ask an administrator to check the rules."]
    return [f"{sentence[0].upper()}{sentence[1:]}." for sentence in sentences]


async def add_resumed_work(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
    """Adds the waiting events and the scheduled runs that start when the pause ends."""
    await read_view(machine.path, lambda view: _add_events(impact, view, pause, drop_events))
    await _add_schedules(impact, machine, pause, drop_events, now_ms)


def _add_events(impact: Impact, view: ConfigView, pause: Pause, drop_events: bool) -> None:
    old = dict(view.rows(f"SELECT rule, count(*) FROM {pause.droppable_events(view.level)} GROUP BY rule"))
    if mixed := view.total("events WHERE state = 'waiting' AND id <= ?", pause.last_event).number - sum(old.values()):
        impact.warnings.append(
            f"Keeps {counted(mixed, 'batch event')} with files from both the backup and the time "
            "since the restore. The old cluster may have delivered the former; see raftmft event "
            "list --waiting."
        )
    new = view.total("events WHERE state = 'waiting' AND id > ?", pause.last_event).number
    sources = ["the cluster's own mail" if rule == MAIL else rule for rule in old]
    events = f"{counted(sum(old.values()), 'event')} from the backup ({some_of(sources)})"
    if old and drop_events:
        impact.count("events", Amount(sum(old.values())))
        impact.lines.append(f"Drops {events}.")
    elif old:
        impact.count("repeated_events", Amount(sum(old.values())))
        impact.warnings.append(
            f"Delivers {events}, which the old cluster may have delivered already. To drop events "
            "from the backup instead, add --drop-events."
        )
    if new:
        impact.lines.append(f"Delivers {counted(new, 'event')} from the time since the restore.")


async def _add_schedules(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
    async for name in Walk().over(machine.rules.all, QUERY_COST):
        if (rule := machine.rules.all.read(name)) is None or SCHEDULE not in triggers_of(rule.spec):
            continue
        with suppress(ValueError):  # The scheduler also skips a time zone that this host does not know.
            if (run := due_run(machine, rule, now_ms)) is None:
                continue
            what = f"the run of rule {rule.name} that was scheduled for {time_text(run.mark)}"
            if run.mark > pause.since_ms:
                impact.lines.append(f"Starts {what}. Earlier missed runs are skipped.")
            elif drop_events:
                impact.lines.append(f"Skips {what}.")
            else:
                impact.warnings.append(
                    f"Starts {what}, which the old cluster may have run already. To skip it, add --drop-events."
                )
