"""Compares the names in a file with those that the cluster already has.

Names in the cluster are case-sensitive. The group names in a table are typed by people and refer to the cluster's
groups, so they match in any case. The names in a passwd file or a dump identify things on another server, and joining
a group or folder with a similar name would give access that the user never had, so those are only reported.
"""

from __future__ import annotations

from collections.abc import Iterable

from raftmft.core.identity.credentials.saslprep import composed, decomposed
from raftmft.features.accounts.importing.findings import Findings


def match_groups(found: Findings, existing: set[str]) -> None:
    """Respells the groups of a table as the cluster spells them, or else as the table first did.

    An exact match wins. A name that matches several groups, none of them exactly, is recorded as a mistake.
    """
    spellings = _by_folded(existing)
    chosen: dict[str, str] = {}
    for account in found.users.values():
        for name in account.fields.get("groups", ()):
            if name not in chosen:
                with found.at(account.where):
                    chosen[name] = name
                    chosen[name] = _choose(found, name, spellings.setdefault(_folded(name), [name]))
        if "groups" in account.fields:
            account.fields["groups"] = sorted({chosen[name] for name in account.fields["groups"]})
    found.groups = {name: {} for name in chosen.values()}


def report_similar(found: Findings, kind: str, names: Iterable[str], existing: set[str]) -> None:
    """Adds a remark for each new name that differs only by case from an existing one or an earlier new one."""
    spellings = _by_folded(existing)
    for name in names:
        similar = spellings.setdefault(_folded(name), [])
        if name not in similar:
            if similar:
                found.remarks.append(
                    f"the {kind} {name} differs only by case from {similar[0]}, and is a separate "
                    f"{kind}; if they are the same, correct the spelling in the file"
                )
            similar.append(name)


def _choose(found: Findings, name: str, candidates: list[str]) -> str:
    listed = ", ".join(candidates)
    if name in candidates:
        if len(candidates) > 1:
            found.remarks.append(f"the groups {listed} differ only by case; {name} is taken as written")
        return name
    if len(candidates) > 1:
        raise ValueError(f"the group {name} could be any of {listed}, which differ only by case; write one exactly")
    found.remarks.append(f"the group {name} is taken to be {listed}")
    return candidates[0]


def _by_folded(names: set[str]) -> dict[str, list[str]]:
    spellings: dict[str, list[str]] = {}
    for name in sorted(names):
        spellings.setdefault(_folded(name), []).append(name)
    return spellings


def _folded(name: str) -> str:
    return composed(decomposed(name).casefold())
