"""Counts what a check has compared, so that a check without evidence cannot pass."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable


class Findings:
    """`required` has the subjects of which at least one item must be compared."""

    def __init__(self, required: Iterable[str]) -> None:
        self._counts = Counter(dict.fromkeys(required, 0))
        self._violations: list[str] = []

    def expect(self, subject: str, condition: object, violation: str) -> None:
        self._counts[subject] += 1
        if not condition:
            self._violations.append(violation)

    def summary(self) -> str:
        return ", ".join(f"{count} {subject}" for subject, count in self._counts.items())

    def violations(self) -> list[str]:
        return self._violations + [f"{NO_EVIDENCE} {subject}" for subject, count in self._counts.items() if not count]


NO_EVIDENCE = "the run had no"


def grouped[T](items: Iterable[T], key: Callable[[T], Hashable]) -> defaultdict[Hashable, list[T]]:
    groups = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return groups
