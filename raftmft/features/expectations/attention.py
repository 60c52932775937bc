"""The problems of expected files that need attention."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, date, datetime
from functools import partial
from typing import NamedTuple

from raftmft.core.expectations.commands import ExpectationSet
from raftmft.core.machine.state_machine import Machine
from raftmft.core.validity import DAY_MS
from raftmft.features.expectations.holiday_report import ending
from raftmft.features.expectations.references import is_broken
from raftmft.node.api.attention import FILES_MISSING, AttentionEntry, clipped_error, command_for, named, only
from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.expiries import Expiry
from raftmft.node.config.view import ConfigView
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.state import ReplicatedState

MAX_MISSES_EXAMINED = 50


class Problems(NamedTuple):
    """The problems of one expectation. `calendar_end` is the last date of its holidays if that is near or past."""

    is_broken: bool
    calendar_end: str


def expectation_checks(state: ReplicatedState) -> ItemChecks[Problems]:
    """Returns the checks that find broken expectations and holiday calendars that run out."""
    machine = state.machine
    return ItemChecks(
        "expectations",
        "expect",
        state,
        (ExpectationSet,),
        machine.expectations.store.names,
        lambda: partial(_problems, machine, datetime.fromtimestamp(now_ms() // 1000, UTC).date()),
    )


def entries(machine: Machine, problems: Mapping[str, Problems]) -> list[AttentionEntry]:
    """Returns at most one entry of each kind."""
    return [
        *_missed_files(machine),
        *_broken_expectations([name for name, one in problems.items() if one.is_broken]),
        *_ending_calendars({name: one.calendar_end for name, one in problems.items() if one.calendar_end}),
    ]


def calendar_expiries(view: ConfigView, until_ms: int) -> Iterator[Expiry]:
    """Yields the holiday calendars of enabled expectations that end by about this time."""
    until = datetime.fromtimestamp(until_ms // 1000, UTC).date()
    for holidays, names in view.rows(
        "SELECT json_extract(spec, '$.holidays') AS days, json_group_array(name) FROM expectations WHERE "
        "days != '[]' AND json_extract(spec, '$.enabled') IS NOT 0 GROUP BY days"
    ):
        if last := ending(json.loads(holidays), until):
            end_ms = 1000 * int(datetime.fromisoformat(last).replace(tzinfo=UTC).timestamp()) + DAY_MS
            for name in json.loads(names):
                yield Expiry(
                    "calendar",
                    "expectation",
                    name,
                    "holiday calendar",
                    end_ms,
                    "Add the later holidays.",
                    command_for("expect set", name),
                    is_quiet=True,
                )


def _problems(machine: Machine, today: date, name: str) -> Problems | None:
    one = machine.expectations.store.get(name)
    if one is None or not one.terms.enabled:
        return None
    found = Problems(is_broken(machine, one), ending(one.spec.get("holidays", ()), today))
    return found if any(found) else None


def _ending_calendars(ends: Mapping[str, str]) -> Iterator[AttentionEntry]:
    if ends:
        yield AttentionEntry(
            "expiring-holidays",
            len(ends),
            f"The holiday calendar of {named('expectation', ends)} has no dates after {max(ends.values())}, so "
            "later holidays cause misses.",
            command_for("expect show", next(iter(ends))),
            only(ends),
        )


def _missed_files(machine: Machine) -> Iterator[AttentionEntry]:
    if count := machine.expectations.open_count():
        misses = machine.expectations.open_misses(MAX_MISSES_EXAMINED)
        newest = f"{misses[0].name}: {clipped_error(misses[0].text)}"
        text = f"Expectation {newest}" if count == 1 else f"{count} misses are open. The latest is of {newest}"
        yield AttentionEntry(
            "missed-files",
            count,
            text,
            "raftmft expect misses --state open",
            only({miss.name for miss in misses}) if count == len(misses) else "",
            FILES_MISSING,
        )


def _broken_expectations(names: Sequence[str]) -> Iterator[AttentionEntry]:
    if names:
        yield AttentionEntry(
            "broken-expectations",
            len(names),
            f"The user or folder of {named('expectation', names)} does not exist.",
            command_for("expect show", names[0]),
            only(names),
        )
