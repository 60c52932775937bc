"""Tells a correction from another file that maps to the same place. Requires feature level 15.

A *correction* comes from the same source path as the file that it replaces. A file from another source is a *rival*: it
supersedes nothing, and an action that overwrites waits until the receiver has collected it. There are two exceptions,
in which the replaced content goes to the trash instead:

- A rule that gives all files the same name, or that unpacks archives, treats each sender's files as a *series*. A later
  upload then replaces an earlier one.
- A *side copy* in the cluster is not the file's delivery, because the rule pushes the file or works on the copy.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from raftmft.core.rules.corrections.deliveries import WRITING, DeliveryRecord
from raftmft.core.rules.file_lists import Spec, options_of
from raftmft.core.rules.retries import has_result
from raftmft.core.rules.store import kind_of

OWN_NAME = re.compile(r"/$|\{\{\s*(name|stem|sent_name|path|file|digest)\b")
"""Matches a target whose name depends on the file."""


def is_series(spec: Spec, step: int) -> bool:
    """Returns whether a step, counted from 0, delivers different uploads under the same names by design."""
    *earlier, action = spec["actions"][: step + 1]
    naming = [one for one in earlier if has_result(one) or kind_of(one) in ("move", "rename")]
    for options in (options_of(one["line"]) for one in (*naming, action)):
        name = options.get("to") or options.get("name")
        if "unzip" in options or (name and ("sent_name" in name or not OWN_NAME.search(name))):
            return True
    return False


def pushes_series(spec: Spec) -> bool:
    """Returns whether a file that the rule has pushed may be replaced by another one before it is collected."""
    return any(
        kind_of(action) == "push" and _overwrites(action) and is_series(spec, step)
        for step, action in enumerate(spec["actions"])
    )


def is_other_file(spec: Spec, own: DeliveryRecord, record: DeliveryRecord) -> bool:
    """Returns whether a record is not that of a version of this file. Records from below level 15 have no source.

    A path from which the rule takes its files away is no shared document, so each sender's upload is a file of its own.
    """
    if not (record.source and record.size):
        return False
    takes_files = any(kind_of(action) in ("move", "rename", "delete") for action in spec["actions"])
    return record.source != own.source or (takes_files and record.sender != own.sender)


def rival(spec: Spec, own: DeliveryRecord, records: Iterable[DeliveryRecord]) -> DeliveryRecord | None:
    """Returns the record of a file that may still be at the place, and that this delivery must not replace."""
    others = [record for record in records if record.stage != WRITING and is_other_file(spec, own, record)]
    if not others:
        return None
    step = own.step - 1
    if is_series(spec, step):
        others = [
            one for one in others if one.sender != own.sender or one.arrival >= own.arrival or one.event == own.event
        ]
    elif _is_side_copy(spec, step):
        others = []
    return next(iter(others), None)


def _overwrites(action: Spec) -> bool:
    return options_of(action["line"]).get("overwrite", "").strip().lower() in ("yes", "true", "on", "1")


def _is_side_copy(spec: Spec, step: int) -> bool:
    action, *later = spec["actions"][step:]
    if kind_of(action) == "push":
        return False
    is_passed_on = has_result(action) and any(map(_takes_result, later))
    return is_passed_on or any(kind_of(one) == "push" for one in spec["actions"])


def _takes_result(action: Spec) -> bool:
    choice = options_of(action["line"]).get("file")
    return choice == "result" if choice else has_result(action) or kind_of(action) == "command"
