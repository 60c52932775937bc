"""Measures how long the transfer index takes to build, its size, and the time of searches by user and name.

The benchmark runs the admin API and the index's child process without a network. It writes the audit packs directly,
without the commands that would cause their records, and keeps the last 20,000 records in the state. Reads are served
from the page cache. Each session belongs to one of 1,000 users, uploads two files and downloads one of them. A third of
the sessions are those of one user, whose files have their own prefix and suffix. One upload in 200 is refused.

With --rules, one rule reports each upload and another pushes it to its user's own connection, the busy user's under a
new name. One connection is paused, and one push in 500 fails. Ten million transfers are then 53.3 million records.

It prints one line of JSON. The searches of the audit log are timed twice, without the index and with it.
"""

from __future__ import annotations

import argparse
import itertools
import json
import random
import resource
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from hashlib import sha256
from pathlib import Path
from statistics import median
from typing import Any

import trio

from raftmft.core.audit import packs
from raftmft.core.audit.kinds import ActionStep, EventChange
from raftmft.core.audit.log import FIELDS, line_of
from raftmft.core.audit.query import keys_of
from raftmft.core.commands import ConnectionSet, FeatureRaise, MemberBoot
from raftmft.core.levels import LEVELS
from raftmft.features.audit.api import AuditApi
from raftmft.features.audit.reading import AuditReader
from raftmft.features.transfers.api import TransfersApi
from raftmft.features.transfers.service import MAX_QUERY_BACKLOG, Transfers
from tests.support.node.api_world import MEMBERS, NOW_MS, Client, World

USERS = 1000
FOLDERS = 100
UNPACKED = 20_000
ROUNDS = 5
ENOUGH_S = 1.0
POLL_S = 0.2
PAUSED = "partner7"
RARE_USER = "auditor"
RARE_NAME = "Annual Report.pdf"
SEARCHES: dict[str, dict[str, str]] = {
    "newest": {},
    "common user": {"user": "bulk"},
    "ordinary user": {"user": "partner7"},
    "rare user": {"user": RARE_USER},
    "absent user": {"user": "nobody"},
    "exact name": {"name": RARE_NAME},
    "rare prefix": {"name": "annual*"},
    "rare suffix": {"name": "*.pdf"},
    "rare infix": {"name": "*report*"},
    "digits": {"name": "*1234567*"},
    "absent name": {"name": "order-0.csv"},
    "absent infix": {"name": "*nowhere*"},
    "absent letter": {"name": "*q*"},
    "common suffix": {"name": "*.csv"},
    "common parts that never meet": {"name": "order-*.xml"},
    "common user and name that never meet": {"user": "bulk", "name": "*.csv"},
    "absent path": {"name": "/orders/*nowhere*"},
    "failed": {"failed": "true"},
    "failed, of a user": {"failed": "true", "user": "partner7"},
    "failed, absent name": {"failed": "true", "name": "*nowhere*"},
    "downloads, absent name": {"kind": "download", "name": "*nowhere*"},
    "folder": {"folder": "folder7"},
}
DELIVERY_SEARCHES: dict[str, dict[str, str]] = {
    "undelivered": {"undelivered": "true"},
    "common rule": {"rule": "report"},
    "rare rule": {"rule": f"to-{RARE_USER}"},
    "common connection": {"connection": "bulk"},
    "ordinary connection": {"connection": "partner8"},
    "rare connection": {"connection": RARE_USER},
    "absent connection": {"connection": "unused"},
    "undelivered, paused connection": {"undelivered": "true", "connection": PAUSED},
    "undelivered, absent": {"undelivered": "true", "rule": "report"},
    "undelivered, absent name": {"undelivered": "true", "name": "*nowhere*"},
    "common remote name": {"name": "*.pgp"},
    "absent remote name": {"name": "invoice-0.xml.pgp"},
    "common rule, absent name": {"rule": "report", "name": "*nowhere*"},
    "common rule, absent folder": {"rule": "report", "folder": "nowhere"},
    "rule and connection that never meet": {"rule": "report", "connection": "bulk"},
    "connection and user that never meet": {"connection": "bulk", "user": "partner8"},
    "connection and name that never meet": {"connection": "bulk", "name": "*.csv"},
    "connection and remote name that never meet": {"connection": "partner8", "name": "*.pgp"},
    "rule and kind that never meet": {"rule": "report", "kind": "download"},
}
AUDIT_QUERIES = {
    "ordinary user": {"user": "partner7"},
    "rare user": {"user": RARE_USER},
    "absent user": {"user": "nobody"},
    "rare path": {"path": f"/orders/{RARE_NAME}"},
}
AUDIT_SEARCHES = {
    "ordinary user": {"user": "partner7"},
    "rare user": {"user": RARE_USER},
    "rare name": {"contains": "annual report"},
    "absent name": {"contains": "nowhere"},
}
Fields = tuple[Any, ...]


