"""The users and folders that an expectation names, and what it does without them.

An expectation refers to them by name and outlives them, so that removing a partner never ends its monitoring unnoticed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from raftmft.core.expectations.records import StoredExpectation, Terms
from raftmft.core.expectations.store import expectation_of
from raftmft.core.identity.access.fields import USER, owner_of
from raftmft.core.machine.state_machine import Machine
from raftmft.node.config.view import ConfigView, plain_part
from raftmft.text.display import clipped, counted


def references(terms: Terms) -> list[tuple[str, str]]:
    """Returns the kind and name of the expectation's sender, and of the folder or the owner of the home."""
    found = [(USER, terms.user), owner_of(terms.folder)]
    return [(kind, name) for kind, name in dict.fromkeys(found) if name]


def consequence(terms: Terms) -> str:
    """Says what the expectation does while something that it names is missing."""
    return "it sees no new files" if terms.collect_s else "it misses every deadline"


def problems(terms: Terms, exists: Callable[[str, str], bool]) -> list[str]:
    """Returns one line for each missing user or folder. `exists` takes a kind and a name."""
    return [
        f"{kind} {clipped(name, 64)} does not exist, so {consequence(terms)}"
        for kind, name in references(terms)
        if not exists(kind, name)
    ]


def is_broken(machine: Machine, one: StoredExpectation) -> bool:
    """Returns whether an expectation's user or folder is missing."""
    return bool(problems(one.terms, machine.catalog.has))


def naming(expectations: Iterable[StoredExpectation], kind: str, name: str) -> list[str]:
    """Returns one sentence for each enabled expectation that names a user or folder, with the effect of removing it."""
    return [
        f"Expectation {one.name} names {kind} {name}; without that {kind}, {consequence(one.terms)}."
        for one in expectations
        if one.terms.enabled and (kind, name) in references(one.terms)
    ]


def dependents(view: ConfigView, kind: str, name: str, is_manager: bool) -> list[str]:
    """Returns a sentence for each expectation that names a user or folder, or only their number for a manager."""
    rows = view.rows("SELECT * FROM expectations WHERE instr(spec, ?) ORDER BY name", plain_part(name))
    sentences = naming(map(expectation_of, rows), kind, name)
    if sentences and is_manager:
        return [f"This {kind} is named by {counted(len(sentences), 'expectation')}; ask an operator to check them."]
    return sentences
