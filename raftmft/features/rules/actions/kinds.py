"""The registry of all kinds of action, by name."""

from __future__ import annotations

from raftmft.features.rules.actions import command, convert, files, mail, pgp, push, queues, report, webhook, zips
from raftmft.features.rules.actions.base import ActionKind

KINDS: dict[str, ActionKind] = {
    "webhook": webhook.KIND,
    "command": command.KIND,
    "mail": mail.KIND,
    "report": report.KIND,
    "push": push.KIND,
    **queues.KINDS,
    **files.KINDS,
    **pgp.KINDS,
    **zips.KINDS,
    "convert": convert.KIND,
}
