"""Registers this member's certificate with the cluster, renews it at two thirds of its lifetime, and retires the old
one.

Every member can sign its own certificate, because the CA's key is sealed with the cluster key. This is safe because a
signature alone admits no host: only listed certificates are trusted. A renewal is committed before the new pair is
used, and the old certificate is retired afterward, so the member always has a listed certificate. For members that are
offline in the meantime, the old key endorses the new certificate (cluster/succession.py). An endorsement by an expired
certificate is not accepted.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace

import trio
from cryptography import x509

from raftmft.cluster.authority_file import is_issued_by
from raftmft.cluster.certificates import (
    CertificateFiles,
    Issued,
    expires_at,
    fingerprint_of_pem,
    issue_member,
    load_member,
    make_key,
    public_key_of,
    sign,
    write_file,
)
from raftmft.cluster.joining import ask_to_join
from raftmft.cluster.renewing import is_due, prepare, take, utc
from raftmft.cluster.succession import succeed
from raftmft.core.commands import AuthorityAdopt, CertAdd, CertRetire
from raftmft.errors import NotApplied, OutcomeUnknown, RaftmftError
from raftmft.node.keys.authority import Authority
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.wire.joining import RenewRequest, statement
from raftmft.wire.token import SECRET_BYTES, JoinToken

log = logging.getLogger(__name__)

LOOK_EVERY_S = 60.0
RETRY_S = 5.0
EXPIRED_LINE = ("the certificate of this member has expired (%s), so other members refuse its links. Check this host's "
                "clock. Requesting a new certificate from the other members")


class Renewal:
    """Maintains this member's TLS files, and calls each of `reloads` after it has changed them."""

    def __init__(self, cluster_id: str, me: str, files: CertificateFiles, state: ReplicatedState, epoch: Epoch,
                 authority: Authority, reloads: Sequence[Callable[[CertificateFiles], None]],
                 clock_ms: Callable[[], int]) -> None:
        self._cluster_id, self._me, self._files, self._state, self._epoch = cluster_id, me, files, state, epoch
        self._authority, self._reloads, self._clock_ms = authority, reloads, clock_ms
        self._trusted = files.authority.read_bytes()
        self._one_at_a_time = trio.Lock()

    async def run(self) -> None:
        """Checks the certificate every LOOK_EVERY_S until cancelled. Start it once the boot epoch has begun."""
        while True:
            pause_s = LOOK_EVERY_S
            try:
                await self._tell()
                if is_due(self._files.certificate.read_bytes(), utc(self._clock_ms())):
                    await self.renew()
                async with self._one_at_a_time:  # a renewal in progress lists a certificate that is not in use yet
                    await self._retire_others()
            except (RaftmftError, OSError) as error:
                note_error(error)
                log.warning("certificate maintenance is postponed: %s", error)
                pause_s = RETRY_S
            note_run()
            await trio.sleep(pause_s)

    def warn_if_expired(self) -> bool:
        """Returns whether the certificate has expired according to this host's clock, and logs an error if so."""
        until = expires_at(self._files.certificate.read_bytes())
        if utc(self._clock_ms()) < until:
            return False
        log.error(EXPIRED_LINE, until.isoformat())
        return True

    async def run_expired(self, cluster_id: str, addresses: Callable[[], Sequence[str]]) -> None:
        """Renews an expired certificate through another member's JoinServer, retrying until it succeeds.

        Returns immediately if the certificate has not expired. `addresses` returns the other members' HOST:PEERPORT.
        """
        while self.warn_if_expired():
            try:
                await self._renew_by_join_server(cluster_id, addresses())
                return
            except (RaftmftError, OSError) as error:
                log.error("cannot renew the expired certificate yet: %s", error)
            await trio.sleep(RETRY_S)

    async def _renew_by_join_server(self, cluster_id: str, addresses: Sequence[str]) -> None:
        old, key = load_member(self._files), make_key()
        public_key = public_key_of(key)
        authority = fingerprint_of_pem(self._files.authority.read_bytes())

        def request() -> RenewRequest:
            at = self._clock_ms()
            said = statement(cluster_id, self._me, public_key, at)
            return RenewRequest(self._me, old.certificate, public_key, at, sign(old.key, said))

        token = JoinToken(cluster_id, authority, bytes(SECRET_BYTES), 0, tuple(addresses))
        answer, trusted = await ask_to_join(token, request, clock_ms=self._clock_ms)
        issued = Issued(answer.certificate, key)
        async with self._one_at_a_time:
            await self._trust(trusted)  # the CA may have been rotated in the meantime
            await trio.to_thread.run_sync(prepare, self._files, issued)
            await trio.to_thread.run_sync(take, self._files)
            self._load()
        log.info("renewed this member's expired certificate: %s", issued.fingerprint[:16])

    def _load(self) -> None:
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
            self._load()
            self._trusted = content

    async def adopt(self) -> None:
        """Gets a certificate of the current CA if necessary, and reports that. Raises RaftmftError or OSError."""
        current = self._authority.rows()[0].certificate
        if not is_issued_by(x509.load_pem_x509_certificate(self._files.certificate.read_bytes()),
                            [x509.load_pem_x509_certificate(current.encode())]):
            await self.renew()
        async with self._one_at_a_time:
            self._load()  # an earlier attempt may have failed after it had replaced the files
            await self._retire_others()
            await self._epoch.value(AuthorityAdopt(self._me, current))

    async def renew(self) -> str:
        """Switches to a new key and certificate, and returns the new fingerprint. Raises RaftmftError or OSError.

        A failure or cancellation before the commit leaves the old pair in use. After the commit, the next periodic
        check retires whichever certificate is not in use.
        """
        async with self._one_at_a_time:
            await self._epoch.barrier()
            await self._retire_others()  # interrupted attempts must not use up the member's MAX_LISTED certificates
            authority = self._authority.for_members()
            await self._trust(authority.certificate)
            now = utc(self._clock_ms())
            issued = issue_member(authority, self._me, now=now)
            issued = replace(issued, certificate=succeed(
                load_member(self._files), issued.certificate, self._cluster_id, self._me, now))
            await trio.to_thread.run_sync(prepare, self._files, issued)
            await self._add(issued.certificate, issued.fingerprint)
            await trio.to_thread.run_sync(take, self._files)
            self._load()
            log.info("renewed this member's certificate: %s, valid until %s", issued.fingerprint[:16],
                     expires_at(issued.certificate).isoformat())
            await self._retire_others()
            return issued.fingerprint

    async def _tell(self) -> None:
        """Ensures that the replicated state lists the current certificate with its expiry time."""
        certificate = self._files.certificate.read_bytes()
        used = Issued(certificate, b"").fingerprint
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
        used = Issued(self._files.certificate.read_bytes(), b"").fingerprint
        listed = self._state.machine.certificates.listed()
        if listed.get(used) != self._me:
            return
        for fingerprint, member in listed.items():
            if member == self._me and fingerprint != used:
                await self._epoch.value(CertRetire(self._me, fingerprint))
