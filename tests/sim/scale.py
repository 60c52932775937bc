"""Large clusters: progress while any minority is down, and the messages that one small upload costs.

`python -m tests.sim.scale` prints the message counts for several sizes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from raftmft.raft import patches
from tests.sim.clients import Clients
from tests.sim.cluster import Cluster
from tests.sim.member import Member
from tests.sim.seeds import small_bounds

WRITE_PAUSE_S = 3.0
"""The limit of promise 6 in docs/contract.md."""
CLIENT_TURN_S = 0.001
"""The time between a reply to a session and its next request."""


@contextmanager
def running(seed: int, size: int) -> Iterator[Cluster]:
    """Yields a cluster whose members are all ready, with a reliable network and fast disks."""
    cluster = Cluster(seed, size, loss=0.0, repeat=0.0)
    cluster.late = 0.0
    cluster.sync_times_s = (0.0005, 0.001)
    with patches.use_clock(lambda: cluster.now), small_bounds():
        for member in cluster.members.values():
            member.start()
        await_ready(cluster)
        yield cluster


def await_ready(cluster: Cluster) -> None:
    """Lets time pass until every member serves."""
    for _ in range(100):
        if all(member.frontend is not None and member.frontend.is_ready for member in cluster.members.values()):
            return
        cluster.run(0.1)
    raise AssertionError("not every member became ready")


def time_to_write_s(cluster: Cluster, clients: Clients, member: Member) -> float:
    """Writes through the member, and returns how long it took until that was acknowledged."""
    began = cluster.now
    ended = list[bool]()
    clients.write(member, "probe", ended.append)
    assert cluster.run(10.0, lambda: bool(ended)) and ended[0], f"a write through {member.name} failed"
    return cluster.now - began


def survive_minorities(seed: int, size: int, rounds: int) -> None:
    """Takes away the largest possible minority several times, alternately with and without the leader."""
    with running(seed, size) as cluster:
        rng = cluster.rng
        clients = Clients(cluster)
        clients.begin()
        for number in range(rounds):
            cluster.run(0.3)
            leader = cluster.leader()
            assert leader is not None
            others = [member for member in cluster.members.values() if member is not leader]
            rng.shuffle(others)
            order = [*others, leader] if number % 2 else [leader, *others]
            down, up = order[: (size - 1) // 2], order[(size - 1) // 2 :]
            for member in down:
                _take_down(cluster, member)
            took_s = time_to_write_s(cluster, clients, up[0])
            assert took_s < WRITE_PAUSE_S, f"writes paused for {took_s:.1f} s"
            cluster.run(0.3)
            cluster.cut_ways.clear()
            for member in down:
                member.paused_until = 0.0
                if member.replica is None:
                    member.start()
            await_ready(cluster)
        clients.stopped = True
        assert cluster.run(30.0, lambda: not clients.open), "some client is never answered"
        cluster.settle()
        clients.check()


def _take_down(cluster: Cluster, member: Member) -> None:
    """Only a crash is noticed by the others at once, because it closes the links."""
    if cluster.rng.random() < 0.5:
        member.crash(power=True)
    else:
        cluster.cut_ways |= {way for name in cluster.names for way in ((name, member.name), (member.name, name))}


@dataclass(frozen=True, slots=True)
class Cost:
    """Messages per upload, including heartbeats: sent in total, and sent or received by one member."""

    total: float
    leader: float
    idlest_follower: float
    uploads: int


def upload_cost(size: int, sessions: int, *, barriers: int = 2, seconds: float = 1.0) -> Cost:
    """Runs sessions on as many followers as possible. Each repeats `barriers` read barriers and one commit."""
    with running(0, size) as cluster:
        leader = cluster.leader()
        handled = Counter[str]()
        assert leader is not None
        followers = [member for member in cluster.members.values() if member is not leader]
        for member in cluster.members.values():
            member.on_leave = lambda out, name=member.name: handled.update((name, out.member))
        for number in range(sessions):
            _Session(cluster, followers[number % len(followers)], barriers).go_on()
        before = leader.state.applied
        cluster.run(seconds)
        uploads = leader.state.applied - before
    fewest = min(handled[member.name] for member in followers)
    return Cost(handled.total() / 2 / uploads, handled[leader.name] / uploads, fewest / uploads, uploads)


class _Session:
    """Uploads one file after another."""

    def __init__(self, cluster: Cluster, member: Member, barriers: int) -> None:
        assert member.frontend is not None
        self._cluster = cluster
        self._frontend = member.frontend
        self._barriers = barriers
        self._requests = 0

    def go_on(self, *_: object) -> None:
        """Sends the next request after a client's turnaround."""
        self._cluster.after(CLIENT_TURN_S, self._request)

    def _request(self) -> None:
        self._requests += 1
        if self._requests % (self._barriers + 1):
            self._frontend.read(0, self.go_on, may_be_timed=False)
        else:
            self._frontend.execute(self._cluster.make_state.write(0, self._requests), self.go_on)


def main() -> None:
    """Prints the messages per upload."""
    print("members sessions barriers    total   leader follower  uploads")
    for barriers in (0, 2):
        for sessions in (1, 8):
            for size in (3, 9, 15, 64):
                cost = upload_cost(size, sessions, barriers=barriers)
                print(
                    f"{size:7} {sessions:8} {barriers:8} {cost.total:8.1f} {cost.leader:8.1f} "
                    f"{cost.idlest_follower:8.1f} {cost.uploads:8}",
                    flush=True,
                )


if __name__ == "__main__":
    main()