def rule_records(upload: Fields, event: int, is_refused: bool) -> Iterator[Fields]:
    """Yields the records of the two rules for an upload. The attempts have the two following Raft indexes."""
    index, time_ms, _, user, path, label = upload[:6]
    stored = f"ok: stored as /in{path}{'.pgp' if user == 'bulk' else ''}"
    push = f"push to sftp://us@{user}.example (connection {user})"
    pushed = ActionStep(event + 1, index, 1, 1, 1, push), "failed: the server refuses it" if is_refused else stored
    records = [
        (index, "report", EventChange(event, index, "waiting"), "ok"),
        (index, f"to-{user}", EventChange(event + 1, index, "waiting", (user,)), "ok"),
        (index + 1, "report", ActionStep(event, index, 1, 1, 1, "webhook https://erp.example"), "ok: HTTP 200"),
        *([] if user == PAUSED else [(index + 2, f"to-{user}", *pushed)]),
    ]
    for at, rule, target, outcome in records:
        yield (at, time_ms, "action", f"rule:{rule}", label or f"/{user}{path}", target.text, *[None] * 5, outcome)


def sessions(index: int, rare_at: int, has_rules: bool) -> Iterator[Fields]:
    """Yields records from a Raft index on. The session that begins at or after `rare_at` has the rare values."""
    rng = random.Random(1)
    time_ms = NOW_MS
    events = itertools.count(1, 2)
    while True:
        number = rng.randrange(USERS)
        is_bulk = rng.random() < 1 / 3
        is_rare = 0 < rare_at <= index
        user = RARE_USER if is_rare else "bulk" if is_bulk else f"partner{number}"
        who = (MEMBERS[number % 3].id, f"10.0.{number >> 8}.{number & 255}:{32768 + rng.getrandbits(14)}", index + 1)
        steps: list[Fields] = [("login", None, "publickey", None, None, "ok")]
        for _ in range(2):
            name = ("invoice-{}.xml" if is_bulk else "order-{}.csv").format(rng.getrandbits(30))
            path = f"/orders/{RARE_NAME if is_rare else name}"
            size = rng.getrandbits(22)
            digest = rng.randbytes(32).hex()
            label = f"/:folder{number % FOLDERS}{path}" if not is_bulk and number < USERS // 4 else None
            steps.append(("open", path, label, 0, None, "ok, to write"))
            steps.append(
                ("publish", path, label, size, digest, "ok")
                if len(steps) > 2 or rng.random() > 0.01
                else ("upload_failed", path, label, size, None, "quota: the quota is used up")
            )
        steps += [
            ("open", path, label, size, digest, "ok"),
            ("read_end", path, None, size, digest, "ok"),
            ("logout", None, None, None, None, "closed"),
        ]
        rare_at *= not is_rare
        for kind, its_path, target, *rest in steps:
            index = index + 1
            time_ms = time_ms + rng.getrandbits(12)
            yield (record := (index, time_ms, kind, user, its_path, target, *who, *rest))
            if has_rules and kind == "publish":
                yield from rule_records(record, next(events), rng.random() < 0.002)
                index += 2


