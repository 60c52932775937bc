"""A fake node whose one real worker is both the entry and the server of relayed FTP sessions."""

import socket
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftmft.core.protocols import FTPS
from raftmft.wire.worker import handover
from raftmft.wire.worker.relays import RelayEnded
from tests.support.ftp.client import HOST
from tests.support.worker.fake_node import FakeNode, wait_for


class RelayingNode(FakeNode):
    """Its preface is only the number of the relay."""

    relays = 0

    async def _accept_ftp(self, listener, *, is_implicit):
        while True:
            client, (host, port) = await self._loop.sock_accept(listener)
            self.relays += 1
            address = f"{host}:{port}"
            peer_port = socket.create_server((HOST, 0))
            near = socket.create_connection(peer_port.getsockname())
            self._pass(
                handover.NewFtpConnection(
                    address, port, 120.0, is_implicit, "127.0.0.99", False, self._relay_sign(self.relays)
                ),
                peer_port.accept()[0],
            )
            self._pass(handover.NewRelay(self.relays, FTPS, address, HOST), client, near)
            self._spawn(self._accept_links(peer_port))

    async def _accept_links(self, peer_port):
        with peer_port:
            peer_port.setblocking(False)
            while True:
                link, _ = await self._loop.sock_accept(peer_port)
                self._pass(handover.NewFtpLink(await self._loop.sock_recv(link, 4)), link)

    def _pass(self, message, *sockets):
        socket.send_fds(self.handover_socket, [handover.encode(message)], [sock.fileno() for sock in sockets])
        for sock in sockets:
            sock.close()

    def _relay_sign(self, relay):
        return relay.to_bytes(4)

    def wait_for_relays(self):
        wait_for("the relays", lambda: sum(isinstance(note, RelayEnded) for _, note in self.notes) == self.relays)

    def sockets(self):
        """Returns the number of the worker's sockets."""
        return sum(path.is_socket() for path in Path(f"/proc/{self.process.pid}/fd").iterdir())


@contextmanager
def relaying_node(folder):
    """At the end, every relay must have ended and left no socket open."""
    with RelayingNode(folder, ftp=True) as fake:
        before = fake.sockets()
        yield fake
        fake.wait_for_relays()
        wait_for("no socket to be left", lambda: fake.sockets() <= before)


@pytest.fixture(scope="module", params=["direct", "relayed"])
def node(request, tmp_path_factory):
    """A module that imports this fixture runs its tests with direct sessions, and again with relayed ones."""
    folder = tmp_path_factory.mktemp("node")
    with relaying_node(folder) if request.param == "relayed" else FakeNode(folder, ftp=True) as fake:
        yield fake
