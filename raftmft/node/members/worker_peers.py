"""The node's part in data connections (transport/): it sends workers the member list and passes them sockets."""

from __future__ import annotations

import socket
from collections.abc import Callable, Collection

import trio

from raftmft.cluster.certificates import CertificateFiles, trust_anchors
from raftmft.cluster.wrapping import read_key_file
from raftmft.core.options import DIRECT, TRANSPORT_KEY
from raftmft.node.host.datadir import Seed
from raftmft.node.members.roster import Roster
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.workers.workers import Worker, Workers
from raftmft.wire import data
from raftmft.wire.frames import FrameError
from raftmft.wire.worker.handover import NewDataConnection
from raftmft.wire.worker.members import Credentials, Members, Peer


class WorkerPeers:
    """Keeps the workers' view of the members up to date. `linked` returns the members that have a control link."""

    def __init__(
        self,
        seed: Seed,
        state: ReplicatedState,
        roster: Roster,
        view: ClusterView,
        files: CertificateFiles,
        linked: Callable[[], Collection[str]],
        workers: Callable[[], Workers],
    ) -> None:
        self._seed = seed
        self._state = state
        self._roster = roster
        self._view = view
        self._linked = linked
        self._workers = workers
        self._credentials = credentials_of(files)
        self._turn = 0
        self._members: Members | None = None
        """What the workers were sent last, or None before the first one has started."""

    def is_usable(self, member: str) -> bool:
        """Returns whether workers may open data connections to the member."""
        return self._members is not None and member in self._members.peers

    def greet(self, worker: Worker) -> None:
        """Sends a new worker the credentials and the view."""
        self._members = self._members or self._gather()
        worker.link.notify(self._credentials)
        worker.link.notify(self._members)

    def refresh(self, *_: object) -> None:
        """Sends the view if it differs. Call it after each change of the roster, a link, liveness or an option."""
        if self._members is not None and (members := self._gather()) != self._members:
            self._members = members
            self._broadcast(members)

    def gossiped(self, member: str, what: str) -> None:
        """Handles an event of the gossip. Most are load reports, which do not affect the view."""
        if what != "load":
            self.refresh()

    def reload(self, files: CertificateFiles) -> None:
        """Makes the workers use the present files for later handshakes."""
        self._credentials = credentials_of(files)
        self._broadcast(self._credentials)

    async def take(self, accepted: socket.socket, address: str) -> None:
        """Reads the opening of a data connection and passes the socket to a worker, if one is running.

        Raises OSError or FrameError. The caller sets the timeout, and closes its socket in any case.
        """
        opening = b""
        while len(opening) < data.OPENING.size:
            await trio.lowlevel.wait_readable(accepted)
            if not (more := accepted.recv(data.OPENING.size - len(opening))):
                raise FrameError("closed a data connection during its opening")
            opening += more
        magic, process, ticket = data.OPENING.unpack(opening)
        if magic != data.MAGIC:
            raise FrameError("opened a data connection of an unknown version")
        worker = self._choose_worker(process)
        if worker is not None and self._members is not None:
            try:
                await worker.pass_file(NewDataConnection(address, ticket if process else b""), accepted.fileno())
            except ConnectionError, trio.ClosedResourceError:
                pass  # the worker is draining or has exited, so the peer asks this node instead

    def _choose_worker(self, pid: int) -> Worker | None:
        """Returns the worker with this process id or, if that is 0, the next responsive one.

        Workers take turns. Connections arrive in bursts before they cause any load, so a choice by load would give them
        all to one worker.
        """
        pool = self._workers()
        if pid:
            workers = [one for one in pool.live.values() if one.process.pid == pid]
        else:
            workers = pool.responsive()
            self._turn += 1
        return workers[self._turn % len(workers)] if workers else None

    def _broadcast(self, news: Members | Credentials) -> None:
        for worker in self._workers().live.values():
            worker.link.notify(news)

    def _gather(self) -> Members:
        view = self._view
        addresses = self._roster.peer_addresses()
        linked = self._linked()
        lines = view.lines.map
        peers = {
            row.id: Peer(
                *addresses[row.id],
                is_alive=view.is_usable(row.id),
                tier=lines.tier(row.id),
                chunk_s=lines.line(row.id).chunk_s,
                window_bytes=lines.line(row.id).window_bytes,
            )
            for row in view.members()
            if row.id in linked and row.id in addresses
        }
        return Members(
            me=self._seed.me,
            cluster_id=self._seed.cluster_id,
            replicas=view.replicas(),
            storing=view.storing(),
            peers=peers,
            directory=self._roster.directory(),
            is_direct=self._state.machine.options.get(TRANSPORT_KEY) == DIRECT,
        )


def credentials_of(files: CertificateFiles) -> Credentials:
    """Reads a member's TLS files. Workers do not read them, because a renewal replaces them one at a time."""
    return Credentials(files.certificate.read_bytes() + b"\n" + read_key_file(files.key), trust_anchors(files))
