"""Measures the throughput and CPU time of a link between members, compared with plain TCP and trio.SSLStream.

One process sends chunks of 1 MiB to another on loopback, with up to eight unacknowledged. Nothing is hashed or stored.
Rounds are interleaved, and the figures are medians. CPU time is the sum of both processes. The subjects are:

  plain      TCP with trio
  floor      TCP plus AES-256-GCM on each side, in 16 KiB records, with the OpenSSL of `ssl`: the minimum for TLS
  newer      TCP plus AES-256-GCM with the OpenSSL bundled with `cryptography`, which may be newer
  sslstream  trio.SSLStream
  tlsstream  cluster/tls.py alone
  link       BulkPool and BulkServer, which members use
"""

from __future__ import annotations

import _ssl
import argparse
import ctypes
import json
import os
import shutil
import socket
import statistics
import sys
import tempfile
import time
import traceback
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import trio
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from bench.common.priority import set_nice
from raftmft.cluster import certificates
from raftmft.cluster.bulk import BulkPool
from raftmft.cluster.bulk_server import BulkServer
from raftmft.cluster.certificates import CertificateFiles
from raftmft.cluster.hello import _tune_for_channel
from raftmft.cluster.tls import PeerTlsStream
from raftmft.wire import peer

CHUNK = 1 << 20
WINDOW = 8
ANSWER = b"answered"
SUBJECTS = ("plain", "floor", "newer", "sslstream", "tlsstream", "link")
RECORD = 16 << 10
RECEIVE_BYTES = 256 << 10
"""The largest read from SSLStream. Values from 64 KiB to 1 MiB make little difference."""

SendAll = Callable[[bytes], Awaitable[None]]
FillExactly = Callable[[memoryview], Awaitable[None]]


class NoStore:
    """A chunk store that discards everything."""

    async def add(self, chunk_id: bytes, data: memoryview, *, again: bool) -> None:
        """Discards the chunk."""

    def when_durable(self, place: None, callback: Callable[[str], None]) -> None:
        """Reports success immediately."""
        callback("")


class SslsCipher:
    """AES-256-GCM with the libcrypto that Python's `ssl` is linked with, making no more copies than TLS must."""

    def __init__(self) -> None:
        self._lib = ctypes.CDLL(_ssl.__file__)  # its symbols include those of libcrypto
        for name in ("EVP_CIPHER_CTX_new", "EVP_aes_256_gcm"):
            getattr(self._lib, name).restype = ctypes.c_void_p
        self._context = ctypes.c_void_p(self._lib.EVP_CIPHER_CTX_new())
        self._made = ctypes.c_int()
        self._sealed = ctypes.create_string_buffer(RECORD + 32)
        key = os.urandom(32)
        assert (
            self._lib.EVP_EncryptInit_ex(
                self._context, ctypes.c_void_p(self._lib.EVP_aes_256_gcm()), None, key, bytes(12)
            )
            == 1
        )

    def passes(self, data: bytes | bytearray) -> None:
        """Encrypts `data` once, record by record."""
        start = (
            ctypes.addressof((ctypes.c_char * len(data)).from_buffer(data))
            if isinstance(data, bytearray)
            else ctypes.cast(data, ctypes.c_void_p).value
        )
        assert start is not None
        for offset in range(0, len(data), RECORD):
            self._lib.EVP_EncryptInit_ex(self._context, None, None, None, bytes(12))
            self._lib.EVP_EncryptUpdate(
                self._context,
                self._sealed,
                ctypes.byref(self._made),
                ctypes.c_void_p(start + offset),
                min(RECORD, len(data) - offset),
            )
            self._lib.EVP_EncryptFinal_ex(self._context, self._sealed, ctypes.byref(self._made))


class NewerCipher:
    """AES-256-GCM with the OpenSSL that is bundled with `cryptography`."""

    def __init__(self) -> None:
        self._cipher = AESGCM(os.urandom(32))

    def passes(self, data: bytes | bytearray) -> None:
        """Encrypts `data` once."""
        self._cipher.encrypt(bytes(12), data, None)


CIPHERS: dict[str, type[SslsCipher | NewerCipher]] = {"floor": SslsCipher, "newer": NewerCipher}


