"""Serves the requests with which users prepare and send drafts (core/links/drafts.py)."""

from __future__ import annotations

from dataclasses import replace

from raftmft.core.identity.access.private_storage import sending_path
from raftmft.core.links.commands import ShareLinkSend
from raftmft.core.links.sendings.commands import DraftCreate, DraftProtect
from raftmft.core.machine.state_machine import Machine
from raftmft.core.state import Refuse
from raftmft.features.share_links.owners import ShareLinkOwners
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker import drafts as m
from raftmft.wire.worker.routing import handles
from raftmft.wire.worker.share_links import CreatedLink


class DraftOwners:
    """The terms are checked before the upload, and given again when the draft is sent.

    A draft stores only whether they had a password or a code, so that a script cannot drop these by mistake.
    """

    def __init__(self, machine: Machine, epoch: Epoch, owners: ShareLinkOwners) -> None:
        self._machine = machine
        self._epoch = epoch
        self._owners = owners
        self._links = machine.share_links

    @handles
    async def _prepare(self, worker: Worker, request: m.PrepareDraft) -> m.OwnDraft:
        draft, command, _ = await self._checked(worker, request)
        if request.draft or command.password_hash or command.emails:
            await self._epoch.value(
                DraftProtect(command.session, draft.id, bool(command.password_hash), bool(command.emails))
            )
        return draft

    @handles
    async def _send(self, worker: Worker, request: m.SendDraft) -> CreatedLink:
        draft, command, token = await self._checked(worker, m.PrepareDraft(request.link, request.draft, 0, 0))
        return await self._owners.commit(replace(command, path=sending_path(draft.id)), token, request.link.origin)

    @handles
    async def _list(self, worker: Worker, request: m.ListDrafts) -> list[m.OwnDraft]:
        user = worker.sessions[own_session(worker, request.session)]
        await self._epoch.barrier()
        if (profile := self._machine.profiles.get(user)) is None or not profile.view.hidden:
            return []
        return [m.OwnDraft(draft.id, draft.delete_ms) for draft in self._links.drafts.of(profile.view.uid)]

    async def _checked(self, worker: Worker, request: m.PrepareDraft) -> tuple[m.OwnDraft, ShareLinkSend, str]:
        """Returns the existing or new draft, and the command and token of its link. Raises Rejected."""
        command, token = await self._owners.command_of(worker, request.link, is_private=True)
        assert isinstance(command, ShareLinkSend)
        try:
            uid = self._links.visitors.principal_of(command.session).uid
            draft = self._links.drafts.unsent(uid, request.draft) if request.draft else None
            self._links.sending.check_in_advance(command)
            self._links.drafts.check_space(command.session, request.size, request.files)
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
        if draft is not None:
            return m.OwnDraft(draft.id, draft.delete_ms), command, token
        return m.OwnDraft(**await self._epoch.value(DraftCreate(command.session, command.kind))), command, token
