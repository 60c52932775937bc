"""Every real client uploads through three nodes into a drop box with a move rule, a write-once folder and inspected
folders. The client must report success, and every file must arrive exactly once, under its real name.
`./scripts/soak workflows` runs this matrix and prints it.

Each destination has a rule that delivers an upload into a directory named after its event. A second event for a file,
or an event for a temporary name, therefore shows as an extra file. Each cell has its own user and directory.

The uploads run ahead of the checks, in threads. Otherwise every cell would wait for the delayed event of its empty
files.
"""

from __future__ import annotations

import hashlib
import json
import os
import random
import re
import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.support.clients.backups import Duplicity, Restic
from tests.support.clients.scenarios import CLIENTS, LIBRARIES, MIB, THEN, doors, old_keys, shared_cluster
from tests.support.clients.senders import CURRENT, SENDERS, Sender, files_in, one_by_one
from tests.support.clients.workflow_matrix import (
    ATTEMPTS,
    DESTINATIONS,
    DROP_BOX,
    MAX_EVENTS,
    WRITE_ONCE,
    Destination,
    api,
    grant,
)
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for

__all__ = ["old_keys", "shared_cluster"]

pytestmark = pytest.mark.soak

SIZES = {"small.csv": 700, "empty.csv": 0, "large.bin": 2 * MIB + 77}
PARALLEL_UPLOADS = 2
READER = "reader"


ADD_ONLY = Destination("add-only", "drop-box,list,read", "copy")
"""Replaces the drop box for restic, which must read its repository (see `Restic`)."""


@dataclass(frozen=True)
class Push:
    """The `push` action of a second raftmft cluster."""

    name = "raftmft push"
    missing = ""


@dataclass(frozen=True)
class Cell:
    """One client and one destination."""

    client: Sender | Push | Restic | Duplicity
    column: Destination

    def __str__(self) -> str:
        return f"{self.client.name} to {self.column.name}"

    @property
    def destination(self) -> Destination:
        return ADD_ONLY if isinstance(self.client, Restic) and self.column == DROP_BOX else self.column

    @property
    def user(self) -> str:
        return f"partner{CELLS.index(self)}"

    @property
    def remote(self) -> str:
        """The cell's directory, as its user and the reader see it."""
        return f"/{self.destination.name}/{self.user}"

    def grants(self) -> list[dict[str, str]]:
        grants = [grant(self.destination.name, self.destination.rights)]
        if isinstance(self.client, Restic):
            grants.append({"folder": f"locks-{self.user}", "at": f"{self.remote}/locks", "rights": "all"})
        return grants


OTHER_SENDERS = [
    one_by_one(client) for client in (*CLIENTS, *LIBRARIES) if client.name not in {sender.name for sender in SENDERS}
]
FILE_CELLS = [Cell(client, column) for client in (*SENDERS, *OTHER_SENDERS, Push()) for column in DESTINATIONS]
BACKUPS = (Restic("restic", "restic"), Restic("current restic", str(CURRENT / "restic")), Duplicity())
BACKUP_CELLS = [Cell(client, column) for client in BACKUPS for column in DESTINATIONS]
CELLS = [*FILE_CELLS, *BACKUP_CELLS]


def digests(folder: Path) -> dict[str, str]:
    """The SHA-256 of every file below a local directory, by relative path."""
    return {
        str(path.relative_to(folder)): hashlib.sha256(path.read_bytes()).hexdigest()
        for path in folder.rglob("*")
        if path.is_file()
    }


def finished_events(cluster: Cluster, rule: str, user: str) -> list[dict[str, Any]]:
    """The facts of a user's events, once none of them waits. Fails if an action failed."""

    def events() -> list[dict[str, Any]]:
        return [
            event
            for event in api(cluster, "events", rule=rule, limit=MAX_EVENTS)["events"]
            if event["facts"]["user"] == user
        ]

    wait_for(f"the events of {rule}", lambda: all(event["state"] != "waiting" for event in events()))
    finished = events()
    assert [(event["facts"]["path"], event["error"]) for event in finished if event["state"] != "done"] == []
    return [event["facts"] for event in finished]


