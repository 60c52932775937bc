"""Declares the cluster's mail server."""

from __future__ import annotations

from raftmft.features.base import Feature, Node
from raftmft.features.mail.api import MailApi
from raftmft.features.mail.impact import MailPreviews, RulesUsing
from raftmft.features.mail.mailer import Mailer
from raftmft.node.api.operations import Operation


class MailFeature(Feature):
    """The feature of rules delivers the queued messages with `mailer`, and sets `rules_using`."""

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.mailer = Mailer(self._machine, node.vault, node.settings)
        self.rules_using: RulesUsing = lambda view: []

    def operations(self) -> list[Operation]:
        node = self._node
        return [*MailApi(self._machine, node.epoch, node.vault, node.settings).operations(),
                *MailPreviews(node.state, node.epoch, lambda view: self.rules_using(view)).operations()]
