"""The baseline for commits: three Python processes that only use TLS, write, fdatasync and wait for a majority.

There is no framework, thread or state machine, and only one commit is in progress at a time.
"""

from __future__ import annotations

import multiprocessing
import os
import selectors
import socket
import ssl
import statistics
import time
from pathlib import Path

import msgpack
import trustme

from raftmft.bench.cpu import cpu_s

BODY = bytes(300)


def _keep(journal: int, entry: bytes) -> None:
    os.write(journal, entry)
    os.fdatasync(journal)


def _follow(listener: socket.socket, context: ssl.SSLContext, path: Path) -> None:
    link = context.wrap_socket(listener.accept()[0], server_side=True)
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    journal = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    while entry := link.recv(4096):  # each message is one TLS record
        _keep(journal, entry)
        link.sendall(msgpack.packb(msgpack.unpackb(entry)[0]))


def commits(folder: Path, count: int) -> tuple[float, float]:
    """Commits `count` entries. Returns the median seconds per commit, and the CPU seconds per commit of all three."""
    authority = trustme.CA()
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.num_tickets = 0
    authority.issue_cert("floor").configure_cert(server)
    authority.configure_trust(client)
    followers = []
    links = []
    took = []
    committed = 0
    with selectors.DefaultSelector() as answers, open(folder / "floor", "wb") as journal:
        try:
            for name in ("floor-1", "floor-2"):
                with socket.create_server(("127.0.0.1", 0)) as listener:
                    followers.append(
                        multiprocessing.get_context("fork").Process(
                            target=_follow, args=(listener, server, folder / name)
                        )
                    )
                    followers[-1].start()
                    links.append(
                        client.wrap_socket(socket.create_connection(listener.getsockname()), server_hostname="floor")
                    )
                links[-1].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                answers.register(links[-1], selectors.EVENT_READ, links[-1])
            pids = [follower.pid or 0 for follower in followers]
            before = time.process_time() + cpu_s(pids)
            for index in range(1, count + 1):
                began, entry = time.perf_counter(), msgpack.packb([index, BODY])
                for link in links:
                    link.sendall(entry)
                _keep(journal.fileno(), entry)
                while committed < index:
                    committed = max(committed, *(msgpack.unpackb(key.data.recv(16)) for key, _ in answers.select()))
                took.append(time.perf_counter() - began)
            return statistics.median(took), (time.process_time() + cpu_s(pids) - before) / count
        finally:
            for follower in followers:
                follower.kill()
                follower.join()
            for link in links:
                link.close()
