"""The message about expected files. core/expectations/notices.py provides its values."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmft.core.expectations import notices
from raftmft.core.expectations.deadlines import TOO_FEW_FILES
from raftmft.core.rules.triggers import FILE_LATE, FILE_MISSED
from raftmft.features.mail.letter import Letter, LetterDraft, Template
from raftmft.text.display import counted


def headline_of(trigger: str, facts: Mapping[str, Any]) -> str:
    """Says what a new or resolved miss is about. Its kind shows in how its text begins (core/expectations/)."""
    expectation, _, text = facts["detail"].partition(": ")
    name = facts["name"]
    files = (f"for {expectation}" if name == "*" else name) + (facts["user"] and f" from {facts['user']}")
    is_about_path = text.startswith("/")
    if trigger == FILE_LATE:
        return f"Expected file {files} has arrived late" if is_about_path else f"File {name} was collected late"
    if is_about_path:
        return f"File {name} has not been collected"
    if not name:
        return f"Deadlines of the expectation {expectation} could not be checked"
    if TOO_FEW_FILES.match(text):
        return f"Expected files {files} have not all arrived"
    return f"Expected file {files} has not arrived"


def _notice(draft: LetterDraft) -> Letter:
    totals = []
    headlines = []
    items = []
    for trigger, words in ((FILE_MISSED, "{} missed"), (FILE_LATE, "{} met late")):
        if part := draft.values.get(trigger):
            totals.append(words.format(counted(part["count"], "deadline")))
            headlines += [headline_of(trigger, facts) for facts in part["listed"]]
            items += [facts["detail"] for facts in part["listed"]]
            if more := part["count"] - len(part["listed"]):
                items.append(f"and {more} more")
    subject = headlines[0] if len(headlines) == 1 else f"Expected files: {', '.join(totals)}"
    closing = "To see all misses, open Expected files in the control panel, or run raftmft expect misses."
    return Letter(subject, [f"{subject}."], items=items, closing=[closing])


TEMPLATES: dict[str, Template] = {notices.TEMPLATE: _notice}
