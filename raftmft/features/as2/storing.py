"""Serves the workers' requests to store verified messages (core/as2/arrivals.py)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from raftmft.core.as2.commands import As2Receive, As2Repeat
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.manifest import Manifest
from raftmft.core.options import AS2_KEEP_CONTENT_KEY, ENCRYPTION_KEY, ON
from raftmft.core.outcome import Code
from raftmft.core.protocols import AS2
from raftmft.core.state import Refuse
from raftmft.features.base import Node
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.files import MAX_PLACEMENTS, own_session
from raftmft.node.services.https.logins import Verified
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.as2_storing import PlanMessage, RepeatMessage, StoragePlan, StoreMessage
from raftmft.wire.worker.routing import handles

LOGIN_METHOD = "partner"


class Storing:
    """Adds itself to the services of the HTTPS port."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._machine = node.state.machine
        self._arrivals = node.state.machine.as2.arrivals
        node.https_services.handlers.append(self)
        node.https_services.logins.verifiers[AS2] = _verified

    @handles
    def _plan(self, worker: Worker, request: PlanMessage) -> StoragePlan:
        options = self._machine.options
        with _as_rejection():
            target = self._arrivals.target_of(own_session(worker, request.session), request.arrival)
            self._arrivals.check_upload(target, request.size_bytes)
            is_inline = (
                request.size_bytes <= MAX_INLINE_BYTES
                and options.uploads_are_inline
                and self._arrivals.case_of(target, Manifest(request.size_bytes), "") is None
                and self._node.inline_uploads.may_log_content(options.get(ENCRYPTION_KEY) == ON, request.size_bytes)
            )
        return StoragePlan(is_inline, bool(options.get(AS2_KEEP_CONTENT_KEY)))

    @handles
    async def _store(self, worker: Worker, request: StoreMessage) -> None:
        """Tries again if the members or the inspection rules have changed meanwhile."""
        own_session(worker, request.session)
        for attempts_left in reversed(range(MAX_PLACEMENTS)):
            try:
                return await self._commit(request)
            except Rejected as refusal:
                if refusal.code not in (Code.STALE_PLACEMENT, Code.UNINSPECTED) or not attempts_left:
                    raise
            await self._node.epoch.barrier()

    async def _commit(self, request: StoreMessage) -> None:
        node = self._node
        session = request.session
        payload = request.payload
        body = request.body
        verdict = None
        if payload.inline:
            node.inline_uploads.check_content(is_encrypted=len(payload.inline) > payload.manifest.size)
        elif self._machine.inspection.scope.is_on:
            with _as_rejection():
                target = self._arrivals.target_of(session, request.arrival)
                case = self._arrivals.case_of(target, payload.manifest, payload.digest)
            verdict = None if case is None else await node.inspector.verdict(case)
        staged = {one.staged: one.manifest for one in (payload, body) if one is not None and one.staged}
        value = await node.staged_uploads.commit(
            session,
            staged,
            lambda placement: As2Receive(
                session,
                request.arrival,
                payload.manifest,
                payload.inline,
                payload.digest,
                body.manifest if body else None,
                request.keeps_body,
                placement,
                verdict,
                request.mdn,
            ),
        )
        if "refused" in value:
            raise Rejected(Code.REFUSED, value["refused"])

    @handles
    async def _repeat(self, worker: Worker, request: RepeatMessage) -> None:
        session = own_session(worker, request.session)
        await self._node.epoch.value(As2Repeat(session, request.arrival, request.digest, request.mdn))


async def _verified(user: str, partner: str, _address: str) -> Verified:
    """The worker has verified the message, and the login's entry checks that the partner still has this user."""
    return Verified(user, LOGIN_METHOD, f"{AS2}:{partner}")


@contextmanager
def _as_rejection() -> Iterator[None]:
    try:
        yield
    except Refuse as refusal:
        raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
