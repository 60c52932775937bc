"""Previews the revocation of a share link."""

from __future__ import annotations

from raftmft.core.audit.formats import iso
from raftmft.core.links.records import ShareLink
from raftmft.core.names import path_text
from raftmft.features.accounts.impact import add_ended_sessions
from raftmft.features.share_links.api import LINK_ID, visible_link
from raftmft.node.api.operations import OPERATOR, ApiOperation, Call
from raftmft.node.api.previews import Previews
from raftmft.node.config.impact import Impact
from raftmft.node.config.view import ConfigView


class ShareLinkPreviews(Previews):
    """The preview of `raftmft link revoke`."""

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            self._route("link revoke", OPERATOR, self._link_revoke, LINK_ID, managers=True),
        ]

    async def _link_revoke(self, call: Call) -> Impact:
        return await self._scan(link_revocation, visible_link(self._machine, call.query["id"], call.actor))


def link_revocation(view: ConfigView, link: ShareLink) -> Impact:
    """Previews the revocation of a share link."""
    use = f"was last used at {iso(link.used_ms)}" if link.used_ms else "has never been used"
    impact = Impact(lines=[f"The {link.kind} link of {link.user} to {path_text(link.path)} {use}."])
    add_ended_sessions(view, impact, "source = ?", link.source)
    return impact
