"""The RSA counterpart of the certificate for HTTPS and FTPS, which a worker requests when a client first needs it.

The cluster's has one key for each CA and period. The first member that needs it generates it, seals it with the vault
and proposes it. Every member signs the stored key deterministically, and so serves the same bytes. No key outlives its
CA, so a rotation of the CA also replaces the key that a stolen host knows.

A member that cannot store a key serves the previous period's certificate, which is still valid. It never serves a key
that is not committed, because a client might pin it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace

import trio

from raftmft.cluster.certificates import IssuedCertificate
from raftmft.cluster.https_certificates import PERIOD, Template, issue_rsa, make_rsa_key
from raftmft.core.members.commands import RsaKeyAdd
from raftmft.core.members.rsa_keys import sealed_rsa_key
from raftmft.errors import RaftmftError
from raftmft.node.keys.vault import Sealer
from raftmft.node.listener.https_certificate import CertificateSource
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire.worker.control import GetRsaCertificate
from raftmft.wire.worker.routing import handles

log = logging.getLogger(__name__)

RETRY_S = 1.0


class RsaCertificates:
    """Answers the workers' requests."""

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        epoch: Epoch,
        vault: Sealer,
        has_quorum: Callable[[], bool],
        source: Callable[[], CertificateSource],
    ) -> None:
        self._me = me
        self._state = state
        self._epoch = epoch
        self._vault = vault
        self._has_quorum = has_quorum
        self._source = source
        self._turn = trio.Lock()
        self._served_previous = trio.Event()
        self._warned_of = ""

    async def run(self, discard: Callable[[], None]) -> None:
        """Calls `discard` when workers have the previous period's certificate and should ask again, until canceled."""
        while True:
            await self._served_previous.wait()
            await trio.sleep(RETRY_S)
            if self._has_quorum():
                self._served_previous = trio.Event()
                discard()

    @handles
    async def _get(self, _: object, __: GetRsaCertificate) -> bytes:
        return await self.chain_and_key()

    async def chain_and_key(self) -> bytes:
        """Returns the certificate and its key in PEM format, or b"" if there is none. Raises RaftmftError."""
        async with self._turn:
            source = self._source()
            if (current := source.current) is not None and current.is_from_site:
                return current.rsa.chain_and_key if current.rsa else b""
            if (template := source.template) is None:
                return b""
            issued = self._existing(template) or await self._new_or_previous(template)
            return issued.certificate + issued.key

    def _existing(self, template: Template) -> IssuedCertificate | None:
        sealed = sealed_rsa_key(self._state.machine.settings, template.label)
        return issue_rsa(template, self._vault.open(_secret_name(template), sealed)) if sealed else None

    async def _new_or_previous(self, template: Template) -> IssuedCertificate:
        reason = "this member has no quorum"
        if self._has_quorum():
            key = await trio.to_thread.run_sync(make_rsa_key, abandon_on_cancel=True)
            try:
                sealed = await self._vault.seal(_secret_name(template), key)
                await self._epoch.value(RsaKeyAdd(self._me, template.label, sealed))
            except RaftmftError as error:
                reason = str(error)
        if issued := self._existing(template):  # Another member's key may have won.
            return issued
        previous = self._existing(replace(template, begin=template.begin - PERIOD))
        if self._warned_of != template.label:
            self._warned_of = template.label
            log.warning(
                "clients that need RSA %s until a new key can be stored: %s",
                "get the previous certificate" if previous else "cannot connect",
                reason,
            )
        if previous is None:
            raise RaftmftError(reason)
        self._served_previous.set()
        return previous


def _secret_name(template: Template) -> str:
    return f"RSA key {template.label}"