def write_log(world: World, records: int, folder: Path, has_rules: bool = False) -> None:
    """Extends the world's audit log to this many records. Each pack is a file in `folder`, named by its id."""
    state = world.machine._state
    db = world.machine._db
    earlier = [tuple(record[name] for name in FIELDS) for record in world.machine.audit.query()]
    new = sessions(state.applied, records // 3, has_rules)
    count = 0
    head = bytes(32)
    last = earlier[-1]
    db.execute("BEGIN")
    db.execute("DELETE FROM audit")
    while count < records:
        is_packed = records - count >= UNPACKED + packs.MAX_RECORDS
        batch = [*earlier, *itertools.islice(new, (packs.MAX_RECORDS if is_packed else records - count) - len(earlier))]
        lines = [line_of(fields) for fields in batch]
        previous = head
        earlier = []
        last = batch[-1]
        hashes = [head := sha256(head + line).digest() for line in lines]
        if is_packed:
            data = packs.encode(lines) or b""
            (folder / head.hex()).write_bytes(data)
            keys = {key for fields in batch for key in keys_of(dict(zip(FIELDS[:6], fields, strict=False)))}
            db.execute(
                "INSERT INTO audit_packs VALUES (?,?,?,?,?,?,?,?,?,?,?,?)",
                (
                    last[0],
                    count,
                    len(batch),
                    batch[0][0],
                    last[0],
                    batch[0][1],
                    last[1],
                    previous,
                    head,
                    bytes(32),
                    len(data),
                    head,
                ),
            )
            db.execute("INSERT INTO audit_blooms VALUES (?,?)", (last[0], packs.bloom_of(keys)))
        else:
            db.executemany(
                "INSERT INTO audit VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
                [
                    (fields[0], number, *fields[1:], chained)
                    for number, (fields, chained) in enumerate(zip(batch, hashes, strict=True))
                ],
            )
        count += len(batch)
    state.audit_count = count
    state.audit_head = head
    state.applied, state.now_ms = last[:2]
    state.save()
    db.execute("COMMIT")


async def usual_ms(work: Callable[[], Awaitable[object]]) -> float:
    times: list[float] = []
    while len(times) < ROUNDS and sum(times) < ENOUGH_S:
        began = time.perf_counter()
        await work()
        times.append(time.perf_counter() - began)
    return round(1000 * median(times), 1)


async def search_audit(client: Client, **query: Any) -> None:
    """Searches like the panel, until it has one page of records."""
    missing = 100
    before = {}
    while missing > 0:
        step = await client.get("/api/v1/audit/search", **query, **before, limit=missing)
        if step["next"] is None:
            return
        missing = missing - len(step["records"])
        before = {"before": step["next"]}


async def time_audit(client: Client) -> dict[str, float]:
    asked = {
        **{
            f"query, {name}": partial(client.get, "/api/v1/audit", newest="true", **query)
            for name, query in AUDIT_QUERIES.items()
        },
        **{f"search, {name}": partial(search_audit, client, **query) for name, query in AUDIT_SEARCHES.items()},
    }
    return {name: await usual_ms(work) for name, work in asked.items()}


def cpu_s() -> float:
    return time.process_time() + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


async def measure(folder: Path, records: int, compares: bool, has_rules: bool) -> dict[str, Any]:
    async def fetch(chunk_id: bytes) -> bytes:
        return (folder / chunk_id.hex()).read_bytes()

    world = World(folder)
    for member in MEMBERS:
        world.ok(MemberBoot(member.id, b"nonce", "1", LEVELS[-1].number))
    world.ok(FeatureRaise(LEVELS[-1].number))
    world.ok(ConnectionSet("unused", json.dumps({"url": "sftp://us@unused.example"})))
    write_log(world, records, folder, has_rules)
    reader = AuditReader(world.machine.path, fetch)
    path = folder / "transfers.db"
    transfers = Transfers(path, world.state, world.barrier, reader)
    client = Client(
        [
            *TransfersApi(world.state, transfers).operations(),
            *AuditApi(world.state, world, reader, transfers.pack_filter).operations(),
        ]
    )
    without = await time_audit(client) if compares else None
    began_s = time.perf_counter()
    began_cpu_s = cpu_s()
    async with trio.open_nursery() as nursery:
        if records > MAX_QUERY_BACKLOG:
            nursery.start_soon(transfers.run)
        while progress := (await client.get("/api/v1/transfers", limit=1))["indexing"]:
            assert not progress["error"], progress
            await trio.sleep(POLL_S)  # the child process has a low priority
        build_s = time.perf_counter() - began_s
        nursery.cancel_scope.cancel()
    build_cpu_s = cpu_s() - began_cpu_s
    size = sum(file.stat().st_size for file in folder.glob("transfers.db*"))
    (rare,) = (await client.get("/api/v1/transfers", user=RARE_USER, kind="download"))["transfers"]
    searches = {**SEARCHES, "absent name, since a time": {"name": "*nowhere*", "since": rare["time"]}}
    if has_rules:
        searches |= DELIVERY_SEARCHES
        searches["common connection, deep page"] = {"connection": "bulk", "before": rare["id"]}
        searches["undelivered, deep page"] = {"undelivered": "true", "before": rare["id"]}
    return {
        "records": records,
        "build, s": round(build_s, 1),
        "build, CPU s": round(build_cpu_s, 1),
        "index, bytes per record": round(size / records),
        "transfer list, ms": {
            name: await usual_ms(partial(client.get, "/api/v1/transfers", **query)) for name, query in searches.items()
        },
        "transfer show, ms": await usual_ms(partial(client.get, f"/api/v1/transfers/{rare['id']}")),
        "audit without the index, ms": without,
        "audit with the index, ms": await time_audit(client),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--records", type=int, default=10_000_000, help="records in the audit log")
    parser.add_argument("--rules", action="store_true", help="let rules deliver the uploads, and search for that")
    parser.add_argument("--no-comparison", action="store_true", help="do not time the audit log without the index")
    parser.add_argument("--dir", help="directory for the data, on a real disk (default: the temporary directory)")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        print(
            json.dumps(trio.run(measure, Path(folder), options.records, not options.no_comparison, options.rules)),
            flush=True,
        )
