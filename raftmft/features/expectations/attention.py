"""The problems of expected files that need attention."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from raftmft.core.expectations.commands import ExpectationSet
from raftmft.core.machine.state_machine import Machine
from raftmft.features.expectations.references import is_broken
from raftmft.node.api.attention import FILES_MISSING, Entry, clipped_error, command_for, named, only
from raftmft.node.api.checks import ItemChecks
from raftmft.node.runtime.state import ReplicatedState

MAX_MISSES_EXAMINED = 50


def expectation_checks(state: ReplicatedState) -> ItemChecks[bool]:
    """Returns the checks that find the broken expectations."""
    machine = state.machine
    return ItemChecks("expectations", "expect", state, (ExpectationSet,), machine.expectations.store.names,
                      lambda: partial(is_broken, machine))


def entries(machine: Machine, broken: Sequence[str]) -> list[Entry]:
    """Returns at most one entry of each kind."""
    return [*_missed_files(machine), *_broken_expectations(broken)]


def _missed_files(machine: Machine) -> Iterator[Entry]:
    if count := machine.expectations.open_count():
        misses = machine.expectations.open_misses(MAX_MISSES_EXAMINED)
        newest = f"{misses[0].name}: {clipped_error(misses[0].text)}"
        text = f"Expectation {newest}" if count == 1 else f"{count} misses are open. The latest is of {newest}"
        yield Entry("missed-files", count, text, "raftmft expect misses --state open",
                    only({miss.name for miss in misses}) if count == len(misses) else "", FILES_MISSING)


def _broken_expectations(names: Sequence[str]) -> Iterator[Entry]:
    if names:
        yield Entry("broken-expectations", len(names),
                    f"The user or folder of {named('expectation', names)} does not exist.",
                    command_for("expect show", names[0]), only(names))
