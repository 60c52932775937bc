"""A real node process that also executes requests from a benchmark, for measurements that need a complete node.

Each request is one line of JSON on standard input, and each response one line on standard output. Requests run
concurrently. `Handle` starts the process and sends the requests.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections import deque
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio
from blake3 import blake3

from raftmft.core import commands as c
from raftmft.core.manifest import CHUNK_SIZE, IDS_PER_INDEX, INLINE_IDS, Manifest
from raftmft.node.runtime.errors import value_of
from raftmft.raft import compaction, journal
from raftmft.raft.journal import JournalBatch
from raftmft.server import process
from raftmft.server.app import Node
from raftmft.server.components import WINDOW_CHUNKS
from raftmft.store.writer import Location, SegmentWriter
from raftmft.wire.worker.chunks import PutChunk
from raftmft.wire.worker.uploads import BeginUpload, Publish
from tests.support.node.serving import responded

CHUNK = b"every file of the bench has this one chunk\n" * 95
FEEL_EVERY_S = 0.002
MAX_KEPT = 20_000
"""The maximum number of samples kept, so that a long run does not inflate the node's memory."""


class ScriptedNode(Node):
    """A node that answers the request NAME with its method `do_NAME`."""

    async def run(self) -> None:
        """Runs the node and serves requests until the node stops."""
        self.logouts.run = trio.sleep_forever  # it would end the scripted sessions, which no worker serves
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve_orders)
            nursery.start_soon(self._feel)
            await super().run()
            nursery.cancel_scope.cancel()

    async def _serve_orders(self) -> None:
        async def obey(order: dict[str, Any]) -> None:
            do = order.pop("do")
            print(json.dumps([do, await getattr(self, f"do_{do}")(**order)]), flush=True)

        lines = trio.lowlevel.FdStream(os.dup(0))
        buffer = b""
        async with trio.open_nursery() as nursery:
            while data := await lines.receive_some(65536):
                *whole, buffer = (buffer + data).split(b"\n")
                for line in whole:
                    nursery.start_soon(obey, json.loads(line))

    async def do_look(self) -> dict[str, Any]:
        """Returns the Raft position, the sizes of the log and the process, and whether the node serves clients."""
        status = self.driver.status()
        memory = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
        return {
            "role": status.role,
            "term": status.term,
            "applied": status.applied_index,
            "commit": status.commit_index,
            "ready": self.epoch.begun.is_set() and bool(self.workers.live),
            "base": self.replica.journal.base_index,
            "written_mb": self.replica.journal.bytes_written / 1e6,
            "log_mb": self.replica.journal.size_bytes / 1e6,
            "rss_mb": int(memory["VmRSS"].split()[0]) / 1e3,
            "peak_mb": int(memory["VmHWM"].split()[0]) / 1e3,
            "wal_mb": _size(f"{self.data_dir.state}-wal") / 1e6,
            "state_mb": _size(str(self.data_dir.state)) / 1e6,
            "missing": self.repairer.missing,
        }

    async def _feel(self) -> None:
        """Samples the event loop's lag and the duration of journal syncs."""
        self.late = deque[tuple[float, float]](maxlen=MAX_KEPT)
        self.syncs = deque[tuple[float, float]](maxlen=MAX_KEPT)
        persist = self.replica.persist

        def timed(batch: JournalBatch) -> None:
            begun = time.monotonic()
            persist(batch)
            self.syncs.append((time.monotonic(), time.monotonic() - begun))

        self.replica.persist = timed  # type: ignore[method-assign]
        self.numb = trio.CancelScope()
        with self.numb:
            while True:
                due = time.monotonic() + FEEL_EVERY_S
                await trio.sleep(FEEL_EVERY_S)
                self.late.append((time.monotonic(), time.monotonic() - due))

    async def do_numb(self) -> dict[str, Any]:
        """Stops sampling the lag, which costs CPU time."""
        self.numb.cancel()
        return {}

    async def do_felt(self, begun: float, ended: float) -> dict[str, Any]:
        """Returns the p99 and maximum of the loop's lag and of sync durations between the two times."""
        result = {}
        for name, felt in (("late", self.late), ("sync", self.syncs)):
            ordered = sorted(span for at, span in felt if begun <= at <= ended) or [0.0]
            result[f"{name}_p99_ms"] = round(1e3 * ordered[int(len(ordered) * 0.99)], 1)
            result[f"{name}_max_ms"] = round(1e3 * ordered[-1], 1)
        return result

    async def do_forget_peak(self) -> dict[str, Any]:
        """Resets the process's peak memory."""
        Path("/proc/self/clear_refs").write_text("5")
        return {}

    async def do_digest(self) -> str:
        """Returns the digest of the state."""
        return await trio.to_thread.run_sync(self.state.machine.digest)

    async def do_bound(self, keep_bytes: int, segment_bytes: int) -> dict[str, Any]:
        """Reduces how much log is kept, so that a stopped follower soon needs a snapshot."""
        compaction.KEEP_BYTES = keep_bytes
        journal.SEGMENT_BYTES = segment_bytes
        return {}

    async def do_snapshot(self) -> dict[str, Any]:
        """Saves a checkpoint."""
        begun = time.monotonic()
        await self.snapshotter.save()
        return {"seconds": time.monotonic() - begun, "begun": begun}

    async def do_publish(self, proposers: int, pause_s: float, chunks: int = 1) -> list[tuple[float, float]]:
        """Publishes files in a loop until `do_hush` is called. Returns (end time, duration) of each Publish.

        A failed publish is counted with the time that it took.
        """
        me = self.me
        epoch = self.epoch.number
        credential = self.state.machine.users.get("demo").credential
        login = c.Login(me, epoch, "demo", "127.0.0.1:1", "bench", credential)
        session = value_of(await self.epoch.execute(login))["session"]
        took = deque[tuple[float, float]](maxlen=MAX_KEPT)
        self.hushed = trio.Event()
        chunk_id = await self._chunk()

        async def one(number: int) -> None:
            count = 0
            await trio.sleep(pause_s * number / proposers)
            while not self.hushed.is_set():
                count += 1
                path = (f"{me[:6]}-{number}-{count % 500}".encode(),)
                begun = time.monotonic()
                try:
                    upload = value_of(await self.epoch.execute(c.BeginUpload(session, path, truncate=True)))
                    begun = time.monotonic()
                    manifest = Manifest((chunks - 1) * CHUNK_SIZE + len(CHUNK), 0, chunk_id * chunks)
                    value_of(
                        await self.epoch.execute(
                            c.Publish(session, upload["upload"], manifest, upload["placement"], "00" * 32)
                        )
                    )
                finally:
                    took.append((time.monotonic(), time.monotonic() - begun))
                await trio.sleep(pause_s)

        async with trio.open_nursery() as nursery:
            for number in range(proposers):
                nursery.start_soon(one, number)
        value_of(await self.epoch.execute(c.Logout(session)))
        return list(took)

    async def do_ingest(self, mib: int, chained: bool) -> float:
        """Stores and publishes a file of new chunks as a worker would, without SSH. Returns the seconds taken."""
        self.replicator.chains = chained
        execute = self.epoch.execute
        name = f"worker{time.time_ns():x}"
        login = c.Login(
            self.me, self.epoch.number, "demo", "127.0.0.1:1", "bench", self.state.machine.users.get("demo").credential
        )
        session = value_of(await execute(login))["session"]
        # This worker has no data connections, so the node sends each chunk itself.
        link = SimpleNamespace(is_gone=False, notify=lambda order: self.chunks._outgoing._fail(order.order, "no link"))
        worker: Any = SimpleNamespace(name=name, sessions={session: "demo"}, link=link)
        writer = SegmentWriter(self.data_dir.chunks, name, self.settings.segment_bytes)
        data = bytearray(os.urandom(CHUNK_SIZE))
        ids = [b""] * mib
        window = trio.Semaphore(WINDOW_CHUNKS)
        begun = time.monotonic()
        request = BeginUpload(session, (b"ingest",), create=True, truncate=True)
        upload = (await self.files._begin(worker, request)).upload

        def append(number: int) -> Location:
            data[:8] = time.time_ns().to_bytes(8, "big")
            ids[number] = blake3(data).digest()
            return writer.append(ids[number], data)

        async def put(number: int, place: Location) -> None:
            await responded(partial(self.chunks.put, worker, PutChunk(upload, ids[number], *place)))
            window.release()

        async with trio.open_nursery() as nursery:
            for number in range(mib):
                await window.acquire()
                nursery.start_soon(put, number, await trio.to_thread.run_sync(append, number))
                if number % 16 == 15:
                    await trio.to_thread.run_sync(writer.sync)
            await trio.to_thread.run_sync(writer.sync)
        manifest = pack(ids)
        if manifest.depth:
            for start in range(0, mib, IDS_PER_INDEX):
                index = b"".join(ids[start : start + IDS_PER_INDEX])
                place = await trio.to_thread.run_sync(writer.append, blake3(index).digest(), index)
                report = PutChunk(upload, blake3(index).digest(), *place, is_index=True)
                await responded(partial(self.chunks.put, worker, report))
            await trio.to_thread.run_sync(writer.sync)
        await self.files._publish(worker, Publish(session, upload, (b"ingest",), manifest, "", c.Attrs()))
        took = time.monotonic() - begun
        value_of(await execute(c.Remove(session, (b"ingest",))))
        value_of(await execute(c.Logout(session)))
        writer.close()
        return took

    async def do_forget_pages(self) -> dict[str, Any]:
        """Evicts this node's chunks from the page cache.

        Otherwise each file would use memory that was never touched before. In a virtual machine, faulting that memory
        in costs more than everything else.
        """

        def forget() -> None:
            for segment in Path(self.data_dir.chunks).glob("*.seg"):
                with open(segment, "rb") as file:
                    os.fsync(file.fileno())
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

        await trio.to_thread.run_sync(forget)
        return {}

    async def do_replicated(self) -> dict[str, Any]:
        """Returns the counters of replication, forwarding and repair."""
        return {**self.replicator.counts, **self.forwarding.counts, "repaired": self.repairer.repaired}

    async def do_hush(self) -> dict[str, Any]:
        """Ends `do_publish`."""
        self.hushed.set()
        return {}

    async def _chunk(self) -> bytes:
        ((_, manifest),) = self.state.manifests_since(0, 1)
        return bytes(manifest.ids)


