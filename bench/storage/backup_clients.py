"""The parts of the `backup` benchmark in which clients are active: their throughput, and a second site."""

from __future__ import annotations

import filecmp
import os
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from itertools import count, takewhile
from pathlib import Path
from typing import Any

from bench.common.processes import command_line, family
from bench.common.servers import Server
from bench.common.sftp import MIB, Sftp, run_together, sessions, write_new
from bench.storage.backup_meter import peak_memory
from bench.storage.backup_tools import RestoredSite, Targets, destroy
from raftmft.cli.backup.jobs import JOBS, TARGETS
from raftmft.cli.common.client import Client
from tests.support.cluster.harness import wait_for

SESSIONS = 3
WARM_UP_S = 0.5
POLL_MS = 250
INTERVAL_S = 60
SCHEDULE = "* * * * *"
SITE_FILE_BYTES = 128 << 10
SITE_PAUSE_S = 0.1
Span = tuple[float, float]
"""A beginning and an end, in seconds of the monotonic clock."""


@dataclass(frozen=True, slots=True)
class Workload:
    """Each session transfers one file of `file_bytes` after another, and every upload has new content."""

    name: str
    verb: str
    file_bytes: int


WORKLOADS = (
    Workload("large uploads", "put", 16 * MIB),
    Workload("large downloads", "get", 16 * MIB),
    Workload("small uploads", "put", 4096),
)


@contextmanager
def _running(server: Server, workload: Workload, local: Path) -> Iterator[list[Span]]:
    """Yields a list that gets the span of each transfer. It is complete after the block."""
    over = threading.Event()
    transfers = list[Span]()

    def work(number: int, session: Sftp) -> None:
        for file in takewhile(lambda _: not over.is_set(), count()):
            began_s = time.monotonic()
            if workload.verb == "get":
                session.run(["get file /dev/null"])
            else:
                write_new(local / str(number), workload.file_bytes)
                session.run([f"put {number} {'file' if workload.file_bytes > MIB else file}"])
            transfers.append((began_s, time.monotonic()))

    write_new(local / "file", workload.file_bytes)
    with sessions(server, SESSIONS, local) as opened, ThreadPoolExecutor(SESSIONS) as threads:
        run_together(opened, [["put file"]] * SESSIONS)
        working = [threads.submit(work, number, session) for number, session in enumerate(opened)]
        try:
            yield transfers
        finally:
            over.set()
        for one in working:
            one.result()


def _files_per_s(transfers: list[Span], windows: list[Span]) -> float:
    """A transfer that is only partly in a window counts in proportion."""
    files = sum(
        max(0.0, min(end, last) - max(begin, first)) / (end - begin)
        for begin, end in transfers
        for first, last in windows
    )
    return files / _duration_s(windows)


def _duration_s(windows: list[Span]) -> float:
    return sum(last - first for first, last in windows)


def client_throughput(
    server: Server, stores: Targets, local: Path, rounds: int, seconds: float
) -> Iterator[dict[str, Any]]:
    """Alternates between windows without a backup and the beginning of a backup to an empty target."""
    cluster = server.cluster
    assert cluster is not None
    api = Client(cluster.node("n1")["data_dir"], None)
    for workload in WORKLOADS:
        names = [f"{workload.name.replace(' ', '-')}-{number}" for number in range(rounds)]
        folders = {name: stores.files_of(stores.add(cluster, name)) for name in names}
        alone, beside, extra_mib, sent_bytes = list[Span](), list[Span](), list[float](), 0
        with _running(server, workload, local) as transfers:
            for name, folder in folders.items():
                time.sleep(WARM_UP_S)
                began_s = time.monotonic()
                with peak_memory(lambda: server.pids) as usual_mib:
                    time.sleep(seconds)
                alone.append((began_s, time.monotonic()))
                with peak_memory(lambda: server.pids) as peaks_mib:
                    _back_up_for(api, name, seconds)
                beside.append((alone[-1][1], time.monotonic()))
                sent_bytes += _size_of(folder)
                extra_mib += [peaks_mib[node] - usual_mib[node] for node in server.pids]
                api.call("DELETE", f"{TARGETS}/{name}")  # cancels the run
                wait_for("the backup's processes to exit", lambda: not _has_backup_process(server))
        for folder in folders.values():
            shutil.rmtree(folder)
        alone_mb_s, beside_mb_s = (_files_per_s(transfers, one) * workload.file_bytes / 1e6 for one in (alone, beside))
        yield {
            "workload": workload.name,
            "alone_mb_s": round(alone_mb_s, 3),
            "beside_mb_s": round(beside_mb_s, 3),
            "kept_percent": round(100 * beside_mb_s / alone_mb_s),
            "backup_mb_s": round(sent_bytes / _duration_s(beside) / 1e6, 1),
            "extra_mib": round(max(extra_mib)),
        }


