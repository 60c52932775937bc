"""Measures backups and restores of a three-node cluster beside restic, with the same files and the same target.

The parts `large` and `small` write a tree of random files, and upload it. raftmft backs up the cluster and restic the
tree: first to an empty repository, then after 1% of the files were replaced, then with nothing changed. Then the
cluster is destroyed and restored on one host, and `backup extract` and restic write the files to a directory.

    serves      from `raftmft restore` until a client has downloaded a file from the started node
    all local   from `raftmft restore` until the node has all content
    extract     `raftmft backup extract`

All three are compared with `restic restore`. Each time includes the start of the command and a sync of the file system
at its end, and each step begins with the same state of the page cache. restic has its default settings, and keeps its
cache for the restore. Creating a repository is not timed. Everything that restic and `extract` write is compared with
the tree. The restored node must pass `check sync`, and a sample of its files is downloaded and compared.

Extra memory is the peak resident memory of a node and its child processes, less that before the step; for a restore,
less that of a node of an empty cluster. The figure is that of the node that grows most. CPU time includes the command
and all nodes, but not MinIO.

The part `clients` compares the throughput of three SFTP sessions with and without a first backup of the large files. A
window with a backup lasts from the start of the run until it has been sending content for --seconds.

The part `site` uploads ten files per second to a cluster that is backed up every minute, and destroys it at the worst
moment, when a run has just begun. The recovery point is the age of the oldest acknowledged upload that is lost. The
recovery times are until one host serves, and until three have all copies.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import Any

from bench.common.servers import Server, dev_cluster, server_of
from bench.storage.backup_clients import client_throughput, second_site
from bench.storage.backup_data import Tree
from bench.storage.backup_meter import Cost, Meter, resident_mib
from bench.storage.backup_tools import NODES, Restic, RestoredSite, Targets, destroy, raftmft, restic_version, targets
from tests.support.cluster.harness import Cluster
from tests.support.repository.servers import Target

PARTS = ("large", "small", "clients", "site")
CHANGED_SHARE = 0.01
FIRST = "first backup"
CHANGED = "1% changed"
UNCHANGED = "unchanged"

# The aims. All other steps should take no longer than with restic.
UNCHANGED_RATIO = 0.1
MAX_EXTRA_MIB = 150
KEPT_PERCENT = 80

Row = dict[str, Any]


@dataclass(frozen=True)
class Setting:
    """What one part works with. `empty_mib` is the memory of a node before any file was uploaded."""

    folder: Path
    cluster: Cluster
    server: Server
    stores: Targets
    meter: Meter
    empty_mib: float


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir",
        type=Path,
        help="directory for the data, on a real disk with space for ten times the large files "
        "(default: the temporary directory)",
    )
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the parts to run (default: all)")
    parser.add_argument("--target", choices=("directory", "minio"), default="directory", help="the kind of target")
    parser.add_argument(
        "--cache",
        choices=("cold", "warm"),
        default="cold",
        help="whether the files that a step reads are in the page cache (default: cold)",
    )
    parser.add_argument("--large-files", type=int, default=100, help="number of large files")
    parser.add_argument("--large-mb", type=float, default=20.0, help="size of each large file")
    parser.add_argument("--small-files", type=int, default=50_000, help="number of small files")
    parser.add_argument("--small-bytes", type=int, default=4096, help="size of each small file")
    parser.add_argument("--sample", type=int, default=2000, help="most files to download from a restored node")
    parser.add_argument("--rounds", type=int, default=2, help="pairs of windows for each workload of `clients`")
    parser.add_argument("--seconds", type=float, default=4.0, help="duration of each window")
    parser.add_argument("--restic", default="restic", metavar="PROGRAM", help="the restic to compare with")


def note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


@contextmanager
def new_cluster(options: argparse.Namespace) -> Iterator[Setting]:
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        folder = Path(name).absolute()
        with targets(folder / "targets", options.target) as stores, dev_cluster(folder / "cluster", NODES) as cluster:
            server = server_of(cluster)
            yield Setting(
                folder,
                cluster,
                server,
                stores,
                Meter(folder, options.cache == "cold"),
                min(map(resident_mib, server.pids)),
            )


def uploaded(setting: Setting, files: int, file_bytes: int) -> Tree:
    note(f"uploading {files} files of {file_bytes} bytes")
    tree = Tree(setting.folder / "tree", files, file_bytes)
    default = json.loads(setting.cluster.run("config", "get", "reads.mode", "-o", "json").stdout)["value"]
    setting.cluster.run("config", "set", "reads.mode", "leased")  # only to upload faster
    tree.upload(setting.server)
    setting.cluster.run("config", "set", "reads.mode", default)
    setting.cluster.settle()
    return tree


def compared(data: str, step: str, ours: Cost, theirs: Cost, extra_mib: float | None = None) -> Row:
    row = {
        "data": data,
        "step": step,
        "seconds": round(ours.seconds, 2),
        "restic_seconds": round(theirs.seconds, 2),
        "ratio": round(ours.seconds / theirs.seconds, 3),
        "cpu_s": round(ours.cpu_s, 2) or None,
        "restic_cpu_s": round(theirs.cpu_s, 2),
        "extra_mib": None if extra_mib is None else round(extra_mib),
    }
    note(
        f"  {step:14}{ours.seconds:8.2f} s, restic {theirs.seconds:7.2f} s, ratio {row['ratio']:6.2f}"
        + (f"; CPU {ours.cpu_s:.1f} s, restic {theirs.cpu_s:.1f} s" if ours.cpu_s else "")
        + ("" if extra_mib is None else f"; {extra_mib:+.0f} MiB")
    )
    return row


def backups(data: str, setting: Setting, tree: Tree, target: Target, restic: Restic) -> Iterator[Row]:
    cluster = setting.cluster
    nodes = setting.server.pids
    stores = setting.stores
    for step in (FIRST, CHANGED, UNCHANGED):
        if step == CHANGED:
            tree.change(setting.server, CHANGED_SHARE)
            cluster.settle()
        with setting.meter.step([tree.folder, restic.cache, stores.files_of(restic.target)]) as theirs:
            restic.run("backup", ".", cwd=tree.folder)
        before_mib = {node: resident_mib(node) for node in nodes}
        with setting.meter.step([cluster.folder, stores.files_of(target)], lambda: nodes) as ours:
            job = raftmft("backup", "run", "main", "--data-dir", cluster.node("n1")["data_dir"])
        row = compared(data, step, ours, theirs, max(ours.peaks_mib[node] - before_mib[node] for node in nodes))
        yield row | {"sent_bytes": job["result"]["sent_bytes"]}


def restores(data: str, setting: Setting, tree: Tree, target: Target, restic: Restic, sample: int) -> Iterator[Row]:
    meter = setting.meter
    stores = setting.stores
    copy = setting.folder / "copy"
    destroy(setting.cluster)
    with meter.step([restic.cache, stores.files_of(restic.target)]) as theirs:
        restic.run("restore", "latest", "--target", copy)
    tree.verify_copy(copy)

    with closing(RestoredSite(setting.folder / "restored", setting.server)) as site:
        with meter.step([stores.files_of(target)], site.pids) as ours:
            site.serve(stores.arguments(target), tree.names[-1])
            serves = Cost(seconds=monotonic() - ours.began_s)
            site.wait_restored()
        site.check()
        tree.verify_server(site.server, copy, sample)
    yield compared(data, "serves", serves, theirs)
    yield compared(data, "all local", ours, theirs, max(ours.peaks_mib.values()) - setting.empty_mib)

    with meter.step([stores.files_of(target)]) as ours:
        raftmft("backup", "extract", *stores.arguments(target), "--to", copy)
    tree.verify_copy(copy / setting.server.user)
    shutil.rmtree(copy)
    yield compared(data, "extract", ours, theirs)


def clients(setting: Setting, options: argparse.Namespace) -> Iterator[Row]:
    for row in client_throughput(setting.server, setting.stores, setting.folder, options.rounds, options.seconds):
        note(
            f"  {row['workload']:16}{row['alone_mb_s']:7.2f} MB/s alone, {row['beside_mb_s']:7.2f} MB/s beside a "
            f"backup of {row['backup_mb_s']:.0f} MB/s; {row['extra_mib']:+} MiB"
        )
        yield row


def aims(results: Row) -> Iterator[Row]:
    """Yields each aim for which there is a figure."""

    def aim(text: str, measured: float, is_met: bool) -> Row:
        return {"aim": text, "measured": measured, "met": is_met}

    rows = results["rows"]
    first_s = {row["data"]: row["restic_seconds"] for row in rows if row["step"] == FIRST}
    for row in rows:
        name = f"{row['data']}, {row['step']}"
        ratio = row["ratio"]
        yield aim(f"{name}: no slower than restic (ratio)", ratio, ratio <= 1)
        if row["step"] == UNCHANGED:
            of_first = round(row["seconds"] / first_s[row["data"]], 3)
            yield aim(f"{name}: at most {UNCHANGED_RATIO} times restic's time", ratio, ratio <= UNCHANGED_RATIO)
            yield aim(
                f"{name}: at most {UNCHANGED_RATIO} times restic's first backup", of_first, of_first <= UNCHANGED_RATIO
            )
    for row in results["clients"]:
        yield aim(
            f"{row['workload']} keep {KEPT_PERCENT}% of their throughput",
            row["kept_percent"],
            row["kept_percent"] >= KEPT_PERCENT,
        )
    if extra_mib := [row["extra_mib"] for row in [*rows, *results["clients"]] if row["extra_mib"] is not None]:
        yield aim(f"under {MAX_EXTRA_MIB} MiB of extra memory per node", max(extra_mib), max(extra_mib) < MAX_EXTRA_MIB)


def run(options: argparse.Namespace) -> None:
    sizes = {
        "large": (options.large_files, round(options.large_mb * 1e6)),
        "small": (options.small_files, options.small_bytes),
    }
    version = restic_version(options.restic) if sizes.keys() & options.only else None
    results: Row = {
        "restic": version,
        "target": options.target,
        "cache": options.cache,
        "sizes": sizes,
        "rows": [],
        "clients": [],
        "site": None,
    }
    note(f"target: {options.target}; page cache: {options.cache}; {version or 'no comparison'}")
    for data, size in sizes.items():
        is_compared = data in options.only
        has_clients = data == "large" and "clients" in options.only
        if not (is_compared or has_clients):
            continue
        with new_cluster(options) as setting:
            tree, target = uploaded(setting, *size), setting.stores.add(setting.cluster, "main")
            restic = Restic(options.restic, setting.stores, setting.folder / "cache") if is_compared else None
            if restic:
                results["rows"] += backups(data, setting, tree, target, restic)
            if has_clients:
                results["clients"] += clients(setting, options)
            if restic:
                results["rows"] += restores(data, setting, tree, target, restic, options.sample)
    if "site" in options.only:
        note("second site: waiting for two scheduled runs")
        with new_cluster(options) as setting:
            site = results["site"] = second_site(setting.server, setting.stores, setting.folder)
        note(
            f"  recovery point {site['recovery_point_s']} s ({site['lost_files']} uploads lost; a run takes "
            f"{site['run_s']} s); serves after {site['serves_s']} s; three members after {site['all_members_s']} s"
        )
    results["aims"] = list(aims(results))
    for one in results["aims"]:
        note(f"{'met' if one['met'] else 'MISSED':7}{one['aim']}: {one['measured']}")
    print(json.dumps(results))