async def exactly(receive_into: Callable[[memoryview], Awaitable[int]], view: memoryview) -> None:
    """Fills `view`."""
    while view:
        count = await receive_into(view)
        if not count:
            raise EOFError
        view = view[count:]


async def opened(
    subject: str, sock: socket.socket, files: CertificateFiles, *, is_server: bool
) -> tuple[SendAll, FillExactly]:
    """Returns the functions with which a subject sends and receives on a connection."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if subject == "tlsstream":
        stream = await secured(sock, files, is_server=is_server)
        return stream.send_all, lambda view: exactly(stream.receive_into, view)
    plain = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
    if subject != "sslstream":
        # recv_into avoids an extra copy, which would be unfair to plain TCP.
        return plain.send_all, lambda view: exactly(plain.socket.recv_into, view)
    context = (certificates.server_context if is_server else certificates.client_context)(files)
    tls: trio.SSLStream[trio.SocketStream] = trio.SSLStream(
        plain, context, server_side=is_server, https_compatible=True
    )
    await tls.do_handshake()

    async def take(view: memoryview) -> int:
        data = await tls.receive_some(min(len(view), RECEIVE_BYTES))
        view[: len(data)] = data
        return len(data)

    return tls.send_all, lambda view: exactly(take, view)


async def send(subject: str, address: tuple[str, int], files: CertificateFiles, chunks: int) -> tuple[float, float]:
    """Sends the chunks and returns (seconds, CPU seconds) until all were acknowledged."""
    if subject == "link":
        return await send_by_pool(address, files, chunks)
    data = os.urandom(CHUNK)
    chunk_id = os.urandom(32)
    send_all, fill = await opened(subject, socket.create_connection(address), files, is_server=False)
    cipher = CIPHERS[subject]() if subject in CIPHERS else None
    answer = memoryview(bytearray(len(ANSWER)))
    begun = time.perf_counter()
    cpu = time.process_time()
    unanswered = 0
    for number in range(chunks):
        if cipher is not None:
            cipher.passes(data)
        await send_all(peer.encode_bulk(peer.Put(number, chunk_id), CHUNK))
        await send_all(data)
        unanswered += 1
        if unanswered >= WINDOW:
            await fill(answer)
            unanswered -= 1
    for _ in range(unanswered):
        await fill(answer)
    return time.perf_counter() - begun, time.process_time() - cpu


async def secured(sock: socket.socket, files: CertificateFiles, *, is_server: bool) -> PeerTlsStream:
    """Returns a bulk connection like those between members, without the hello exchange."""
    context = (certificates.server_context if is_server else certificates.client_context)(files)
    stream = PeerTlsStream(sock, context, server_side=is_server)
    await stream.handshake(10)
    _tune_for_channel(stream, peer.BULK)
    return stream


async def send_by_pool(address: tuple[str, int], files: CertificateFiles, chunks: int) -> tuple[float, float]:
    """Like `send`, but through BulkPool, which opens as many connections as it needs."""
    data = os.urandom(CHUNK)
    chunk_id = os.urandom(32)
    left = chunks
    pool = BulkPool(lambda member: secured(socket.create_connection(address), files, is_server=False))

    async def put_some() -> None:
        nonlocal left
        while left:
            left -= 1
            await pool.put("receiver", chunk_id, data)

    async with trio.open_nursery() as nursery:
        await nursery.start(pool.run)
        begun = time.perf_counter()
        cpu = time.process_time()
        async with trio.open_nursery() as putters:
            for _ in range(WINDOW):
                putters.start_soon(put_some)
        took = time.perf_counter() - begun, time.process_time() - cpu
        nursery.cancel_scope.cancel()
    return took


async def receive_by_server(listening: socket.socket, files: CertificateFiles) -> float:
    """Like `receive`, but through BulkServer. Returns when the first connection ends."""
    accepting = trio.socket.from_stdlib_socket(listening)
    server = BulkServer(NoStore())  # type: ignore[arg-type]

    async def serve() -> None:
        sock = (await accepting.accept())[0]
        nursery.start_soon(serve)
        await server.serve("sender", await secured(socket.socket(fileno=sock.detach()), files, is_server=True))
        nursery.cancel_scope.cancel()

    cpu = time.process_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
    return time.process_time() - cpu


async def receive(subject: str, listening: socket.socket, files: CertificateFiles, chunks: int) -> float:
    """Receives the chunks and returns the CPU seconds used."""
    if subject == "link":
        return await receive_by_server(listening, files)
    sock = (await trio.socket.from_stdlib_socket(listening).accept())[0]
    send_all, fill = await opened(subject, socket.socket(fileno=sock.detach()), files, is_server=True)
    cipher = CIPHERS[subject]() if subject in CIPHERS else None
    body = bytearray(CHUNK)
    head = memoryview(bytearray(len(peer.encode_bulk(peer.Put(0, bytes(32)), CHUNK)) + 8))
    cpu = time.process_time()
    for number in range(chunks):
        size = len(peer.encode_bulk(peer.Put(number, bytes(32)), CHUNK))
        await fill(head[:size])
        await fill(memoryview(body))
        if cipher is not None:
            cipher.passes(body)
        await send_all(ANSWER)
    return time.process_time() - cpu


def forked(work: Callable[[], Any]) -> int:
    """Runs the work in a child process and returns a descriptor for `result_of`."""
    reading, writing = os.pipe()
    if not os.fork():
        status = 1
        try:
            os.write(writing, json.dumps(work()).encode())
            status = 0
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(status)
    os.close(writing)
    return reading


def result_of(descriptor: int) -> Any:
    """Waits for a process that `forked` started and returns its result."""
    with open(descriptor, "rb") as pipe:
        text = pipe.read()
    os.wait()
    if not text:
        raise SystemExit("a child process failed; its traceback is above")
    return json.loads(text)


def measure(subject: str, files: CertificateFiles, chunks: int) -> tuple[float, float]:
    """Returns (GB/s, CPU seconds per GB of both sides)."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        receiver = forked(lambda: trio.run(receive, subject, listening, files, chunks))
        address = listening.getsockname()
        sender = forked(lambda: trio.run(send, subject, address, files, chunks))
        took, sent_cpu = result_of(sender)
        received_cpu = result_of(receiver)
    gigabytes = chunks * CHUNK / 1e9
    return gigabytes / took, (sent_cpu + received_cpu) / gigabytes


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--mib", type=int, default=1024, help="MiB that each subject sends per round")
    parser.add_argument("--rounds", type=int, default=7, help="number of rounds")
    parser.add_argument(
        "--nice", type=int, default=0, help="nice value of all processes; a negative value requires root"
    )


