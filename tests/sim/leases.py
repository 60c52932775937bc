"""Read leases in the simulation: a member's lease clock and board, and the faults that are aimed at leases.

`reads.mode` is the register MODE. In a cluster with `is_leased`, leases are on while its value is even.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftmft.core.commands import Command
from raftmft.raft.messages import LeaseRequest, decode
from raftmft.raft.transport import Outgoing
from tests.sim.machine import KEYS, MODE

if TYPE_CHECKING:
    from tests.sim.member import Member
    from tests.sim.patterns import Patterns

RATES = (0.955, 1.0, 1.045)
"""How fast a lease clock may run. The extremes nearly use up CLOCK_MARGIN."""


class SimBoard:
    """A host's lease clock, and its LeaseHost. As on the real board, an unapplied write blocks the reads of its own
    register, and an unapplied change of the mode blocks all reads.
    """

    def __init__(self, member: Member) -> None:
        self._member = member
        self._cluster = member.cluster
        self._rate = 1.0
        self._since = self._cluster.now
        self._clock_then = 1000.0 * len(self._cluster.members) + 1
        self._noted: list[tuple[int, int]] = []
        self._expires_s = 0.0
        self._blocked = set[int]()

    def clock(self) -> float:
        """The host's CLOCK_BOOTTIME."""
        return self._clock_then + (self._cluster.now - self._since) * self._rate

    def set_rate(self, rate: float) -> None:
        """Changes the speed of the clock without a jump."""
        self._clock_then = self.clock()
        self._since = self._cluster.now
        self._rate = rate

    def may_read(self, key: int) -> bool:
        """Whether a worker would answer a read by itself. It does so even while its node is paused."""
        return self.clock() < self._expires_s and not self._blocked & {key, MODE}

    def check(self) -> None:
        """Fails if a worker could read a register here although another member has applied a later write to it."""
        for key in range(KEYS):
            written = self._cluster.last_writes.get(key, 0)
            assert written <= self._member.state.applied or not self.may_read(key), (
                f"the lease of {self._member.name} allows a stale read of register {key}, written at entry {written}"
            )

    # --- LeaseHost ---------------------------------------------------------------------------------------------------
    def is_enabled(self) -> bool:
        return self._member.state.read(MODE) % 2 == 0

    def may_enable(self, command: Command) -> bool:
        return self._member.state.key_of(command) == MODE

    def is_serving(self) -> bool:
        return self._member.frontend is not None and self._member.frontend.is_ready

    def note(self, index: int, command: Command) -> None:
        if (key := self._member.state.key_of(command)) is not None:
            self._noted.append((index, key))

    def show(self, expires_s: float, applied: int) -> None:
        self._noted = [(index, key) for index, key in self._noted if index > applied]
        self._expires_s, self._blocked = expires_s, {key for _, key in self._noted}
        self.check()

    def clear(self) -> None:
        self._noted = []
        self._expires_s = 0.0


class LeaseFaults:
    """Faults for the Nemesis of a leased cluster."""

    def __init__(self, patterns: Patterns) -> None:
        self.patterns = patterns
        self.clients = patterns.clients
        self.cluster = patterns.cluster
        self.rng = patterns.rng

    def drift(self) -> bool:
        """Every lease clock takes another speed."""
        for member in self.cluster.members.values():
            member.board.set_rate(rate := self.rng.choice(RATES))
            self.cluster.note(f"{member.name}'s lease clock runs at {rate}")
        return True

    def switch(self) -> bool:
        """Leases are turned off, and on again soon. Half of the changes are followed by `abandon_holder`."""
        self._set_mode(1)
        self.cluster.after(self.rng.choice((0.01, 0.3, 2.0)), lambda: self._set_mode(2))
        return True

    def _set_mode(self, value: int) -> None:
        cluster = self.cluster
        hosts = self.clients.ready_hosts()

        def ended(*_: object) -> None:
            if value == 2:
                cluster.after(1.0, ensure_on)
            if self.rng.random() < 0.5 and not cluster.is_healed:
                cluster.after(self.rng.choice((0.0, 0.2)), self.abandon_holder)

        def ensure_on() -> None:
            leader = cluster.leader()
            if not cluster.is_healed and (leader is None or not leader.board.is_enabled()):
                self._set_mode(2)

        if hosts and not cluster.is_healed and (frontend := self.rng.choice(hosts).frontend) is not None:
            cluster.note(f"leases are turned {'off' if value == 1 else 'on'}")
            frontend.execute(cluster.make_state.write(MODE, value), ended)
        else:
            ended()

    def abandon_holder(self) -> bool:
        """The leader hands over to a follower, which is asked to write. Another follower, or the leader itself, is cut
        off with its lease.
        """
        cluster = self.cluster
        leader = self.cluster.leader()
        if leader is None or leader.replica is None or not leader.replica.engine.holders:
            return False
        others = [host for host in self.clients.ready_hosts() if host is not leader]
        if len(others) < 2:
            return False
        holder, successor = self.rng.sample(others, 2)
        cluster.note(f"{leader.name} hands over to {leader.replica.engine.hand_over(successor.name)}")
        leader.hurry()
        self._cut_off(self.rng.choice((holder, leader)))
        self._keep_writing(successor)
        return True

    def late_grant(self) -> bool:
        """A member is paused and cut off just after it has asked for a lease, and finds the grant when it continues."""
        cluster = self.cluster
        hosts = [host for host in self.clients.ready_hosts() if host.on_leave is None and host is not cluster.leader()]
        if not hosts:
            return False
        member = self.rng.choice(hosts)

        def sent(out: Outgoing) -> None:
            if isinstance(decode(out.body), LeaseRequest):
                member.on_leave, member.paused_until = None, cluster.now + self.rng.choice((0.3, 1.0))
                cluster.note(f"{member.name} pauses after asking for a lease")
                cluster.after(0.005, lambda: self._cut_off(member))
                cluster.after(0.01, lambda: self._keep_writing(cluster.members[out.member]))

        member.on_leave = sent
        return True

    def _cut_off(self, member: Member) -> None:
        cluster = self.cluster
        ways = self.patterns.around(member)
        if not cluster.is_healed:
            cluster.cut_ways |= ways
            cluster.note(f"{member.name} is cut off with its lease")
            cluster.after(1.5, lambda: cluster.cut_ways.difference_update(ways))

    def _keep_writing(self, member: Member) -> None:
        def write() -> None:
            if member in self.clients.ready_hosts() and not self.clients.stopped:
                self.clients.write(member, "rival", lambda _: None)

        for delay_s in (0.0, 0.05, 0.2):
            self.cluster.after(delay_s, write)
