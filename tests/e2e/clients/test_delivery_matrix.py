"""After a client reports success, exactly one identical file was delivered. After it reports failure, nothing was
damaged. `./scripts/soak workflows` checks this for real clients of every protocol, and prints the matrix.

A cell is a client, a destination and a route. On a route with a cut, the network fails once during the upload. If the
client then gives up, it is run again through another node, and told to resume. Without a cut, it must succeed.

Each cell has its own user. A rule copies or moves every upload into a directory named after its event, so a second
event, or an event for a truncated file, shows as an extra delivery. The cells run ahead of their tests, in threads.

In `./scripts/soak gateway`, every route ends at a gateway instead of a node.
"""

from __future__ import annotations

import io
import json
import os
import random
import re
import threading
import zipfile
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raftmft.cli.common.client import NotFound
from tests.support.clients.delivery_matrix import (
    CELLS,
    DELIVERED,
    FAILS,
    REFUSED,
    RESTARTED,
    RESUMED,
    SIZE,
    Cell,
)
from tests.support.clients.https import Session, demo_login
from tests.support.clients.matrix_site import PARALLEL_CELLS, PASSIVE_PORTS, MatrixSite
from tests.support.clients.network import NGINX, NGINX_PORT, is_listening, nginx
from tests.support.clients.scenarios import THEN, doors
from tests.support.clients.through_gateway import gateway_if_selected
from tests.support.clients.uploaders import FTPS, HTTPS, Job
from tests.support.clients.workflow_matrix import ATTEMPTS, MAX_EVENTS, api, grant
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.haproxy import HAPROXY, haproxy
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.suite.ports import own_address

pytestmark = [
    pytest.mark.soak,
    pytest.mark.skipif(not (NGINX and HAPROXY), reason="a proxy is missing: ./scripts/setup workflows"),
]

HAPROXY_PORT = 2121


def user_of(cell: Cell) -> str:
    return f"partner{CELLS.index(cell)}"


