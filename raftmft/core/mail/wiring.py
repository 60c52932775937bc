"""Constructs the components for mail."""

from __future__ import annotations

from raftmft.core.mail.backlog import MailBacklog
from raftmft.core.mail.limits import MailLimits
from raftmft.core.mail.outbox import Outbox
from raftmft.core.mail.server import MailServerStore
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.wiring import Context


class MailDomain:
    """The components for mail. The domains above this one queue their messages in `outbox`."""

    def __init__(self, context: Context, rules: RulesDomain) -> None:
        self.outbox = Outbox(context, rules)
        self.backlog = MailBacklog(context.state, rules.events)
        self.limits = MailLimits(context)
        self.handlers = MailServerStore(context, rules.events).handlers
