"""Recognizes the entries of a document that were written before a user was renamed."""

from __future__ import annotations

import re
from collections.abc import Iterator

from raftmft.node.config.plan import ConfigPlan


def check_no_rename_undone(plan: ConfigPlan, stored: object, wanted: object) -> None:
    """Raises ValueError if a change replaces a user's name with a former one, unless the document lists both users.

    Such a change would take a rule, a job or a grant from the renamed user and give it to the name's next holder.
    """
    if not stored or stored == wanted:
        return
    before = set(_words(stored))
    after = set(_words(wanted))
    for old in sorted(after - before):
        for new in plan.stored.view.account_names.holders(old)[1:]:
            if new in before - after and not {old, new} <= plan.section("users").keys():
                raise ValueError(
                    f"the user {old} was renamed to {new}; use that name throughout the file, or list "
                    "both under users if this change is intended"
                )


def _words(value: object) -> Iterator[str]:
    """Yields all that may be a user name in a JSON value: each text, and the parts of paths and of action lines."""
    if isinstance(value, str):
        yield from filter(str.isprintable, (*re.split("/", value), *re.split(r"[/\s=']", value)))
    elif isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _words(item)
