"""A write to a broken TLS connection does not make the other connections of its thread fail."""

import asyncio
import socket
import ssl
from contextlib import ExitStack, suppress
from unittest.mock import Mock

import pytest
import trustme

from raftmft.outbound.tls import client_context
from raftmft.transport.stream import FrameStream

pytestmark = pytest.mark.slow

AUTHORITY = trustme.CA()


class Link(FrameStream):
    _authenticated = _received = _closed = Mock()


@pytest.fixture
def connect():
    """Returns both ends of a new non-blocking connection, whose client has the product's context."""
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    AUTHORITY.issue_cert("server").configure_cert(server_context)
    server_context.num_tickets = 0  # processing a ticket would empty the error queue
    context = client_context(AUTHORITY.cert_pem.bytes().decode())

    def connect():
        near, far = socket.socketpair()
        near.setblocking(False)
        far.setblocking(False)
        client = context.wrap_socket(near, server_hostname="server", do_handshake_on_connect=False)
        server = server_context.wrap_socket(far, server_side=True, do_handshake_on_connect=False)
        for side in (client, server) * 3:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return opened.enter_context(client), opened.enter_context(server)

    with ExitStack() as opened:
        yield connect


@pytest.mark.parametrize("fail", [lambda broken: broken.sendall(b"data"), lambda broken: broken.unwrap()])
def test_a_broken_connection_to_a_partner_does_not_affect_another(connect, fail):
    healthy, _ = connect()
    broken, partner = connect()
    partner.close()
    with pytest.raises(OSError):
        fail(broken)
    with pytest.raises(ssl.SSLWantReadError):
        healthy.recv(1)


def test_a_broken_link_to_a_member_does_not_affect_another_connection(connect):
    healthy, _ = connect()
    member, broken = connect()
    member.close()

    async def send():
        link = Link()
        link._socket = broken
        link.fingerprint = "of the member"
        link.send(1, 1, None)
        assert link.is_closed

    asyncio.run(send())
    with pytest.raises(ssl.SSLWantReadError):
        healthy.recv(1)
