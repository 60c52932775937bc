"""Rounds of power cuts: clients that know what was acknowledged to them, a cut, and what must be there afterwards.

Each client has a folder of its own, in which it puts, overwrites, renames and removes, one thing after another. After
the cut its folder must be as of the last acknowledged operation or as of the one that was under way: whole, the same
through every node; and the audit log must have each acknowledged operation once.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import shutil
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from blake3 import blake3

from raftmft.raft import segment
from tests.support import tiers
from tests.support.cluster.harness import OPENSSH_ALLOCATOR, Cluster, wait_for
from tests.support.cluster.power import SMALL_SNAPSHOTS, SWEEPING, PoweredCluster, forgetting, why_not
from tests.support.cluster.released import add_old_members_option

SIZES = (0, 1, 4096, 4096, 4096, 70_000, 300_000, 1 << 20, (1 << 20) + 1, 2_500_000)
CLIENTS_PER_NODE = 2
OPERATIONS = 250
LEAST_OPERATIONS = 20
"""So many are acknowledged before any cut: there is something to lose."""
MOST_OPERATIONS, MOST_SNAPSHOTS, MOST_SWEEPS = tiers.scaled((80, 1, 2), (200, 3, 5))
"""Upper limits of the random numbers of these that a round waits for before the cut."""
WITHIN_S = 0.03
"""The cut comes at a random moment of this length after the awaited thing happened."""
SPARE_ENTRIES = 50
"""More than a member's log may extend beyond the commit index."""

Tree = dict[str, str | None]
"""Path -> content digest, or None for a directory."""
Record = tuple[str, str, str | None]
"""kind, path, content digest (of a publish) or target: what the audit log must say of an operation."""


@dataclass(frozen=True, slots=True)
class Step:
    """One operation: what is typed, what it makes of the folder, what the audit log says of it."""

    command: str
    after: Tree
    record: Record


@dataclass(slots=True)
class Found:
    """What a round showed. `lost` names everything that should have been there and is not, or should not."""

    acknowledged: int
    under_way: int
    lost: list[str]


