"""Runs routes behind the real TLS and HTTP code, on a loopback port and in a thread of the test's process."""

import asyncio
import contextlib
import functools
import socket
import ssl
import threading
import types

import trustme
import uvloop

from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.https.server import HttpsServer
from raftmft.protocols.tls_contexts import Offers


@functools.cache
def certificates():
    authority = trustme.CA()
    context = ssl.create_default_context()
    authority.configure_trust(context)
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    return context, authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.bytes()


class Served:
    proxied_host = ""
    """If set, the address that a proxy reports for each client."""

    def __init__(self, handle):
        self.reported = []
        self.challenges = {}
        self.server = HttpsServer(
            types.SimpleNamespace(
                ended_without_login=self.reported.append, ask=self.ask, left_during_login=lambda _: None
            ),
            handle,
        )
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.setblocking(False)
        self.port = self.listener.getsockname()[1]
        self.loop = uvloop.new_event_loop()
        self.tasks = []
        self.offers = Offers(certificates()[1])

    async def ask(self, _):
        return self.challenges

    def accept(self):
        connection, (host, port) = self.listener.accept()
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client = AcceptedClient(f"{self.proxied_host or host}:{port}", len(self.tasks), 120.0)
        self.tasks.append(self.loop.create_task(self.server.serve(connection, client, self.offers)))

    def connect_plain(self):
        connection = socket.create_connection(("127.0.0.1", self.port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def connect(self):
        return certificates()[0].wrap_socket(
            self.connect_plain(), server_hostname="127.0.0.1", suppress_ragged_eofs=False
        )

    async def stop(self):
        self.loop.remove_reader(self.listener)
        for task in self.tasks:
            task.cancel()
        results = await asyncio.gather(*self.tasks, return_exceptions=True)
        return [result for result in results if isinstance(result, Exception)]


@contextlib.contextmanager
def serving(handle):
    """`handle` is an async function of a request. Fails if an exception escapes from a connection."""
    served = Served(handle)
    served.loop.add_reader(served.listener, served.accept)
    thread = threading.Thread(target=served.loop.run_forever)
    thread.start()
    try:
        yield served
    finally:
        escaped = asyncio.run_coroutine_threadsafe(served.stop(), served.loop).result()
        served.loop.call_soon_threadsafe(served.loop.stop)
        thread.join()
        served.loop.close()
        served.listener.close()
    assert not escaped
