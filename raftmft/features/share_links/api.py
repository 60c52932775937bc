"""Admin API operations for the share links and request links of all users."""

from __future__ import annotations

from functools import partial
from typing import Any

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.links.commands import ShareLinkRevoke
from raftmft.core.links.history import ShareLinkHistoryEntry
from raftmft.core.links.records import ShareLink
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text, text_of
from raftmft.core.outcome import Code
from raftmft.features.mail.mailer import Mailer
from raftmft.features.share_links.history import PAGE_LINKS, search
from raftmft.features.share_links.warnings import warnings_of
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.large_json import listing
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState

MAX_LISTED = 1000
MAX_NAMES = 3
LINK = {
    "id": int,
    "user": str,
    "kind": str,
    "path": str,
    "location": str,
    "type": str,
    "created": str,
    "expires": str,
    "has_password": bool,
    "emails": [str],
    "max_downloads": (int, None),
    "downloads": int,
    "uploads": int,
    "last_used": (str, None),
    "problem": (str, None),
    "warnings": [str],
    "selected": int,
    "max_bytes": (int, None),
    "ended": (str, None),
    "end_reason": (str, None),
    "owner_removed": bool,
    "names": [str],
    "max_downloads_per_recipient": (int, None),
    "recipients": [
        {"email": str, "mail": str, "withdrawn": bool, "files": int, "downloads": int, "last_used": (str, None)}
    ],
}
_ACTIVITY = {
    "files": [{"path": str, "size": int}],
    "file_count": int,
    "files_truncated": bool,
    "more": bool,
    "uses": [{"time": str, "email": (str, None), "name": (str, None), "path": str, "size": int}],
}
LINK_ID = Field("id", "whole", "the link's id", required=True, low=1)


def visible_link(machine: Machine, number: int, actor: str) -> ShareLink:
    """Returns an active link that this administrator may see. Raises Rejected."""
    record = _visible_record(machine, number, actor)
    if record.reason:
        raise Rejected(
            Code.NOT_FOUND, f"there is no link {number} any more: {record.problem}; see raftmft link show {number}"
        )
    return record.link


def _visible_record(machine: Machine, number: int, actor: str) -> ShareLinkHistoryEntry:
    record = machine.share_links.history.get(number, now_ms())
    if record is None or not _is_visible(machine, machine.managers.part_of(actor), record):
        raise Rejected(Code.NOT_FOUND, f"there is no link {number}; see raftmft link list")
    return record


def _is_visible(machine: Machine, part: set[str] | None, record: ShareLinkHistoryEntry) -> bool:
    """A manager must not get the records of a removed user by adding a user of that name."""
    return part is None or (record.has_owner and machine.managers.has(part, record.link.user))


