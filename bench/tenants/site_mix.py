"""A site's partners, their configuration, and the mix of their visits. A *visit* lasts from connecting to leaving.

The mix is an assumption about a typical site, not a recording of one. Its order is the same in every run.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import secrets
import ssl
import threading
import time
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Literal

import asyncssh

from bench.tenants.site_clients import ERRORS, HOST, POLLS, PUTS, Login, sftp_get
from raftmft.cli.common.client import Client, NotFound
from raftmft.node.auth.logins import hash_password
from tests.support.cluster.harness import Cluster, wait_for

PASSWORD = secrets.token_urlsafe(12)
"""Each partner's hash has its own salt, so a server cannot tell that they share it."""
VISIT_LIMIT_S = 120.0
ADMIN_LIMIT_S = 600.0
SMALL_BYTES = 4096


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of visit. With HTTPS, a key is an API key. The rule moves the file and calls a webhook."""

    protocol: Literal["sftp", "scp", "ftps", "https"]
    action: Literal["poll", "put", "put with a rule", "get"]
    credential: Literal["key", "password"]

    def __str__(self) -> str:
        return f"{self.protocol} {self.action} by {self.credential}"


KEY_POLL = Kind("sftp", "poll", "key")
PASSWORD_POLL = Kind("sftp", "poll", "password")
PUT = Kind("sftp", "put", "key")
GET = Kind("sftp", "get", "key")
MIX = {
    KEY_POLL: 30,
    PASSWORD_POLL: 24,
    Kind("ftps", "poll", "password"): 8,
    Kind("https", "poll", "key"): 4,
    Kind("https", "poll", "password"): 4,
    PUT: 9,
    Kind("sftp", "put with a rule", "password"): 8,
    Kind("scp", "put", "key"): 1,
    Kind("ftps", "put", "password"): 2,
    Kind("https", "put", "password"): 2,
    GET: 8,
}
"""Percent of the visits. A get takes the file of an earlier PUT, so PUT must be the more frequent."""
SIZES = {SMALL_BYTES: 30, 100_000: 15, 1_000_000: 4, 10_000_000: 1}
"""Of every 50 files."""


@dataclass(frozen=True, slots=True)
class Partner:
    """An account, and the address from which it connects."""

    number: int
    source: str
    key: asyncssh.SSHKey
    password_hash: str | None

    @property
    def name(self) -> str:
        """The user name."""
        return f"p{self.number:05}"


@cache
def _partner(number: int) -> Partner:
    return Partner(
        number,
        f"127.{1 + number // 250}.{number % 250}.1",
        asyncssh.generate_private_key("ssh-ed25519"),
        hash_password(PASSWORD) if number % 2 else None,
    )


def make_partners(count: int) -> list[Partner]:
    """Returns partners of which every second one has a password."""
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as threads:
        return list(threads.map(_partner, range(count)))


def partners_for(kind: Kind, partners: Sequence[Partner]) -> Sequence[Partner]:
    """Returns those who have the credential for a kind of visit."""
    if kind.credential == "password":
        return partners[1::2]
    return partners[::20] if kind.protocol == "https" else partners[::2]


@dataclass(frozen=True, slots=True)
class Visit:
    """A partner always dials the same node, unless `next_node` selects a later one."""

    kind: Kind
    partner: Partner
    size: int = SMALL_BYTES
    next_node: int = 0


def _shuffled(shares: dict[Any, int]) -> Iterator[Any]:
    deck = list(Counter(shares).elements())
    order = random.Random(0)
    while True:
        order.shuffle(deck)
        yield from deck


def mix(partners: Sequence[Partner]) -> Iterator[Visit]:
    """Yields visits without end. The partners take turns, and each 100 visits have exactly the shares of MIX."""
    sizes = _shuffled(SIZES)
    turns = Counter[tuple[str, int]]()
    groups = {kind: partners_for(kind, partners) for kind in MIX}
    for kind in _shuffled(MIX):
        group = groups[kind]
        turns[turn := (kind.credential, len(group))] += 1
        yield Visit(kind, group[turns[turn] % len(group)], next(sizes) if "put" in kind.action else SMALL_BYTES)


@dataclass
class Site:
    """A server with the partners' accounts. SFTP replaces any protocol that is not in `ports`."""

    partners: Sequence[Partner]
    ports: dict[str, list[int]]
    cluster: Cluster | None = None
    tls: ssl.SSLContext | None = None
    api_keys: dict[str, str] = field(default_factory=dict)
    _uploaded: deque[tuple[Visit, str]] = field(default_factory=deque)

    def login(self, visit: Visit) -> Login:
        """Returns the address and the credentials for a visit."""
        partner = visit.partner
        ports = self.ports[self._protocol(visit)]
        api_key = self.api_keys.get(partner.name) if visit.kind.protocol == "https" else None
        return Login(
            ports[(partner.number // 2 + visit.next_node) % len(ports)],
            partner.source,
            partner.name,
            PASSWORD if visit.kind.credential == "password" else api_key,
            partner.key,
            self.tls,
        )

    async def visit(self, visit: Visit) -> None:
        """Raises one of ERRORS. A get is made by the owner of the oldest file; without a file, it is only a poll."""
        kind = visit.kind
        async with asyncio.timeout(VISIT_LIMIT_S):
            if "put" in kind.action:
                name = f"{secrets.token_hex(6)}.{'csv' if kind.action == 'put' else 'edi'}"
                await PUTS[self._protocol(visit)](self.login(visit), name, ssl.RAND_bytes(visit.size))
                if kind == PUT:
                    self._uploaded.append((visit, name))
            elif kind == GET and self._uploaded:
                upload, name = self._uploaded.popleft()
                await sftp_get(self.login(upload), name, upload.size)
            else:
                await POLLS[self._protocol(visit)](self.login(visit))

    def _protocol(self, visit: Visit) -> str:
        return visit.kind.protocol if visit.kind.protocol in self.ports else "sftp"

    def admin(self, method: str, route: str, **body: object) -> Any:
        """Calls the cluster's admin API."""
        client = Client(str(self.cluster.folder / "n1"), None)
        return client.call(method, f"/api/v1/{route}", body or None, timeout_s=ADMIN_LIMIT_S)

    def finish(self) -> None:
        """Waits for logouts and rules. Ends the pooled sessions of HTTPS, whose logouts would follow much later."""

        def is_finished() -> bool:
            sessions = self.admin("GET", "sessions")["sessions"]
            for session in sessions:
                if session["protocol"] == "https":
                    with suppress(NotFound):
                        self.admin("DELETE", f"sessions/{session['id']}")
            return not sessions and not self.admin("GET", "events?state=waiting&limit=1")["events"]

        if self.cluster:
            wait_for("the end of all sessions and events", is_finished, VISIT_LIMIT_S)
            failed = self.admin("GET", "events?state=failed&limit=1")["events"]
            assert not failed, f"the rule has failed: {failed}"


class _Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(204)
        self.end_headers()


@contextmanager
def configured(cluster: Cluster, partners: Sequence[Partner]) -> Iterator[Site]:
    """Gives a running cluster the accounts, trash policies and the rule, and runs the webhook's receiver."""
    ports = {
        protocol: [int(node[key].rpartition(":")[2]) for node in cluster.about["nodes"]]
        for protocol, key in {"sftp": "sftp", "scp": "sftp", "ftps": "ftp", "https": "https"}.items()
    }
    site = Site(partners, ports, cluster, ssl.create_default_context(cafile=cluster.ca))
    with ThreadingHTTPServer((HOST, 0), _Webhook) as receiver:
        site.admin(
            "POST",
            "apply",
            document=_document(partners, f"{HOST}:{receiver.server_port}"),
            secrets={f"env:{one.name}": one.password_hash for one in partners if one.password_hash},
        )
        for partner in partners_for(Kind("https", "poll", "key"), partners):
            site.api_keys[partner.name] = site.admin("POST", f"users/{partner.name}/api-keys", name="poll")["key"]
        cluster.settle()
        threading.Thread(target=receiver.serve_forever).start()
        try:
            yield site
        finally:
            receiver.shutdown()


def _document(partners: Sequence[Partner], receiver: str) -> dict[str, Any]:
    return {
        "options": {"rules.allowed_hosts": receiver, "login.protocols": "all"},
        "folders": {"orders": {}},
        "users": {
            one.name: {"password_hash": {"env": one.name}}
            if one.password_hash
            else {"keys": [one.key.export_public_key().decode().strip()]}
            for one in partners
        },
        "retention": {f"/{one.name}": {"trash_s": "14d"} for one in partners_for(GET, partners)},
        "rules": {
            "orders": {
                "on": ["upload"],
                "names": "*.edi",
                "order": "session",
                "actions": ["move to=/:orders/", f"webhook url=http://{receiver}/"],
            }
        },
    }


@dataclass
class Outcomes:
    """The monotonic times at which the successful visits began and ended, and the errors of the others."""

    spans: list[tuple[float, float]] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)

    async def record(self, site: Site, visit: Visit, began: float) -> None:
        """Makes a visit."""
        try:
            await site.visit(visit)
            self.spans.append((began, time.monotonic()))
        except ERRORS as error:
            self.errors[f"{visit.kind}: {error!r}"] += 1

    async def at_rate(self, site: Site, visits: Iterable[Visit], per_s: float) -> None:
        """Begins visits at random intervals, however slow the server is. Each counts from when it was due."""
        due = time.monotonic()
        intervals = random.Random(0)
        async with asyncio.TaskGroup() as tasks:
            for visit in visits:
                await asyncio.sleep(due - time.monotonic())
                tasks.create_task(self.record(site, visit, due))
                due += intervals.expovariate(per_s)

    async def at_once(self, site: Site, visits: Iterable[Visit], concurrency: int) -> None:
        """Keeps `concurrency` visits in progress until there are no more."""
        remaining = iter(visits)

        async def one_after_another() -> None:
            for visit in remaining:
                await self.record(site, visit, time.monotonic())

        await asyncio.gather(*(one_after_another() for _ in range(concurrency)))


def warm_up(site: Site, visits: Iterable[Visit]) -> None:
    """Makes visits that are not measured."""
    asyncio.run(Outcomes().at_once(site, visits, 4))
    site.finish()


@contextmanager
def saturated(site: Site, concurrency: int) -> Iterator[Outcomes]:
    """Keeps `concurrency` visits of the mix in progress, in a thread. Leaving waits for the last of them."""
    outcomes = Outcomes()
    stop = threading.Event()
    visits = itertools.takewhile(lambda _: not stop.is_set(), mix(site.partners))
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(asyncio.run, outcomes.at_once(site, visits, concurrency))
        try:
            yield outcomes
        finally:
            stop.set()
        running.result()
