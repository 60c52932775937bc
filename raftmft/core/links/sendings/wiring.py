"""Constructs the components for sendings."""

from __future__ import annotations

from raftmft.core.command import Handlers
from raftmft.core.fs.commands import Remove
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.links.sendings.expiry import SendingExpiry
from raftmft.core.links.sendings.rejections import Rejections
from raftmft.core.links.wiring import ShareLinksDomain
from raftmft.core.wiring import Context, combine


class SendingsDomain:
    """The components for sendings. `handlers` has their own handlers, and a wrapper for one of `inner`."""

    def __init__(
        self, context: Context, fs: FsDomain, inspection: Inspection, links: ShareLinksDomain, inner: Handlers
    ) -> None:
        self.expiry = SendingExpiry(context, fs, inspection, links.records, links.registry, links.drafts)
        self.handlers = combine(self.expiry, Rejections(context.state, fs.namespace, inspection, inner[Remove]))