class Contents:
    """Files to put, made once: (path, digest)."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        rng = random.Random(7)
        self.files: list[tuple[Path, str]] = []
        for number in range(40):
            data = rng.randbytes(SIZES[number % len(SIZES)])
            path = folder / f"c{number}"
            path.write_bytes(data)
            self.files.append((path, blake3(data).hexdigest()))


def plan(folder: str, contents: Contents, rng: random.Random) -> list[Step]:
    """Operations in `folder`, each possible after those before it."""
    steps = []
    tree = dict[str, str | None]()
    count = 0

    def fresh(kind: str) -> str:
        nonlocal count
        count += 1
        homes = ["", *(f"{path}/" for path, digest in tree.items() if digest is None)]
        return f"{rng.choice(homes) if kind == 'f' else ''}{kind}{count}"

    while len(steps) < OPERATIONS:
        files = [path for path, digest in tree.items() if digest is not None]
        empty = [
            path
            for path, digest in tree.items()
            if digest is None and not any(other.startswith(f"{path}/") for other in tree)
        ]
        kind = rng.choices(("put", "over", "rename", "replace", "remove", "mkdir", "rmdir"), (9, 3, 3, 2, 3, 1, 1))[0]
        if kind in ("put", "over"):
            if kind == "over" and not files:
                continue
            name = fresh("f") if kind == "put" else rng.choice(files)
            source, digest = rng.choice(contents.files)
            tree[name] = digest
            command = f"put {source} {folder}/{name}"
            record = ("publish", name, digest)
        elif kind in ("rename", "replace"):
            if len(files) < 2:
                continue
            old = rng.choice(files)
            new = fresh("f") if kind == "rename" else rng.choice([path for path in files if path != old])
            tree[new] = tree.pop(old)
            command = f"rename {folder}/{old} {folder}/{new}"
            record = ("rename", old, new)
        elif kind == "mkdir":
            name = fresh("d")
            tree[name] = None
            command = f"mkdir {folder}/{name}"
            record = ("mkdir", name, None)
        else:
            names = files if kind == "remove" else empty
            if not names:
                continue
            name = rng.choice(names)
            del tree[name]
            command = f"{'rm' if kind == 'remove' else 'rmdir'} {folder}/{name}"
            record = (kind, name, None)
        steps.append(Step(command, dict(tree), record))
    return steps


class Client(threading.Thread):
    """One OpenSSH client that does the steps until its connection is lost."""

    def __init__(self, cluster: Cluster, node: str, folder: str, steps: list[Step]) -> None:
        super().__init__()
        self.folder = folder
        self.steps = steps
        self.acknowledged = 0
        self._command = cluster.sftp_command(node)

    def run(self) -> None:
        """An operation is acknowledged when the client goes on to the next command."""
        with tempfile.TemporaryFile() as commands:
            commands.write("".join(f"{step.command}\n" for step in self.steps).encode() + b"pwd\n")
            commands.seek(0)
            client = subprocess.Popen(
                self._command,
                stdin=commands,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                env=os.environ | OPENSSH_ALLOCATOR,
            )
        assert client.stdout
        echoed = 0
        for line in client.stdout:
            if line.startswith(b"sftp> "):
                echoed += 1
                self.acknowledged = echoed - 1
        client.wait()

    def may_be(self) -> list[Tree]:
        """What the folder may be after the cut."""
        before = self.steps[self.acknowledged - 1].after if self.acknowledged else {}
        return [before, *(step.after for step in self.steps[self.acknowledged : self.acknowledged + 1])]

    def records(self) -> Counter[Record]:
        """What the audit log must have of it."""
        return Counter(self._in_home(step.record) for step in self.steps[: self.acknowledged])

    def record_under_way(self) -> Counter[Record]:
        """What it may have beyond that."""
        return Counter(self._in_home(step.record) for step in self.steps[self.acknowledged : self.acknowledged + 1])

    def _in_home(self, record: Record) -> Record:
        kind, path, rest = record
        return kind, f"/{self.folder}/{path}", f"/{self.folder}/{rest}" if kind == "rename" else rest


class Rounds:
    """Rounds on one cluster. `work` is a folder for what the clients need."""

    def __init__(self, cluster: PoweredCluster, work: Path) -> None:
        self.cluster = cluster
        self._work = work
        self._contents = Contents(work / "contents")
        self._count = self._seen_index = 0

    def run(
        self, seed: int, when: Callable[[Rounds, random.Random], None] | None = None, *, is_cut: bool = True
    ) -> Found:
        """One round. `when` is called while clients work, and the cut comes when it returns; without it, after a
        random number of acknowledgements. Unless `is_cut`, all nodes are killed, and their disks keep their power.
        """
        cluster = self.cluster
        rng = random.Random(seed)
        self._count += 1
        if when is while_space_is_reclaimed:
            cluster.switch_off_trash()
        folders = [(node, f"r{self._count}-{node}-{n}") for node in cluster.names for n in range(CLIENTS_PER_NODE)]
        cluster.sftp(cluster.names[0], "".join(f"mkdir {folder}\n" for _, folder in folders))
        clients = [Client(cluster, node, folder, plan(folder, self._contents, rng)) for node, folder in folders]
        for client in clients:
            client.start()
        try:
            wait_for("every client's first operation", lambda: all(client.acknowledged for client in clients), 60)
            target = rng.randrange(LEAST_OPERATIONS, MOST_OPERATIONS) if when is None else LEAST_OPERATIONS
            wait_for("some operations", partial(_have_done, clients, target), 60)
            if when is not None:
                when(self, rng)
            time.sleep(rng.random() * WITHIN_S)  # not to wait for anything: the moment of the cut is to be any moment
        finally:
            if is_cut:
                cluster.cut()
            else:
                cluster.kill(*cluster.names)
            for client in clients:
                client.join(60)
        assert not any(client.is_alive() for client in clients), "a client hangs"
        acknowledged = sum(client.acknowledged for client in clients)
        under_way = sum(client.acknowledged < len(client.steps) for client in clients)
        logged = {name: len(cluster.log(name)) for name in cluster.names}  # a cut disk looks damaged until the kill
        trouble = cluster.come_up()
        lost = [trouble] if trouble else self._lost(clients)
        if not lost and when is while_space_is_reclaimed:
            lost = self._wrong_counts(logged)
        return Found(acknowledged, under_way, lost)

    def _wrong_counts(self, logged: dict[str, int]) -> list[str]:
        audit = self.cluster.run("gc", "audit", check=False)
        damaged = [
            f"the counts of {name} were damaged"
            for name in self.cluster.names
            if "references.db is damaged" in self.cluster.log(name)[logged[name] :]
        ]
        return [(audit.stdout + audit.stderr).decode()] if audit.returncode else damaged

    def _lost(self, clients: list[Client]) -> list[str]:
        cluster = self.cluster
        lost = []
        trees = {node: self._trees(node, [client.folder for client in clients]) for node in cluster.names}
        for client in clients:
            seen = [trees[node][client.folder] for node in cluster.names]
            if any(tree != seen[0] for tree in seen):
                lost.append(f"{client.folder} differs between nodes")
            if seen[0] not in client.may_be():
                wanted = client.may_be()[0]
                wrong = [
                    path
                    for path in sorted(wanted.keys() | seen[0].keys())
                    if wanted.get(path, "-") != seen[0].get(path, "-")
                ]
                lost.append(f"{client.folder} after {client.acknowledged} operations: {wrong[:5]}")
        chains = [self._audit(node) for node in cluster.names]
        if any(chain != chains[0] for chain in chains):
            lost.append("the audit logs of the nodes differ")
        have = Counter(map(_record, chains[0]))
        for client in clients:
            must = client.records()
            may = client.record_under_way()
            mine = Counter({record: n for record, n in have.items() if record[1].startswith(f"/{client.folder}/")})
            if missing := must - mine:
                lost.append(f"the audit log lacks {next(iter(missing))} and {missing.total() - 1} more")
            if extra := mine - must - may:
                lost.append(f"the audit log has {next(iter(extra))} and {extra.total() - 1} more too often")
        self._seen_index = chains[0][-1]["index"] if chains[0] else self._seen_index
        return lost

    def _trees(self, node: str, folders: list[str]) -> dict[str, Tree]:
        """Downloads the folders in one session. If that fails, each tree contains only the error message."""
        target = self._work / "back"
        shutil.rmtree(target, ignore_errors=True)
        target.mkdir()
        batch = "".join(f"get -R {folder} {target / folder}\n" for folder in folders)
        done = self.cluster.sftp(node, batch, check=False, timeout_s=120 * len(folders))
        if done.returncode:
            return {folder: {"": done.stderr.decode(errors="replace")[:200]} for folder in folders}
        return {folder: _tree(target / folder) for folder in folders}

    def _audit(self, node: str) -> list[dict[str, Any]]:
        checked = json.loads(self.cluster.run("audit", "verify", "-o", "json", node=node).stdout)
        assert checked["ok"], f"the audit log's chain is broken on {node}: {checked}"
        records = self.cluster.audit("--after", str(self._seen_index), "--limit", "10000", "--user", "demo", node=node)
        assert len(records) < 10_000, "more records than one query gives"
        return [record for record in records if record["kind"] in ("publish", "rename", "remove", "mkdir", "rmdir")]


def _tree(top: Path) -> Tree:
    return {
        str(path.relative_to(top)): blake3(path.read_bytes()).hexdigest() if path.is_file() else None
        for path in top.rglob("*")
    }


def _have_done(clients: list[Client], target: int) -> bool:
    return sum(client.acknowledged for client in clients) >= target


def _record(record: dict[str, Any]) -> Record:
    return record["kind"], record["path"], record["digest"] if record["kind"] == "publish" else record["target"]


# --- when the cut comes ----------------------------------------------------------------------------------------------
def while_a_snapshot_is_made(rounds: Rounds, rng: random.Random) -> None:
    """For a cluster with SMALL_SNAPSHOTS: some node is about to finish one."""
    folders = [rounds.cluster.folder / name / "raft" for name in rounds.cluster.names]
    skip = rng.randint(1, MOST_SNAPSHOTS)
    for _ in range(skip):
        before = {folder: _newest(folder) for folder in folders}
        wait_for(
            "a snapshot",
            lambda before=before: any(  # type: ignore[misc]
                _newest(folder) != before[folder] for folder in folders
            ),
            60,
        )
    wait_for("one in the making", partial(_catches_a_snapshot, folders), 60)


def _catches_a_snapshot(folders: list[Path]) -> bool:
    """Looks far more often than `wait_for` does: an unfinished snapshot exists for milliseconds."""
    for _ in range(200):
        if any((folder / "checkpoint" / "record.new").exists() for folder in folders):
            return True
        time.sleep(0.0005)
    return False


def while_one_is_installed(rounds: Rounds, rng: random.Random) -> None:
    """For a cluster with SMALL_SNAPSHOTS: a node that was away is being given one."""
    cluster = rounds.cluster
    away = rng.choice(cluster.names)
    others = [cluster.folder / name / "raft" for name in cluster.names if name != away]
    cluster.kill(away)
    # Not its newest snapshot: that may be far behind its log.
    end = max(cluster.status(name)["commit_index"] for name in cluster.names if name != away)
    serving = next(name for name in cluster.names if name != away)
    more = "".join(f"mkdir more{number}\nrmdir more{number}\n" for number in range(15))

    def have_dropped() -> bool:
        # It may have served every client, or have been its door: somebody must go on writing.
        cluster.sftp(serving, more, check=False)
        return all(_log_base(folder) > end + SPARE_ENTRIES for folder in others)

    wait_for("the others to drop what it lacks", have_dropped, 90)
    fetched = cluster.log(away).count("fetching its snapshot")
    cluster.restart(away)
    wait_for("an install", lambda: cluster.log(away).count("fetching its snapshot") > fetched, 60)


def while_space_is_reclaimed(rounds: Rounds, rng: random.Random) -> None:
    """For a cluster with SWEEPING: some node has just dropped copies, whose space it gives back now."""
    cluster = rounds.cluster
    dropped = "nobody needs any more were deleted"
    refuse = cluster.folder / "refuse"
    for _ in range(rng.randint(1, MOST_SWEEPS)):
        before = [cluster.log(name).count(dropped) for name in cluster.names]
        # The clients share their contents, so that soon each is named by some file for good.
        refuse.write_bytes(os.urandom(1 << 20))
        cluster.sftp(cluster.names[0], f"put {refuse} refuse\nrm refuse\n")
        wait_for("a sweep", partial(_has_more, cluster, dropped, before), 60)


def _has_more(cluster: PoweredCluster, text: str, before: list[int]) -> bool:
    return any(cluster.log(name).count(text) > count for name, count in zip(cluster.names, before, strict=True))


def _newest(folder: Path) -> bytes:
    try:
        return (folder / "checkpoint" / "record").read_bytes()
    except FileNotFoundError:  # a snapshot is being installed
        return b""


def _log_base(folder: Path) -> int:
    """Returns the index after which a running member's log begins, or 0 if it is being compacted."""
    try:
        data = min(folder.glob("journal.*[0-9]")).read_bytes()
    except FileNotFoundError:
        return 0
    records = segment.batch_at(memoryview(data), segment.read_head("", data), segment.HEAD_SIZE, segment.HEAD_SIZE)
    return segment.pair(next(iter(segment.split(records)))[1])[0]


