"""Decides where an event continues when it is retried under a changed rule.

The event goes back to the first step that has changed, because later steps may need that step's result. From feature
level 15, it takes along a *record* of what each step has done. A step whose action is unchanged finds its record
wherever it is now in the rule, and does not deliver those files again. It also keeps its idempotency key and its saved
progress, so a delivery whose outcome is unknown stays unknown.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection

from raftmft.core.command import RELEASE_0_6, RELEASE_0_7
from raftmft.core.rules.detached import is_resent
from raftmft.core.rules.event import ALL_FILES, Event, StepRecord
from raftmft.core.rules.file_lists import Spec, comparable_lines, has_private_results, options_of, work_of
from raftmft.core.rules.store import NOTIFICATIONS, is_batched, kind_of

MAX_RECORDS = 64
NOT_REPEATED = "not repeated, because it was finished before the rule was changed"
_PRODUCERS = ("encrypt", "decrypt", "convert", "zip", "unzip")


def first_changed_step(event: Event, old: Spec, new: Spec, level: int) -> int:
    """Returns the index of the action with which the event continues under the new definition."""
    before, after = comparable_lines(old), comparable_lines(new)
    if level >= RELEASE_0_6:
        before, after = _with_keys(old), _with_keys(new)
    step = event.step
    while before[:step] != after[:step]:
        step -= 1
    return step


def not_repeated(event: Event, level: int) -> str:
    """Returns the answer of a step that its record shows as finished. A resend to one connection has such steps too."""
    if level < RELEASE_0_7:
        return NOT_REPEATED
    return "not repeated by this resend" if is_resent(event.facts) else "not repeated, because it was already done"


def has_result(action: Spec) -> bool:
    """Returns whether an action makes new files from its input."""
    kind = kind_of(action)
    return kind in _PRODUCERS or (kind == "command" and bool(options_of(action["line"]).keys() & {"to", "name"}))


def is_skipped(spec: Spec, step: int) -> bool:
    """Returns whether a step does nothing for the files that it has finished.

    The others run again, because later steps may need their result or its name. They publish nothing a second time,
    except for an intermediate result (actions/files.py).
    """
    action, *later = spec["actions"][step:]
    options = options_of(action["line"])
    if "unzip" in options:
        return "to" in options or not has_private_results(spec)
    if options.keys() & {"move", "rename"} and options.get("file") == "result":
        return not any(has_result(one) or kind_of(one) in ("push", "copy", "command") for one in later)
    return not has_result(action)


def records_now(event: Event, spec: Spec) -> list[StepRecord]:
    """Returns a record for each step of the event's rule, followed by those of actions that the rule has lost."""
    blank = blank_records(spec)
    records = event.step_records or blank
    for step, described in enumerate(blank):
        stored = records[step]
        record = described._replace(key=stored.key, files=stored.files, progress=stored.progress)
        if step < event.step:
            record = record._replace(files=ALL_FILES, progress="")
        elif step == event.step and event.files_done >= record.files:
            record = record._replace(files=event.files_done, progress=event.progress)
        records[step] = record
    return records


def next_delivery(event: Event, spec: Spec) -> int | None:
    """Returns the first unfinished step that gives the file or a notification to a receiver, if there is one.

    A file in the cluster counts only if the rule has no push, because it is otherwise a copy for the sender's side.
    """
    has_push = "push" in map(kind_of, spec["actions"])
    for step, (action, record) in enumerate(zip(spec["actions"], records_now(event, spec), strict=False)):
        leaves = kind_of(action) in ("push", "command", *NOTIFICATIONS) and not has_result(action)
        publishes = not has_push and "to" in options_of(action["line"])
        if record.files != ALL_FILES and (leaves or publishes):
            return step
    return None


def carried_over(event: Event, old: Spec, new: Spec, void: Collection[int]) -> list[StepRecord]:
    """Returns the records for the new definition. What the `void` steps of the old one have done does not count."""
    unclaimed = [
        record._replace(files=0, progress="") if step in void else record
        for step, record in enumerate(records_now(event, old))
    ]
    spare_key = max(len(new["actions"]), *(record.key for record in unclaimed)) + 1
    records = blank_records(new)
    matched: dict[int, StepRecord] = {}
    # Equal actions, such as the pushes of two encryptions, are first told apart by where their input comes from.
    for needs_same_source in (True, False):
        for step, wanted in enumerate(records):
            for found in () if step in matched else unclaimed:
                is_same_input = found.source == wanted.source if needs_same_source else found.choice == wanted.choice
                if found.work == wanted.work and is_same_input:
                    matched[step] = found
                    unclaimed.remove(found)
                    break
    lost = [record for record in unclaimed if record.files or record.progress]
    used_keys = {record.key for record in (*matched.values(), *lost)}
    for step, record in enumerate(records):
        if step in matched:
            records[step] = _continued(matched[step], record, new["actions"][step:])
        elif record.key in used_keys:
            records[step] = record._replace(key=spare_key + step)
    return [*records, *lost][:MAX_RECORDS]


def _with_keys(spec: Spec) -> list[str]:
    """A line hides its secrets, but another key makes another encrypted file."""
    return [
        line + action.get("sealed", "") * (kind_of(action) == "encrypt")
        for line, action in zip(comparable_lines(spec), spec["actions"], strict=True)
    ]


def _continued(before: StepRecord, blank: StepRecord, actions: list[Spec]) -> StepRecord:
    action, *later = actions
    has_other_files = before.files != ALL_FILES and before.shape != blank.shape
    is_working_copy = has_result(action) and any(
        work_of(one["line"]) == {"delete": "", "file": "result"} for one in later
    )
    if has_other_files or is_working_copy or kind_of(action) == "delete":
        return blank._replace(key=before.key)
    return blank._replace(key=before.key, files=before.files, progress=before.progress)


def blank_records(spec: Spec) -> list[StepRecord]:
    """Returns the records of a rule's steps before any has run."""
    records = []
    source = ""
    shape = ""
    for number, action in enumerate(spec["actions"], 1):
        options = options_of(action["line"])
        is_private = has_result(action) and has_private_results(spec) and "to" not in options
        essential = work_of(action["line"])
        choice = essential.pop("file", "") if "push" in options else ""
        keys = action.get("sealed") if "encrypt" in options else None
        described = json.dumps([essential, keys, is_private], sort_keys=True)
        work = hashlib.sha256(described.encode()).hexdigest()[:16]
        records.append(StepRecord(work, "" if choice == "source" else source, choice, shape, number))
        if has_result(action):
            source = work
        if ("zip" in options and (shape or is_batched(spec))) or ("unzip" in options and is_private):
            shape += f"{kind_of(action)} "
    return records
