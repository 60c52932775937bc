"""Declares share links and request links."""

from __future__ import annotations

from collections.abc import Iterable

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.features.base import Feature, Node
from raftmft.features.mail.feature import MailFeature
from raftmft.features.share_links.api import ShareLinksApi
from raftmft.features.share_links.changes import ShareLinkChangeRequests
from raftmft.features.share_links.drafts import DraftOwners
from raftmft.features.share_links.expiry import SendingDeletion, add_resumed_deletions
from raftmft.features.share_links.exposed import ExposedDirectories
from raftmft.features.share_links.owners import ShareLinkOwners
from raftmft.features.share_links.previews import ShareLinkPreviews
from raftmft.features.share_links.proofs import Proofs
from raftmft.features.share_links.readers import ShareLinkReaders
from raftmft.features.share_links.revocations import revocations
from raftmft.features.share_links.visitors import ShareLinkVisitors
from raftmft.node.api.attention import AttentionEntry
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.impact import Impact
from raftmft.node.config.sections import Omission
from raftmft.node.config.view import read_view
from raftmft.node.runtime.tasks import Task
from raftmft.wire.worker.https_logins import LINK


class ShareLinksFeature(Feature):
    """Serves the links' owners and visitors on the HTTPS port."""

    omissions = (
        Omission(
            "share_links",
            "share and request links of users",
            "SELECT DISTINCT name FROM share_links JOIN users USING (uid)",
            "their owners must create new ones",
        ),
    )
    revocations = staticmethod(revocations)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self._exposed = ExposedDirectories(node.state, node.epoch)
        node.https_services.handlers.append(ShareLinkReaders(self._machine, node.epoch))
        self._deletion = SendingDeletion(self._machine, node.epoch)
        node.https_services.handlers.append(self._deletion)
        hashing = trio.CapacityLimiter(1)  # apart from the threads of logins, which visitors must not delay
        self._mailer = mailer = node.features.get(MailFeature).mailer
        self._visitors = ShareLinkVisitors(
            self._machine,
            node.epoch,
            node.me,
            Proofs(node.keys.present),
            node.vault,
            mailer,
            hashing,
            node.logins.queue.link,
            node.logins.failed,
        )
        node.https_services.logins.verifiers[LINK] = self._visitors.verify
        owners = ShareLinkOwners(self._machine, node.epoch, node.settings, node.vault, mailer, hashing)
        node.https_services.handlers += [self._visitors, owners, DraftOwners(self._machine, node.epoch, owners)]
        node.https_services.handlers.append(ShareLinkChangeRequests(node.epoch, mailer, owners))

    def tasks(self) -> list[Task]:
        return [
            Task("share-links", self._visitors.run),
            Task("exposed-sendings", self._exposed.run),
            self._deletion.task,
        ]

    @staticmethod
    async def preview_resume(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
        await read_view(machine.path, lambda view: add_resumed_deletions(impact, view, now_ms))

    def attention(self, now_ms: int) -> Iterable[AttentionEntry]:
        return self._exposed.attention()

    def operations(self) -> list[ApiOperation]:
        node = self._node
        return [
            *ShareLinksApi(node.state, node.epoch, node.settings, self._mailer).operations(),
            *ShareLinkPreviews(node.state, node.epoch).operations(),
            *self._exposed.operations(),
        ]
