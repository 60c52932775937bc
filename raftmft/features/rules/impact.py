"""What the removal of an account, and the end of the pause after a restore, do to rules."""

from __future__ import annotations

from contextlib import suppress

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.command import RELEASE_0_7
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
    waiting = {number for (number,) in view.rows("SELECT id FROM events WHERE state = 'waiting'")}
    old = dict(view.rows(f"SELECT id, rule FROM {pause.droppable_events(view.level)}"))
    held = dict(view.rows(f"SELECT id, rule FROM {pause.doubtful_events}")) if view.level >= RELEASE_0_7 else {}
    if old and drop_events:
        impact.count("events", Amount(len(old)))
        impact.lines.append(f"Drops {_from_backup(old)}.")
        held = {number: rule for number, rule in held.items() if number not in old}
    elif repeated := {number: rule for number, rule in old.items() if number not in held}:
        impact.count("repeated_events", Amount(len(repeated)))
        impact.warnings.append(
            f"Delivers {_from_backup(repeated)}, which the old cluster may have delivered already. To drop events "
            "from the backup instead, add --drop-events."
        )
    if held:
        impact.count("held_events", Amount(len(held)))
        impact.lines.append(
            f"Holds {_from_backup(held)} for your decision, because the old cluster may have delivered the files; "
            "see raftmft event list --held."
        )
    if new := len(waiting - old.keys() - held.keys()):
        impact.lines.append(f"Delivers {counted(new, 'event')} from the time since the restore.")


def _from_backup(rules: dict[int, str]) -> str:
    sources = {"the cluster's own mail" if rule == MAIL else rule for rule in rules.values()}
    return f"{counted(len(rules), 'event')} from the backup ({some_of(sorted(sources))})"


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
                impact.lines.append(f"Holds {what} for your decision, because the old cluster may have run it.")
