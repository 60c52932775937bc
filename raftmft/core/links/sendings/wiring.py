"""Constructs the components for sendings."""

from __future__ import annotations

from raftmft.core.fs.wiring import FsDomain
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.links.sendings.expiry import SendingExpiry
from raftmft.core.links.sendings.rejections import Rejections
from raftmft.core.links.wiring import ShareLinksDomain
from raftmft.core.wiring import Context


class SendingsDomain:
    """The components for sendings, and their handlers."""

    def __init__(self, context: Context, fs: FsDomain, inspection: Inspection, links: ShareLinksDomain) -> None:
        self.expiry = SendingExpiry(context, fs, inspection, links.records, links.registry, links.drafts)
        self.rejections = Rejections(context.state, fs.namespace, inspection)
        self.handlers = self.expiry.handlers