class Inspector(BaseHTTPRequestHandler):
    """Accepts every file, and records its sender and digest."""

    def do_POST(self) -> None:
        content = self.rfile.read(int(self.headers["content-length"]))
        self.server.inspected.add((self.headers["raftmft-user"], hashlib.sha256(content).hexdigest()))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Matrix:
    """The cluster with its folders, users and rules, and the uploads of the selected cells."""

    def __init__(self, cluster: Cluster, folder: Path, inspector: ThreadingHTTPServer) -> None:
        self.cluster = cluster
        self._folder = folder
        self._inspector = inspector
        self._partner: Cluster | None = None
        self.uploads: dict[Cell, Future[None]] = {}

    def configure(self, cells: list[Cell]) -> None:
        """Creates the folders, users, directories and rules."""
        run = self.cluster.run
        destinations = (*DESTINATIONS, ADD_ONLY)
        demo = json.loads(run("export", "--with-hashes", "-o", "json").stdout)["users"]["demo"]
        readable = ["delivered", *(destination.name for destination in destinations)]
        users = {cell.user: {**demo, "grants": cell.grants()} for cell in cells}
        users[READER] = {**demo, "grants": [grant(folder, "all") for folder in readable]}
        folders = {one["folder"]: {} for user in users.values() for one in user["grants"]}
        run("apply", "-f", "-", input=json.dumps({"folders": folders, "users": users}).encode())
        directories = []
        for cell in cells:
            directories += [cell.remote, f"/delivered/{cell.user}"]
            if isinstance(cell.client, Sender) and not cell.client.makes_directory:
                directories += [f"{cell.remote}/{node}" for node in self.cluster.names]
        self.cluster.sftp("n3", "".join(f"mkdir {directory}\n" for directory in directories), user=READER)
        address = f"127.0.0.1:{self._inspector.server_port}"
        run("config", "set", "rules.allowed_hosts", address)
        for keeper in ("one", "two"):  # write-once requires two
            run("admin-token", "create", keeper, "--role", "admin")
        run("retention", "keepers", "token:one", "token:two")
        run("retention", "set", f"/:{WRITE_ONCE.name}", "--write-once", "forever")
        for destination in destinations:
            run(
                "rule",
                "add",
                destination.name,
                "--on",
                "upload",
                "--folder",
                destination.name,
                "--attempts",
                ATTEMPTS,
                "--do",
                destination.action + " to=/:delivered/{{user}}/{{key}}{{path}}",
            )
            if destination.browser:
                run(
                    "rule",
                    "add",
                    f"scan-{destination.name}",
                    "--on",
                    "inspect",
                    "--folder",
                    destination.name,
                    destination.browser,
                    "--do",
                    f"http url=http://{address}/",
                )
        self.cluster.settle()

    def configure_push(self, partner: Cluster, cells: list[Cell]) -> None:
        """Gives the second cluster an outbox and a push rule for each cell and node."""
        self._partner = partner
        nodes = {name: self.cluster.node(name)["sftp"] for name in self.cluster.names}
        partner.run("config", "set", "rules.allowed_hosts", ",".join(nodes.values()))
        door = doors(self.cluster, self._folder)[0]
        for cell in cells:
            for node, address in nodes.items():
                outbox = f"{cell.user}-{node}"
                partner.run("folder", "add", outbox)
                partner.run("folder", "grant", outbox, "--user", "demo", "--rights", "all")
                partner.run(
                    "rule",
                    "add",
                    outbox,
                    "--on",
                    "upload",
                    "--folder",
                    outbox,
                    "--attempts",
                    ATTEMPTS,
                    "--do",
                    f"push server={address} user={cell.user} key=@{door.key} to={cell.remote}/{node}/ "
                    f"host_key=SHA256:{door.fingerprint.rstrip('=')}",
                )
        partner.settle()

    def sources(self, cell: Cell) -> list[Path]:
        """The local directories that the cell sends, one for each node."""
        return [self._folder / cell.user / "sent" / node for node in self.cluster.names]

    def upload(self, cell: Cell) -> None:
        """Creates the cell's files and sends them. Raises if the client reports an error."""
        sources = self.sources(cell)
        for source in sources:
            source.mkdir(parents=True)
            for name, size in SIZES.items():
                (source / name).write_bytes(random.Random(f"{cell} {source.name} {name}").randbytes(size))
                os.utime(source / name, (THEN, THEN))
        own_doors = [replace(door, user=cell.user) for door in doors(self.cluster, self._folder / cell.user)]
        if isinstance(cell.client, Sender):
            for door, source in zip(own_doors, sources, strict=True):
                cell.client.send(door, source, f"{cell.remote}/{source.name}")
        elif isinstance(cell.client, Push):
            self._push(cell)
        else:
            cell.client.back_up(own_doors, sources, cell.remote)

    def _push(self, cell: Cell) -> None:
        assert self._partner is not None
        outboxes = {f"{cell.user}-{source.name}": source for source in self.sources(cell)}
        self._partner.sftp(
            "n1",
            "".join(f"put {file} /{outbox}/\n" for outbox, source in outboxes.items() for file in files_in(source)),
        )
        for outbox in outboxes:
            assert len(finished_events(self._partner, outbox, "demo")) == len(SIZES)

    def delivered(self, cell: Cell, scratch: Path) -> Path:
        """Checks what holds for every cell, and returns a local directory with the delivered files at their paths."""
        if cell.client.missing:
            pytest.skip(cell.client.missing)
        self.uploads[cell].result()
        wait_for("the end of the sessions", lambda: not api(self.cluster, "sessions", user=cell.user)["sessions"])
        wait_for(
            "the verdicts",
            lambda: (
                not any(
                    f"/{cell.user}/" in held["file"]
                    for held in api(self.cluster, "inspections", limit=MAX_EVENTS)["held"]
                )
            ),
        )
        events = finished_events(self.cluster, cell.destination.name, cell.user)

        by_event = scratch / "by-event"
        left = scratch / "left"
        by_path = scratch / "by-path"
        self.cluster.sftp("n3", f"get -r /delivered/{cell.user} {by_event}\nget -r {cell.remote} {left}\n", user=READER)
        deliveries = [delivery.split(f"{cell.remote}/") for delivery in digests(by_event)]
        assert sorted(key for key, _ in deliveries) == sorted(facts["key"] for facts in events), "one file per event"
        paths = sorted(path for _, path in deliveries)
        assert paths == sorted(set(paths)), "a file was delivered more than once"
        for key, path in deliveries:
            (by_path / path).parent.mkdir(parents=True, exist_ok=True)
            (by_event / f"{key}{cell.remote}/{path}").rename(by_path / path)

        arrived = digests(by_path)
        expected_left = {} if cell.destination.action == "move" else arrived
        assert digests(left) == expected_left, f"delivered: {sorted(arrived)}; in the folder: {sorted(digests(left))}"
        if cell.destination.browser:
            inspected = self._inspector.inspected
            assert [path for path, digest in arrived.items() if (cell.user, digest) not in inspected] == []
        return by_path


