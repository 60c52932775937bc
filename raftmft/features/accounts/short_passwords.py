"""Warns when an upgraded cluster lets users choose short passwords without an administrator having decided that."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core.identity.access.fields import OPTION, Change
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import CHOSEN_LENGTH_KEY, DEFAULT_CHOSEN_LENGTH, LENGTH_KEY
from raftmft.node.api.attention import AttentionEntry
from raftmft.node.auth.new_passwords import min_chosen_length
from raftmft.node.config.plan import ConfigPlan
from raftmft.text.display import counted


def attention(machine: Machine) -> Iterator[AttentionEntry]:
    """Yields the warning until the option is set to any value."""
    length = min_chosen_length(machine.options)
    if length >= DEFAULT_CHOSEN_LENGTH:
        return
    if (row := machine.options.row(CHOSEN_LENGTH_KEY)) and not row.is_set:
        yield AttentionEntry(
            "short-passwords",
            1,
            f"Users can choose passwords of only {counted(length, 'character')}. Set "
            f"{CHOSEN_LENGTH_KEY} to {DEFAULT_CHOSEN_LENGTH}, as in new clusters, or to {length} to keep "
            "allowing that. Existing passwords stay valid.",
            f"raftmft config set {CHOSEN_LENGTH_KEY} {DEFAULT_CHOSEN_LENGTH}",
        )


def report_in_plan(plan: ConfigPlan) -> None:
    """Reports the end of a protection if a plan resets the minimum to the default of an upgraded cluster."""
    changed = {
        step.name: step.fields["value"] for step in plan.steps if isinstance(step, Change) and step.kind == OPTION
    }
    if changed.get(CHOSEN_LENGTH_KEY) != "":
        return
    rows = [row for row in plan.stored.option_rows if row.key in (CHOSEN_LENGTH_KEY, LENGTH_KEY)]
    before = max(int(row.value) for row in rows)
    after = max(int(changed.get(row.key, row.value) or row.default) for row in rows)
    if after < min(before, DEFAULT_CHOSEN_LENGTH):
        plan.lose(
            f"change option {CHOSEN_LENGTH_KEY}",
            [
                f"users can then choose passwords of only {counted(after, 'character')}; to prevent that, "
                "set the option in the file"
            ],
        )