def run(options: argparse.Namespace) -> None:
    if options.nice:
        set_nice(options.nice)
    folder = Path(tempfile.mkdtemp(prefix="raftmft-bench-"))
    try:
        authority = certificates.make_authority("bench")
        files = CertificateFiles(folder / "ca.pem", folder / "node.pem", folder / "node.key")
        certificates.write_member_files(files, authority.certificate, certificates.issue_member(authority, "bench"))
        rows: dict[str, list[tuple[float, float]]] = {subject: [] for subject in SUBJECTS}
        for number in range(options.rounds):
            turn = number % len(SUBJECTS)
            for subject in SUBJECTS[turn:] + SUBJECTS[:turn]:
                rows[subject].append(measure(subject, files, options.mib * (1 << 20) // CHUNK))
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    result: dict[str, Any] = {
        subject: {
            "gb_per_s": round(statistics.median(r[0] for r in done), 2),
            "cpu_s_per_gb": round(statistics.median(r[1] for r in done), 3),
        }
        for subject, done in rows.items()
    }
    result["link_cpu_of_floor"] = round(result["link"]["cpu_s_per_gb"] / result["floor"]["cpu_s_per_gb"], 2)
    result["link_cpu_of_newer"] = round(result["link"]["cpu_s_per_gb"] / result["newer"]["cpu_s_per_gb"], 2)
    result["link_speed_of_sslstream"] = round(result["link"]["gb_per_s"] / result["sslstream"]["gb_per_s"], 2)
    print(f"{'':12}{'GB/s':>8}{'CPU s/GB':>10}", file=sys.stderr)
    for subject in SUBJECTS:
        print(f"{subject:12}{result[subject]['gb_per_s']:>8}{result[subject]['cpu_s_per_gb']:>10}", file=sys.stderr)
    print(json.dumps(result))