@pytest.fixture(scope="module")
def inspector() -> Iterator[ThreadingHTTPServer]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Inspector) as server:
        server.inspected = set()
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def matrix(
    request: pytest.FixtureRequest,
    shared_cluster: Cluster,
    old_keys: None,
    module_clusters: Clusters,
    inspector: ThreadingHTTPServer,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Matrix]:
    """Starts the uploads of the cells that were selected, in the order of their tests."""
    selected = [item.callspec.params["cell"] for item in request.session.items if item.path == request.path]
    cells = [cell for cell in selected if not cell.client.missing]
    folder = tmp_path_factory.mktemp("matrix")
    matrix = Matrix(shared_cluster, folder, inspector)
    matrix.configure(cells)
    if pushes := [cell for cell in cells if isinstance(cell.client, Push)]:
        matrix.configure_push(module_clusters(1, name="partner"), pushes)
    pool = ThreadPoolExecutor(PARALLEL_UPLOADS)
    matrix.uploads = {cell: pool.submit(matrix.upload, cell) for cell in cells}
    yield matrix
    pool.shutdown(cancel_futures=True)
    shutil.rmtree(folder)


@pytest.mark.parametrize("cell", FILE_CELLS, ids=str)
def test_every_file_arrives_once_under_its_real_name(matrix: Matrix, cell: Cell, tmp_path: Path) -> None:
    arrived = digests(matrix.delivered(cell, tmp_path))
    assert arrived == digests(matrix.sources(cell)[0].parent)


@pytest.mark.parametrize("cell", BACKUP_CELLS, ids=str)
def test_a_backup_can_be_restored_from_the_delivered_files(matrix: Matrix, cell: Cell, tmp_path: Path) -> None:
    """For restic, the column of the drop box is an add-only folder with a copy rule (see `Restic`)."""
    repository = matrix.delivered(cell, tmp_path)
    sources = matrix.sources(cell)
    assert [path for path in digests(repository) if not re.fullmatch(cell.client.real_names, path)] == []
    restored = cell.client.restore(repository, sources, tmp_path / "restored")
    assert [digests(directory) for directory in restored] == [digests(source) for source in sources]