class Handle:
    """Starts a scripted node and sends requests to it."""

    def __init__(self, path: Path) -> None:
        with open(path.with_suffix(".log"), "ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", __name__, str(path)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                bufsize=1,
            )
        self.path = path
        self._answers: dict[str, Any] = {}

    def order(self, do: str, **rest: Any) -> None:
        """Sends a request without waiting. Only one request of each kind may be outstanding."""
        assert self.process.stdin
        self.process.stdin.write(json.dumps({"do": do, **rest}) + "\n")
        self.process.stdin.flush()

    def answer(self, do: str) -> Any:
        """Waits for the response to the request of this kind."""
        assert self.process.stdout
        while do not in self._answers:
            line = self.process.stdout.readline()
            if not line:
                raise SystemExit(
                    f"the node of {self.path} ended with {self.process.wait()}: "
                    f"{self.path.with_suffix('.log').read_text()[-2000:]}"
                )
            done, answer = json.loads(line)
            self._answers[done] = answer
        return self._answers.pop(do)

    def ask(self, do: str, **rest: Any) -> Any:
        """Sends a request and returns its response."""
        self.order(do, **rest)
        return self.answer(do)

    def end(self, *, kill: bool = False) -> None:
        """Stops the node with SIGTERM, or with SIGKILL if `kill` is set."""
        self.process.kill() if kill else self.process.terminate()
        self.process.wait(60)
        for pipe in (self.process.stdin, self.process.stdout):
            if pipe:
                pipe.close()


def pack(ids: list[bytes]) -> Manifest:
    """Returns the manifest of a file that consists of full chunks."""
    if len(ids) <= INLINE_IDS:
        return Manifest(len(ids) * CHUNK_SIZE, 0, b"".join(ids))
    groups = [b"".join(ids[start : start + IDS_PER_INDEX]) for start in range(0, len(ids), IDS_PER_INDEX)]
    return Manifest(len(ids) * CHUNK_SIZE, 1, b"".join(blake3(group).digest() for group in groups))


def _size(path: str) -> int:
    return os.path.getsize(path) if os.path.exists(path) else 0


if __name__ == "__main__":
    process.Node = ScriptedNode  # type: ignore[misc]
    raise SystemExit(process.run_node(sys.argv[1], 0))