def _has_backup_process(server: Server) -> bool:
    return any("raftmft.features.backup" in command_line(pid) for node in server.pids for pid in family(node))


def _back_up_for(api: Client, name: str, seconds: float) -> None:
    """Starts a run, and returns when it ends or has been sending content for this time."""
    job = api.call("POST", f"{TARGETS}/{name}/run")
    while not job["ended"] and (job["progress"] or {}).get("unit") != "bytes":
        job = api.get(f"{JOBS}/{job['id']}", wait_ms=POLL_MS)
    ends_s = time.monotonic() + seconds
    while not job["ended"] and (left_s := ends_s - time.monotonic()) > 0:
        job = api.get(f"{JOBS}/{job['id']}", wait_ms=min(10_000, round(1000 * left_s)))
    if job["error"]:
        raise SystemExit(f"the backup failed: {job['error']}")


def _size_of(folder: Path) -> int:
    total = 0
    for directory, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):  # an object that was being written has been renamed
                total += os.path.getsize(os.path.join(directory, name))
    return total


def second_site(server: Server, stores: Targets, folder: Path) -> dict[str, Any]:
    """Destroys the cluster at the worst moment, when a scheduled run has just begun, and restores it."""
    cluster = server.cluster
    assert cluster is not None
    (local := folder / "uploads").mkdir()
    api = Client(cluster.node("n1")["data_dir"], None)
    acknowledged = list[float]()

    def jobs() -> list[dict[str, Any]]:
        return sorted(api.get(f"{TARGETS}/site/jobs")["jobs"], key=lambda job: job["id"])

    def upload(session: Sftp) -> None:
        with suppress(SystemExit, ValueError):  # The session ends with the cluster, or is closed.
            for number in count():
                (local / str(number)).write_bytes(os.urandom(SITE_FILE_BYTES))
                session.run([f"put {number} site/{number}"])
                acknowledged.append(time.time())
                time.sleep(SITE_PAUSE_S)

    with ThreadPoolExecutor(1) as thread, closing(Sftp(server, 0, local)) as session:
        session.run(["mkdir site"])
        thread.submit(upload, session)
        wait_for("the first upload", lambda: acknowledged)
        target = stores.add(cluster, "site")
        cluster.run("backup", "run", "site")
        cluster.run("backup", "target", "set", "site", "--schedule", SCHEDULE)
        wait_for("a scheduled run", lambda: any(job["ended"] for job in jobs()[1:]), 2 * INTERVAL_S)
        if error := jobs()[1]["error"]:
            raise SystemExit(f"the scheduled backup failed: {error}")
        run_s = time.time() % INTERVAL_S  # since the run was due
        time.sleep(INTERVAL_S - run_s)
        wait_for("the next run", lambda: len(jobs()) > 2)
        destroyed_at = time.time()
        destroy(cluster)

    with closing(RestoredSite(folder / "restored", server)) as site:
        began_s = time.monotonic()
        site.serve(stores.arguments(target), "site/0")
        serves_s = time.monotonic() - began_s
        site.join(len(cluster.names) - 1)
        complete_s = time.monotonic() - began_s
        site.check()
        kept = _verified_uploads(site.server, local, folder)
    lost = acknowledged[kept:]
    return {
        "interval_s": INTERVAL_S,
        "run_s": round(run_s, 1),
        "kept_files": kept,
        "lost_files": len(lost),
        "recovery_point_s": round(destroyed_at - lost[0], 1) if lost else 0.0,
        "serves_s": round(serves_s, 1),
        "all_members_s": round(complete_s, 1),
    }


def _verified_uploads(server: Server, local: Path, folder: Path) -> int:
    """Returns how many uploads were restored. Exits unless they are the first ones, with the right content."""
    with closing(Sftp(server, 0, folder)) as session:
        session.run(["get -r site downloads"])
    names = [str(number) for number in range(len(os.listdir(folder / "downloads")))]
    _, different, missing = filecmp.cmpfiles(local, folder / "downloads", names, shallow=False)
    if different or missing:
        raise SystemExit(f"the restored uploads {[*different, *missing][:10]} are different or missing")
    return len(names)
