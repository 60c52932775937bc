"""Rotates the cluster's certificate authority (CA), and moves this member to the new one (cluster/DESIGN.md)."""

from __future__ import annotations

import logging
from collections.abc import Callable

import trio

from raftmft.cluster import certificates
from raftmft.cluster.certificates import BACKDATED, IssuedCertificate, begins_at, seal, succeed_authority
from raftmft.cluster.renewing import utc
from raftmft.core import commands as c
from raftmft.core.members.authorities import MAX_AUTHORITIES
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.keys.authority import Authority
from raftmft.node.keys.vault import AUTHORITY_KEY
from raftmft.node.members.renewal import Renewal
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.wakeups import next_beat

log = logging.getLogger(__name__)

DAY_MS = 86_400_000
MAX_OVERLAP_MS = 365 * DAY_MS
MARGIN_MS = DAY_MS
"""An overlap ends this long before the former CA expires, because the clocks of clients may be ahead."""
LOOK_EVERY_S = 60.0
RETRY_S = 2.0
STAGGER_S = 1.0
"""A renewal reopens the member's peer links, so members renew this far apart."""
KEY_WAIT_S = 4.0
KEY_POLL_S = 0.05
_CHANGES = (
    c.AuthorityRotate,
    c.AuthorityAdopt,
    c.AuthorityFinish,
    c.MemberRemove,
    c.MemberRemoveChecked,
    c.CertRevoke,
    c.FeatureRaise,
)


def due_ms(authority: Authority) -> int:
    """Returns when the current CA is rotated automatically, which is a tenth of a lifetime before it expires."""
    return authority.end_ms() - int((certificates.AUTHORITY_DAYS - BACKDATED.days) * DAY_MS / 10)


class Rollover:
    """Runs on every member. `on_change` is called whenever the CA for the client ports may have changed.

    `cluster_time_ms` is the median of the voters' clocks on the leader, whose own clock must not cause a rotation.
    """

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        epoch: Epoch,
        authority: Authority,
        renewal: Renewal,
        cluster_key: Callable[[], bytes],
        leads: Callable[[], bool],
        on_change: Callable[[], None],
        clock_ms: Callable[[], int],
        cluster_time_ms: Callable[[], int],
        *,
        stagger_s: float = STAGGER_S,
        key_wait_s: float = KEY_WAIT_S,
    ) -> None:
        self._me = me
        self._machine = state.machine
        self._epoch = epoch
        self.stagger_s = stagger_s
        self.key_wait_s = key_wait_s
        self._authority = authority
        self._renewal = renewal
        self._cluster_key = cluster_key
        self._leads = leads
        self._on_change = on_change
        self._clock_ms = clock_ms
        self._cluster_time_ms = cluster_time_ms
        self._changed = trio.Event()
        state.subscribe(lambda *_: self._changed.set(), _CHANGES)
        state.on_installed(lambda: self._changed.set())

    async def run(self) -> None:
        """Does whatever step is due, until cancelled. Start it once the boot epoch has begun."""
        last_error = ""
        while True:
            self._changed = trio.Event()
            deadline = next_beat(RETRY_S if self._is_due() else LOOK_EVERY_S)
            if switch_ms := self._authority.switch_ms():
                deadline = min(deadline, trio.current_time() + (switch_ms - self._clock_ms()) / 1000)
            self._on_change()
            try:
                await self.step()
                last_error = ""
            except (RaftmftError, OSError) as error:
                note_error(error)
                if str(error) != last_error:
                    last_error = str(error)
                    log.warning("the rotation of the cluster's CA is postponed: %s", last_error)
                await trio.sleep(RETRY_S)
                continue
            note_run()
            with trio.move_on_at(deadline):
                await self._changed.wait()

    async def step(self) -> None:
        """Starts a rotation if it is due, and does this member's part of one. Raises RaftmftError or OSError.

        All progress is in the replicated state and in this member's files, so it can be interrupted anywhere.
        """
        if self._is_due() and self._leads():
            await self._await_cluster_key()
            if self._is_due():
                await self._propose(MAX_OVERLAP_MS, "")
        await self._renewal.update_trust()
        awaited = sorted(self._machine.authorities.awaited())
        if self._me in awaited:
            await trio.sleep(self.stagger_s * awaited.index(self._me))
            await self._renewal.adopt()
        elif not awaited and self._machine.authorities.trusts_former():  # the last awaited member was removed
            await self._renewal.adopt()

    async def rotate(self, overlap_ms: int, actor: str) -> None:
        """Commits a new CA, which clients see after `overlap_ms`. Raises RaftmftError."""
        await self._await_cluster_key()
        await self._propose(overlap_ms, actor)

    def _is_due(self) -> bool:
        return self._cluster_time_ms() >= due_ms(self._authority)

    async def _await_cluster_key(self) -> None:
        """Waits briefly for the rotation of the cluster key that follows the removal of a member."""
        await self._epoch.barrier()
        with trio.move_on_after(self.key_wait_s):
            while self._machine.settings.owes_rotation:
                await trio.sleep(KEY_POLL_S)

    async def _propose(self, overlap_ms: int, actor: str) -> None:
        """Commits a new CA. Each attempt creates a new key, because a removed host may decrypt a rejected command."""
        base = self._authority.rows()[0].certificate
        keys = self._authority.keys()
        now_ms = max(self._clock_ms(), self._cluster_time_ms())  # a clock that is behind must not shorten the overlap
        if overlap_ms and utc(now_ms) < begins_at(base.encode()):
            raise ConfigError(
                "the cluster's CA is not valid yet; correct this host's clock, or use --overlap 0s if it is right"
            )
        new, cross = succeed_authority(IssuedCertificate(base.encode(), keys[0]), utc(now_ms))
        sealed = seal(self._cluster_key(), AUTHORITY_KEY, b"".join([new.key, *keys][:MAX_AUTHORITIES]))
        until_ms = min(now_ms + overlap_ms, self._authority.end_ms() - MARGIN_MS) if overlap_ms else 0
        await self._epoch.value(
            c.AuthorityRotate(
                base=base,
                certificate=new.certificate.decode(),
                fingerprint=new.fingerprint,
                cross=cross.decode(),
                key=self._machine.settings.key,
                sealed_keys=sealed,
                made_ms=now_ms,
                until_ms=until_ms,
                actor=actor,
            )
        )
        log.warning("rotated the cluster's CA to %s; see raftmft ca status", new.fingerprint[:16])