def main() -> int:
    """A third of the rounds on nodes as they are, a third on such that make snapshots all the time, and a third on such
    that always reclaim space. 1 if anything is lost.
    """
    parser = argparse.ArgumentParser(description="Cuts the power of three hosts under load, and looks what is lost.")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seed", type=int, default=0, help="of what clients do and when the power goes")
    parser.add_argument("--kill", action="store_true", help="kill all nodes, and leave their disks the power")
    parser.add_argument("--sweeping", action="store_true", help="only rounds in which space is reclaimed")
    parser.add_argument(
        "--forget",
        default="",
        metavar="PART",
        help="sync no file whose path has this in it, to see "
        "that it is caught: /raft/journal, /chunks/, /raft/checkpoint",
    )
    add_old_members_option(parser)
    options = parser.parse_args()
    if reason := why_not():
        parser.error(reason)
    sweeping = options.rounds if options.sweeping else options.rounds // 3
    small = 0 if options.sweeping else options.rounds // 3
    acknowledged = 0
    lost = 0
    for bent, whens in (
        ("", [None] * (options.rounds - small - sweeping)),
        (SMALL_SNAPSHOTS, [(while_a_snapshot_is_made, while_one_is_installed)[n % 2] for n in range(small)]),
        (SWEEPING, [while_space_is_reclaimed] * sweeping),
    ):
        if not whens:
            continue
        with tempfile.TemporaryDirectory(prefix="raftmft-power-") as folder:
            cluster = PoweredCluster(Path(folder) / "c", bent + (forgetting(options.forget) if options.forget else ""))
            cluster.old_members = options.old_members
            try:
                cluster.start()
                rounds = Rounds(cluster, Path(folder))
                for when in whens:
                    options.seed += 1
                    found = rounds.run(options.seed, when, is_cut=not options.kill)
                    acknowledged, lost = acknowledged + found.acknowledged, lost + len(found.lost)
                    print(
                        f"seed {options.seed}, cut {when.__name__.replace('_', ' ') if when else 'at any moment'}: "
                        f"{found.acknowledged} acknowledged, {found.under_way} under way, lost: "
                        f"{'; '.join(found.lost) or 'nothing'}",
                        flush=True,
                    )
            finally:
                cluster.close()
    print(f"{options.rounds} rounds, {acknowledged} acknowledged operations, {lost or 'nothing'} lost")
    return 1 if lost else 0


if __name__ == "__main__":
    raise SystemExit(main())