class Site(MatrixSite):
    """Adds the proxies and the rules."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        super().__init__(cluster, folder)
        self.proxies = {FTPS: (own_address(20), HAPROXY_PORT), HTTPS: (own_address(21), NGINX_PORT)}
        self.archive_lock = threading.Lock()
        """A user may download only a few zip archives at a time."""

    def configure(self, cells: list[Cell]) -> None:
        """Creates the users, folders and rules, and trusts the proxies."""
        run = self.cluster.run
        demo = json.loads(run("export", "--with-hashes", "-o", "json").stdout)["users"]["demo"]
        groups = {
            "copy": {},
            "move": {"grants": [{**grant("inbox", "drop-box"), "subdirectory": "/{user}"}]},
            "unclean": {},
        }
        users = {"demo": {**demo, "grants": [grant("delivered", "all")]}}
        for cell in cells:
            action = "move" if cell.destination.is_drop_box else "copy"
            users[user_of(cell)] = {**demo, "groups": [action, *["unclean"] * cell.client.needs_unclean_close]}
        document = {"folders": {"inbox": {}, "delivered": {}}, "groups": groups, "users": users}
        run("apply", "-f", "-", input=json.dumps(document).encode())
        for action in ("copy", "move"):
            run(
                "rule",
                "add",
                action,
                "--on",
                "upload",
                "--group",
                action,
                "--attempts",
                ATTEMPTS,
                "--do",
                action + " to=/:delivered/{{user}}/{{key}}/{{name}}",
            )
        run("group", "set", "unclean", "--ftp-allow-unclean-close")
        run("config", "set", "proxy.trusted", self.proxies[FTPS][0])
        run("config", "set", "https.trusted_proxies", self.proxies[HTTPS][0])
        self.cluster.settle()


class Trial:
    """The uploads and checks of one cell."""

    def __init__(self, site: Site, cell: Cell) -> None:
        self._site = site
        self._cluster = site.cluster
        self._cell = cell
        self._user = user_of(cell)
        # All cells have one address, and a Basic challenge names no user, so only the path tells them apart.
        self._name = f"orders-{self._user}.bin"
        self._remote = f"/inbox/{self._name}" if cell.destination.is_drop_box else f"/{self._name}"
        self._local = site.folder / self._user / self._name
        self._random = random.Random(str(cell))
        self._turn = self._random.randrange(len(self._cluster.names))
        self._versions: dict[str, bytes] = {}
        self._violations: list[str] = []
        self.outputs: list[str] = []

    def run(self) -> str:
        """Returns the cell's entry in the table. Raises AssertionError if the property is violated."""
        destination = self._cell.destination
        self._versions["new"] = self._random.randbytes(destination.size)
        self._local.parent.mkdir()
        self._local.write_bytes(self._versions["new"])
        try:
            if destination.earlier_size is not None:
                self._versions["old"] = self._random.randbytes(destination.earlier_size)
                with self._session(self._user) as web:
                    web.put(f"/files{self._remote}?mtime={THEN}", data=self._versions["old"]).raise_for_status()
                self._wait_for_rules()
            result = self._run_cut() if self._cell.is_cut else self._run_intact()
            assert not self._violations, ". Then: ".join(self._violations)
            return result
        finally:
            self._versions.clear()
            self._local.unlink()

    def _run_intact(self) -> str:
        client = self._cell.client
        # Many scripts always pass -C - or the like. That is right wherever the name is free.
        resume = self._cell.destination.is_drop_box and not client.resume_needs_file
        has_succeeded = self._attempt(self._site.entrances(client.protocol, self._cell.has_proxy)[0], resume)
        assert has_succeeded != bool(client.refusal), "not refused" if has_succeeded else "failed without a cut"
        if client.refusal:
            wait_for(
                "the cause in a failure record",
                lambda: re.search(
                    client.refusal, json.dumps(api(self._cluster, "audit", user=self._user, kind="upload_failed"))
                ),
            )
        return DELIVERED if has_succeeded else REFUSED

    def _run_cut(self) -> str:
        with self._site.failing_network(self._cell.client, self._cell.has_proxy) as (host, network):
            has_succeeded = self._attempt(host, resume=False)
            assert network.has_cut, "the upload ended before the cut"
            if has_succeeded or self._attempt(host, resume=True):
                return RESUMED if network.sent_bytes < SIZE else RESTARTED
            assert self._attempt(host, resume=False), "after a failed resume, the whole file cannot be sent either"
            return FAILS

    def _attempt(self, host: str, resume: bool) -> bool:
        """Runs the client through the next node, notes any violation, and returns whether it reported success."""
        site = self._site
        client = self._cell.client
        _, ports = site.entrances(client.protocol, self._cell.has_proxy)
        self._turn += 1
        door = replace(
            doors(self._cluster, self._local.parent)[0],
            user=self._user,
            host=host,
            port=ports[self._turn % len(ports)],
            known_hosts=site.folder / "known_hosts",
        )
        job = Job(client.protocol, door, self._local, self._remote, site.folder, resume)
        has_succeeded, output = client.upload(job)
        report = f"{'resume' if resume else 'upload'} {'succeeded' if has_succeeded else 'failed'}"
        self.outputs.append(f"--- {self._user}: {report}\n{output}")

        errors = self._wait_for_rules()
        expected = [f"{self._name}: old"] * ("old" in self._versions) + [f"{self._name}: new"] * has_succeeded
        delivered = self._delivered()
        stored = self._stored()
        expected_stored = [] if self._cell.destination.is_drop_box else expected[-1:]
        if sorted(delivered) != sorted(expected) or stored != expected_stored or errors:
            self._violations.append(f"{report}; stored: {stored}; delivered: {delivered}; failed events: {len(errors)}")
            self.outputs += [self._violations[-1], *errors]
        return has_succeeded

    def _wait_for_rules(self) -> list[str]:
        """Returns the errors of the user's failed events."""

        def events(state: str) -> list[dict[str, Any]]:
            return [
                event
                for event in api(self._cluster, "events", state=state, limit=MAX_EVENTS)["events"]
                if event["facts"]["user"] == self._user
            ]

        self._site.wait_for_logout(self._user)
        wait_for("the events", lambda: not events("waiting"))
        return [event["error"] for event in events("failed")]

    def _session(self, user: str) -> Session:
        return Session(self._cluster, "n3", (user, demo_login(self._cluster)[1]))

    def _delivered(self) -> list[str]:
        with self._site.archive_lock, self._session("demo") as web:
            response = web.get(f"/zip?dir=/delivered/{self._user}")
        if response.status_code == 404:
            return []
        response.raise_for_status()
        with zipfile.ZipFile(io.BytesIO(response.content)) as archive:
            return [
                self._describe(os.path.basename(entry.filename), archive.read(entry))
                for entry in archive.infolist()
                if not entry.is_dir()
            ]

    def _stored(self) -> list[str]:
        """The published files at the destination. An administrator lists them, since the sender has its own view."""
        is_drop_box = self._cell.destination.is_drop_box
        directory = f"/:inbox/{self._user}" if is_drop_box else f"/{self._user}"
        try:
            names = [entry["name"] for entry in api(self._cluster, "files", path=directory)["files"]]
        except NotFound:  # the first login creates the directory
            return []
        if is_drop_box:
            return names
        with self._session(self._user) as web:
            return [self._describe(name, web.get(f"/files/{name}").content) for name in names]

    def _describe(self, name: str, content: bytes) -> str:
        for version, original in self._versions.items():
            if original.startswith(content):
                return f"{name}: {version}" + ("" if content == original else f", only {len(content)} bytes")
        return f"{name}: {len(content)} damaged bytes"


Trials = dict[Cell, tuple[Trial, Future[str]]]


@pytest.fixture(scope="module")
def trials(
    request: pytest.FixtureRequest, module_clusters: Clusters, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Trials]:
    """Starts the cells that were selected, in the order of their tests."""
    selected = [item.callspec.params["cell"] for item in request.session.items if item.path == request.path]
    cells = [cell for cell in selected if not cell.client.missing]
    site = Site(module_clusters(3, start=False), tmp_path_factory.mktemp("deliveries"))
    site.start()
    site.configure(cells)
    with (
        gateway_if_selected(
            site.cluster,
            "--ftp-advertise",
            site.advertised,
            "--ftp-passive-ports",
            f"{PASSIVE_PORTS[0][0]}-{PASSIVE_PORTS[0][-1]}",
        ),
        haproxy(site.cluster, site.proxies[FTPS][0]),
        nginx(site.cluster, site.proxies[HTTPS][0], site.folder / "server.pem"),
    ):
        wait_for("HAProxy", lambda: is_listening(*site.proxies[FTPS]))
        pool = ThreadPoolExecutor(PARALLEL_CELLS)
        yield {cell: (trial := Trial(site, cell), pool.submit(trial.run)) for cell in cells}
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("cell", CELLS, ids=str)
def test_the_result_that_a_client_reports_matches_the_delivered_files(
    trials: Trials, cell: Cell, record_property: Callable[[str, str], None]
) -> None:
    if cell.client.missing:
        pytest.skip(cell.client.missing)
    trial, result = trials[cell]
    try:
        record_property("result", result.result())
    finally:
        print(*trial.outputs, sep="\n")
