"""The problems of mail that need attention."""

from __future__ import annotations

from collections.abc import Iterator

from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.backlog import MAX_EVENTS_EXAMINED
from raftmft.core.rules.events import FAILED, WAITING
from raftmft.core.rules.store import MAIL
from raftmft.features.mail import problems
from raftmft.node.api.attention import AttentionEntry, clipped_error
from raftmft.node.keys.vault import Sealer
from raftmft.text.display import counted

DELAYED = "delayed-mail"
DELAYED_AFTER_ATTEMPTS = 3
DELAYED_AFTER_MS = 15 * 60_000


def entries(machine: Machine, vault: Sealer, now_ms: int) -> Iterator[AttentionEntry]:
    """Yields at most one entry of each kind."""
    if problem := next(problems.of_server(machine, vault), ""):
        yield AttentionEntry(
            "mail-server", 1, f"The mail server cannot be used: {clipped_error(problem)}.", "raftmft mail show"
        )
    counts = machine.rules.counts(MAIL)
    backlog = machine.mail.backlog
    if failed := counts[FAILED]:
        text = f"{_messages(failed)} could not be delivered{_cause(backlog.last_failure())}"
        yield AttentionEntry("failed-mail", failed, text, f"raftmft event list --failed --rule {MAIL}")
    if not counts[WAITING] or machine.settings.is_paused:
        return
    if errors := backlog.delayed(DELAYED_AFTER_ATTEMPTS, now_ms - DELAYED_AFTER_MS):
        text = (
            f"{'At least ' if counts[WAITING] > MAX_EVENTS_EXAMINED else ''}{_messages(len(errors))} "
            f"{'is' if len(errors) == 1 else 'are'} delayed{_cause(next(filter(None, errors), ''))}"
        )
        yield AttentionEntry(DELAYED, len(errors), text, f"raftmft event list --waiting --rule {MAIL}")


def _messages(count: int) -> str:
    return counted(count, "mail message")


def _cause(error: str) -> str:
    return f": {clipped_error(error)}" if error else "."