class ShareLinksApi:
    """The operations behind `raftmft link`. A manager sees only the links of the users in its groups."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, settings: Settings, mailer: Mailer) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._settings = settings
        self._mailer = mailer

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/links",
                "List the unexpired share and request links, oldest first",
                self._list,
                {"links": [LINK]},
                managers=True,
                query=(
                    Field("user", "text", "only this user's links"),
                    Field("after", "whole", "only links after this id"),
                    limit_field("links", MAX_LISTED, MAX_LISTED),
                ),
            ),
            ApiOperation(
                "GET",
                f"{V1}/link-history",
                "List or search active and ended links, newest first",
                self._history,
                {"links": [LINK], "next": (int, None)},
                managers=True,
                query=(
                    Field("user", "text", "only the links of users of this name, including removed ones"),
                    Field("search", "text", "a part of an address or of a file's name"),
                    Field(
                        "before",
                        "whole",
                        "the value of `next` in the previous response, which may have been an empty page",
                    ),
                    limit_field("links", PAGE_LINKS, MAX_LISTED),
                ),
            ),
            ApiOperation(
                "GET",
                f"{V1}/links/{{id}}",
                "Show an active or ended link with its files and uses",
                self._show,
                LINK | _ACTIVITY,
                where=(LINK_ID,),
                managers=True,
                query=(Field("page", "whole", "the page of files and uses; default: 1", low=1, high=1_000_000),),
            ),
            ApiOperation(
                "DELETE",
                f"{V1}/links/{{id}}",
                "Revoke a link, and end the sessions of its visitors",
                self._revoke,
                {"id": int, "sessions": [int]},
                OPERATOR,
                (LINK_ID,),
                managers=True,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._epoch.barrier()
        managers = self._machine.managers
        user = self._user(call)
        part = managers.part_of(call.actor)
        records = self._machine.share_links.records
        page = []
        async for link in Walk().over(records.active(now_ms(), user, call.query.get("after", 0)), 4):
            if managers.has(part, link.user):
                page.append(link.id)
            if len(page) >= call.query.get("limit", MAX_LISTED):
                break
        return await listing("links", page, lambda number: records.get(number) and self._listed(number, part))

    async def _history(self, call: Call) -> Any:
        await self._epoch.barrier()
        machine = self._machine
        query = call.query
        part = machine.managers.part_of(call.actor)
        found, following = await search(
            machine,
            partial(_is_visible, machine, part),
            self._user(call),
            query.get("search", ""),
            query.get("before", 0),
            query.get("limit", PAGE_LINKS),
        )
        links = [self._listed(record.link.id, part) async for record in Walk().over(found, QUERY_COST)]
        return {"links": list(filter(None, links)), "next": following}

    async def _show(self, call: Call) -> Any:
        await self._epoch.barrier()
        record = _visible_record(self._machine, call.path["id"], call.actor)
        files, uses, has_more = self._machine.share_links.uses.activity(record.link, call.query.get("page", 1))
        return {
            **self._shown(record, self._machine.managers.part_of(call.actor)),
            "files": [{"path": path, "size": size} for path, size in files.listed],
            "file_count": files.total,
            "files_truncated": files.is_truncated,
            "more": has_more,
            "uses": [
                {
                    "time": iso(use.time_ms),
                    "email": use.email or None,
                    "name": use.name or None,
                    "path": use.path,
                    "size": use.size,
                }
                for use in uses
            ],
        }

    async def _revoke(self, call: Call) -> Any:
        await self._epoch.barrier()
        link = visible_link(self._machine, call.path["id"], call.actor)
        return await self._epoch.value(ShareLinkRevoke(link.id, actor=call.actor))

    def _user(self, call: Call) -> str | None:
        user: str | None = call.query.get("user")
        return user if user is None or self._machine.users.get(user) else composed(user)

    def _listed(self, number: int, part: set[str] | None) -> dict[str, Any] | None:
        record = self._machine.share_links.history.get(number, now_ms())
        return self._shown(record, part) if record else None

    def _shown(self, record: ShareLinkHistoryEntry, part: set[str] | None) -> dict[str, Any]:
        link = record.link
        selected, names = self._machine.share_links.history.names(link, MAX_NAMES)
        return {
            "id": link.id,
            "user": link.user,
            "kind": link.kind,
            "path": path_text(link.path),
            "location": record.location,
            "ended": iso_or_none(record.ended_ms),
            "end_reason": record.reason or None,
            "owner_removed": not record.has_owner,
            "type": "file" if link.version else "directory",
            "created": iso(link.created_ms),
            "expires": iso(link.expires_ms),
            "has_password": bool(link.password_hash),
            "emails": list(link.emails),
            "max_downloads": link.max_downloads or None,
            "downloads": link.downloads,
            "uploads": link.uploads,
            "max_downloads_per_recipient": link.details.max_per_recipient or None,
            "last_used": iso_or_none(link.used_ms),
            "problem": record.problem or self._machine.share_links.records.status(link, now_ms()) or None,
            "warnings": []
            if record.reason
            else warnings_of(self._machine, self._settings, self._mailer, link, part=part),
            "selected": selected,
            "names": list(map(text_of, names)),
            "max_bytes": link.details.max_bytes or None,
            "recipients": [
                {
                    "email": one.email,
                    "mail": one.state,
                    "withdrawn": one.is_withdrawn,
                    "files": one.files,
                    "downloads": one.downloads,
                    "last_used": iso_or_none(one.used_ms),
                }
                for one in self._machine.share_links.records.recipients(link.id)
            ],
        }
