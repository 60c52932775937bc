"""Admin API operations for the share links and request links of all users."""

from __future__ import annotations

from typing import Any

from raftmft.cluster.walks import Walk
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.links.commands import ShareLinkRevoke
from raftmft.core.links.records import ShareLink
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links.warnings import warnings_of
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, Call, Operation
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState

MAX_LISTED = 1000
LINK = {"id": int, "user": str, "kind": str, "path": str, "location": str, "type": str, "created": str, "expires": str,
        "has_password": bool, "emails": [str], "max_downloads": (int, None), "downloads": int, "uploads": int,
        "last_used": (str, None), "problem": (str, None), "warnings": [str], "selected": int,
        "max_bytes": (int, None), "recipients": [{"email": str, "mail": str, "withdrawn": bool, "files": int}]}
LINK_ID = Field("id", "whole", "the link's id", required=True, low=1)


def visible_link(machine: Machine, number: int, actor: str) -> ShareLink:
    """Returns an unexpired link that this administrator may see. Raises Rejected."""
    link = machine.share_links.records.get(number)
    if link is None or link.expires_ms <= now_ms() or not machine.managers.has(
            machine.managers.part_of(actor), link.user):
        raise Rejected(Code.NOT_FOUND, f"there is no link {number}; see raftmft link list")
    return link


class ShareLinksApi:
    """The operations behind `raftmft link`. A manager sees only the links of the users in its groups."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, settings: Settings, mailer: Mailer) -> None:
        self._machine, self._epoch, self._settings, self._mailer = state.machine, epoch, settings, mailer

    def operations(self) -> list[Operation]:
        """Returns the operations."""
        return [
            Operation("GET", f"{V1}/links", "List the unexpired share and request links, oldest first", self._list,
                      {"links": [LINK]}, managers=True, query=(
                          Field("user", "text", "only this user's links"),
                          Field("after", "whole", "only links after this id"),
                          limit_field("links", MAX_LISTED, MAX_LISTED))),
            Operation("GET", f"{V1}/links/{{id}}", "Show a link, without its token", self._show, LINK,
                      where=(LINK_ID,), managers=True),
            Operation("DELETE", f"{V1}/links/{{id}}", "Revoke a link, and end the sessions of its visitors",
                      self._revoke, {"id": int, "sessions": [int]}, OPERATOR, (LINK_ID,), managers=True),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        managers, user = self._machine.managers, call.query.get("user")
        if user is not None and self._machine.users.get(user) is None:
            user = composed(user)
        part = managers.part_of(call.actor)
        records, page = self._machine.share_links.records, []
        async for link in Walk().over(records.active(now_ms(), user, call.query.get("after", 0)), 4):
            if managers.has(part, link.user):
                page.append(link.id)
            if len(page) >= call.query.get("limit", MAX_LISTED):
                break
        return await listing("links", page, lambda number: (one := records.get(number)) and self._shown(one))

    async def _show(self, call: Call) -> Any:
        await self._epoch.barrier()
        return self._shown(visible_link(self._machine, call.path["id"], call.actor))

    async def _revoke(self, call: Call) -> Any:
        await self._epoch.barrier()
        link = visible_link(self._machine, call.path["id"], call.actor)
        return await self._epoch.value(ShareLinkRevoke(link.id, actor=call.actor))

    def _shown(self, link: ShareLink) -> dict[str, Any]:
        path = path_text(link.path)
        return {"id": link.id, "user": link.user, "kind": link.kind, "path": path,
                "location": self._machine.namespace.view(link.user).label(link.path) or f"/{link.user}{path}",
                "type": "file" if link.version else "directory", "created": iso(link.created_ms),
                "expires": iso(link.expires_ms), "has_password": bool(link.password_hash), "emails": list(link.emails),
                "max_downloads": link.max_downloads or None, "downloads": link.downloads, "uploads": link.uploads,
                "last_used": iso_or_none(link.used_ms),
                "problem": self._machine.share_links.records.status(link, now_ms()) or None,
                "warnings": warnings_of(self._machine, self._settings, self._mailer, link),
                "selected": link.details.selected, "max_bytes": link.details.max_bytes or None,
                "recipients": [
                    {"email": one.email, "mail": one.state, "withdrawn": one.is_withdrawn, "files": one.files}
                    for one in self._machine.share_links.records.recipients(link.id)]}
