"""Declares the cluster's mail server."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from raftmft.core.mail.server import stored_server
from raftmft.core.rules.events import DONE, FAILED, WAITING
from raftmft.core.rules.store import MAIL
from raftmft.features.base import Feature, Node
from raftmft.features.mail import attention, document, problems
from raftmft.features.mail.api import MailApi
from raftmft.features.mail.impact import MailPreviews, RulesUsing
from raftmft.features.mail.mailer import Mailer
from raftmft.features.mail.model import MailServerInFile
from raftmft.node.api.attention import AttentionEntry, count_of
from raftmft.node.api.expiries import ExpirySearch, certificates_of
from raftmft.node.api.finding import Finding, judged
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.saved_state import Revocation, SavedState
from raftmft.node.config.sections import Section

GAUGES = {
    "mail_waiting": "Mail messages of the cluster, such as invitations, that are queued or waiting for a retry",
    "mail_delayed": "Waiting mail messages that have failed three times, are 15 minutes old or are held by an "
    "outage, among 1,000 of them",
    "mail_failed": "Mail messages that have failed in the last 7 days, without dropped ones and users' typos",
}
COUNTERS = {"mail_sent": "Mail messages of the whole cluster that a mail server has accepted, without those of rules"}


class MailFeature(Feature):
    """The feature of rules delivers the queued messages with `mailer`, and sets `rules_using`."""

    sections = {
        "mail": Section(
            MailServerInFile, "the cluster's mail server", document.export_server, needs_admin=True, is_named=False
        )
    }
    panel = "mail"
    gauges = GAUGES
    counters = COUNTERS
    plan = staticmethod(document.plan_all)
    omitted_secrets = staticmethod(document.omitted_secrets)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.mailer = Mailer(self._machine, node.vault, node.settings, node.epoch)
        self.rules_using: RulesUsing = lambda view: []

    async def find_expiries(self, search: ExpirySearch) -> None:
        if stored := stored_server(self._machine.settings):
            search.add(certificates_of("mail", "", stored.spec.get("ca", ""), "raftmft mail set"))

    def operations(self) -> list[ApiOperation]:
        node = self._node
        return [
            *MailApi(self._machine, node.epoch, node.vault, node.settings).operations(),
            *MailPreviews(node.state, node.epoch, lambda view: self.rules_using(view)).operations(),
        ]

    def attention(self, now_ms: int) -> Iterator[AttentionEntry]:
        return attention.entries(self._machine, self._node.vault, now_ms)

    def findings(self, now_ms: int) -> list[Finding]:
        if (stored := stored_server(self._machine.settings)) is None:
            return []
        problem = next(problems.of_settings(self._machine, self._node.vault), "")
        return [
            judged(
                "mail",
                problem or f"the mail server is {stored.spec['server']}",
                "see raftmft mail show",
                warning=bool(problem),
            )
        ]

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        counts = self._machine.rules.counts(MAIL)
        return {
            "mail_waiting": counts[WAITING],
            "mail_delayed": count_of(status, attention.DELAYED),
            "mail_failed": counts[FAILED],
            "mail_sent": counts[DONE],
        }

    @staticmethod
    def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterator[Revocation]:
        had, has = (stored_server(state.settings) for state in (old, new))
        if had is not None and had != has:
            yield Revocation("mail server", had.spec["server"], "changed or removed", "review its settings")
