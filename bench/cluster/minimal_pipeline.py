"""The baseline of the `replication` benchmark: three processes that only hash, append, sync and forward chunks.

The first process generates chunks of 1 MiB. The second and third receive them over one mutual-TLS connection each and
verify their hashes. Each process appends to one file and calls fdatasync every SYNC_EVERY chunks. There is no cluster,
index or failover, so the result shows how fast the machine itself is.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio
from blake3 import blake3

from bench.cluster.links import ANSWER, CHUNK, WINDOW, exactly, forked, result_of, secured
from raftmft.cluster import certificates
from raftmft.cluster.certificates import CertificateFiles
from raftmft.cluster.tls import PeerTlsStream

SYNC_EVERY = 16
ID = 32

Keep = Callable[[memoryview], Awaitable[None]]


def appender(path: Path) -> Keep:
    """Returns a function that appends chunks to a new file and syncs it in a thread."""
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
    count = 0

    async def keep(chunk: memoryview) -> None:
        nonlocal count
        os.pwrite(file, chunk, count * CHUNK)
        count += 1
        if count % SYNC_EVERY == 0:
            await trio.to_thread.run_sync(os.fdatasync, file)

    return keep


class Next:
    """The connection to the next process in the pipeline."""

    def __init__(self, stream: PeerTlsStream) -> None:
        self._stream = stream
        self._unanswered = 0
        self._answer = memoryview(bytearray(len(ANSWER)))

    async def send(self, chunk_id: bytes, chunk: memoryview) -> None:
        """Sends a chunk, and waits while WINDOW chunks are unacknowledged."""
        await self._stream.send_all(chunk_id, chunk)
        self._unanswered += 1
        await self.answered(WINDOW - 1)

    async def answered(self, most: int) -> None:
        """Waits until at most `most` chunks are unacknowledged."""
        while self._unanswered > most:
            await exactly(self._stream.receive_into, self._answer)
            self._unanswered -= 1


async def dialled(address: tuple[str, int], files: CertificateFiles) -> Next:
    """Connects to the next process."""
    return Next(await secured(socket.create_connection(address), files, is_server=False))


async def make(path: Path, address: tuple[str, int], files: CertificateFiles, chunks: int) -> tuple[float, float]:
    """Runs the first process. Returns (seconds until all chunks were acknowledged, CPU seconds)."""
    keep = appender(path)
    then = await dialled(address, files)
    data = bytearray(os.urandom(CHUNK))
    begun = time.perf_counter()
    cpu = time.process_time()
    for number in range(chunks):
        data[:8] = number.to_bytes(8, "big")
        chunk_id = blake3(data).digest()
        await keep(memoryview(data))
        await then.send(chunk_id, memoryview(data))
    await then.answered(0)
    return time.perf_counter() - begun, time.process_time() - cpu


async def take(
    path: Path, listening: socket.socket, address: tuple[str, int] | None, files: CertificateFiles, chunks: int
) -> float:
    """Runs a receiving process, which forwards to `address` if there is one. Returns its CPU seconds."""
    sock = (await trio.socket.from_stdlib_socket(listening).accept())[0]
    stream = await secured(socket.socket(fileno=sock.detach()), files, is_server=True)
    keep = appender(path)
    then = None if address is None else await dialled(address, files)
    chunk_id = memoryview(bytearray(ID))
    chunk = memoryview(bytearray(CHUNK))
    cpu = time.process_time()
    for _ in range(chunks):
        await exactly(stream.receive_into, chunk_id)
        await exactly(stream.receive_into, chunk)
        assert blake3(chunk).digest() == chunk_id
        await keep(chunk)
        if then is not None:
            await then.send(bytes(chunk_id), chunk)
        await stream.send_all(ANSWER)
    if then is not None:
        await then.answered(0)
    return time.process_time() - cpu


def measure(folder: Path, mib: int) -> tuple[float, list[float]]:
    """Returns (MB/s, CPU seconds per GB of each process)."""
    authority = certificates.make_authority("bench")
    files = CertificateFiles(folder / "ca.pem", folder / "node.pem", folder / "node.key")
    certificates.write_member_files(files, authority.certificate, certificates.issue_member(authority, "bench"))
    with socket.create_server(("127.0.0.1", 0)) as second, socket.create_server(("127.0.0.1", 0)) as third:
        pipes = [
            forked(lambda: trio.run(take, folder / "third", third, None, files, mib)),
            forked(lambda: trio.run(take, folder / "second", second, third.getsockname(), files, mib)),
            forked(lambda: trio.run(make, folder / "first", second.getsockname(), files, mib)),
        ]
        (seconds, first), *rest = (result_of(descriptor) for descriptor in reversed(pipes))
    for name in ("first", "second", "third"):
        (folder / name).unlink()
    gigabytes = mib * CHUNK / 1e9
    return gigabytes * 1e3 / seconds, [cpu / gigabytes for cpu in (first, *rest)]
