"""Registers this member's certificate with the cluster, renews it at two thirds of its lifetime, and retires the old
one.

Every member can sign its own certificate, because the CA's key is sealed with the cluster key. This is safe because a
signature alone admits no host: only listed certificates are trusted. A renewal is committed before the new pair is
used, and the old certificate is retired afterward, so the member always has a listed certificate. For members that are
offline in the meantime, the old key endorses the new certificate (cluster/succession.py).

A renewal needs two clocks to agree that it is due: this host's and the cluster's. The later one dates the new
certificate, and so no longer finds it due. Clocks that disagree therefore cause no series of renewals.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime

import trio
from cryptography import x509

from raftmft.cluster.authority_file import is_issued_by
from raftmft.cluster.certificates import (
    CertificateFiles,
    expires_at,
    fingerprint_of_pem,
    issue_member,
    load_member,
    write_file,
)
from raftmft.cluster.renewing import is_due, prepare, take, utc
from raftmft.cluster.succession import archive_chain, succeed
from raftmft.core.commands import AuthorityAdopt, CertAdd, CertRetire
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.node.keys.authority import Authority
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run

log = logging.getLogger(__name__)

LOOK_EVERY_S = 60.0
RETRY_S = 5.0


class Renewal:
    """Maintains this member's TLS files, and calls each of `reloads` after it has changed them."""

    def __init__(
        self,
        cluster_id: str,
        me: str,
        files: CertificateFiles,
        state: ReplicatedState,
        epoch: Epoch,
        authority: Authority,
        reloads: Sequence[Callable[[CertificateFiles], None]],
        clock_ms: Callable[[], int],
    ) -> None:
        self._cluster_id = cluster_id
        self._me = me
        self._files = files
        self._state = state
        self._epoch = epoch
        self._authority = authority
        self._reloads = reloads
        self._clock_ms = clock_ms
        self._trusted = files.authority.read_bytes()
        self._one_at_a_time = trio.Lock()

    async def run(self) -> None:
        """Checks the certificate every LOOK_EVERY_S until cancelled. Start it once the boot epoch has begun."""
        while True:
            pause_s = LOOK_EVERY_S
            try:
                await self.step()
            except (RaftmftError, OSError) as error:
                note_error(error)
                log.warning("certificate maintenance is postponed: %s", error)
                pause_s = RETRY_S
            note_run()
            await trio.sleep(pause_s)

    async def step(self) -> None:
        """Renews the certificate if it is due, and retires unused ones. Raises RaftmftError or OSError."""
        await self._ensure_listed()
        if self._is_due(utc(self._clock_ms())) and self._is_due(await self._cluster_time()):
            await self.renew()
        async with self._one_at_a_time:  # a renewal in progress lists a certificate that is not in use yet
            await self._retire_others()

    def _is_due(self, now: datetime) -> bool:
        return is_due(self._files.certificate.read_bytes(), now)

    async def _cluster_time(self) -> datetime:
        """Brings the state up to date, and returns the median of the voters' clocks."""
        await self._epoch.barrier(timed=True)
        return utc(self._state.machine.stamp_ms or self._clock_ms())

    def _reload(self) -> None:
        for reload in self._reloads:
            reload(self._files)

    async def update_trust(self) -> None:
        """Brings keys/ca.crt and the TLS contexts in line with the replicated CAs. Raises RaftmftError or OSError."""
        async with self._one_at_a_time:
            if self._authority.file_content() != self._trusted:
                await self._epoch.barrier()  # the file may be newer than a state that is being rebuilt
                await self._trust(self._authority.file_content())

    async def _trust(self, content: bytes) -> None:
        if content != self._trusted:
            await trio.to_thread.run_sync(lambda: write_file(self._files.authority, content, mode=0o644))
            self._reload()
            self._trusted = content

    async def adopt(self) -> None:
        """Gets a certificate of the current CA if necessary, and commits that. Raises RaftmftError or OSError."""
        current = self._authority.rows()[0].certificate
        if not is_issued_by(
            x509.load_pem_x509_certificate(self._files.certificate.read_bytes()),
            [x509.load_pem_x509_certificate(current.encode())],
        ):
            await self.renew()
        async with self._one_at_a_time:
            self._reload()  # an earlier attempt may have failed after it had replaced the files
            await self._retire_others()
            await self._epoch.value(AuthorityAdopt(self._me, current))

    async def renew(self) -> str:
        """Switches to a new key and certificate, and returns the new fingerprint. Raises RaftmftError or OSError.

        A failure or cancellation before the commit leaves the old pair in use. After the commit, the next periodic
        check retires whichever certificate is not in use.
        """
        async with self._one_at_a_time:
            now = max(await self._cluster_time(), utc(self._clock_ms()))
            await self._retire_others()  # interrupted attempts must not use up the member's MAX_LISTED certificates
            authority = self._authority.for_members()
            await self._trust(authority.certificate)
            old = load_member(self._files)
            issued = issue_member(authority, self._me, now=now)
            issued = replace(issued, certificate=succeed(old, issued.certificate, self._cluster_id, self._me))
            await trio.to_thread.run_sync(archive_chain, self._files)
            await trio.to_thread.run_sync(prepare, self._files, issued)
            # Commit before the switch, and retire after it: the certificate in use must always be a listed one.
            await self._add(issued.certificate, issued.fingerprint)
            await trio.to_thread.run_sync(take, self._files)
            self._reload()
            log.info(
                "renewed this member's certificate: %s, valid until %s",
                issued.fingerprint[:16],
                expires_at(issued.certificate).isoformat(),
            )
            await self._retire_others()
            return issued.fingerprint

    async def _ensure_listed(self) -> None:
        """Ensures that the replicated state lists the current certificate with its expiry time."""
        certificate = self._files.certificate.read_bytes()
        used = fingerprint_of_pem(certificate)
        row = self._state.machine.certificates.get(used)
        if row is None or row.not_after_ms == 0:
            await self._add(certificate, used)

    async def _add(self, certificate: bytes, fingerprint: str) -> None:
        command = CertAdd(self._me, fingerprint, int(expires_at(certificate).timestamp() * 1000))
        try:
            await self._epoch.value(command)
        except OutcomeUnknown:
            await self._epoch.value(command)  # the command is idempotent
        except NotApplied:
            await trio.sleep(RETRY_S / 10)
            await self._epoch.value(command)

    async def _retire_others(self) -> None:
        used = fingerprint_of_pem(self._files.certificate.read_bytes())
        listed = self._state.machine.certificates.listed()
        if listed.get(used) != self._me:
            return
        for fingerprint, member in listed.items():
            if member == self._me and fingerprint != used:
                await self._epoch.value(CertRetire(self._me, fingerprint))
