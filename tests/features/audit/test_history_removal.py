"""Old history is removed only when it may be, the rest still verifies, and an index is rebuilt newest first."""

import json
import sqlite3
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import pytest
import trio
from blake3 import blake3
from click.testing import CliRunner

from raftmft.cli.audit import export as audit_export
from raftmft.cli.audit.audit import audit
from raftmft.cli.transfers.transfer import transfer
from raftmft.core import commands as c
from raftmft.core.audit.formats import iso
from raftmft.core.audit.removed import SETTING
from raftmft.core.fs.downloads import CLOSED
from raftmft.core.identity.access.fields import OPTION, Change
from raftmft.core.levels import CURRENT
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.manifest import Manifest
from raftmft.core.options import DELETE_AFTER_KEY, TEMPORARY_KEY
from raftmft.core.retention import audit_expiry
from raftmft.errors import RaftmftError
from raftmft.features.audit.evidence_api import EvidenceApi
from raftmft.features.audit.expirer import Expirer
from raftmft.features.audit.packer import Packer
from raftmft.features.transfers import blocks, builder, database, process, pruning, service, sums, terms
from raftmft.features.transfers.reports import activity
from raftmft.features.transfers.reports.api import ReportsApi
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.errors import Rejected
from raftmft.server.admin.documents import DocumentsApi
from tests.support.node.api_world import NOW_MS, Client
from tests.support.node.indexed_node import LIST, Node

pytestmark = [pytest.mark.slow, pytest.mark.contract(5)]

KEEPERS = ("admin token one", "admin token two")
DAY_S = 86_400
YEAR_MS = 365 * 86_400_000


class Site(Node):
    """Two keepers and a session of ann, who has uploaded six files."""

    now_ms = NOW_MS

    def __init__(self, folder):
        super().__init__(folder, CURRENT.newest)
        for number, name in enumerate(("one", "two")):
            self.ok(c.AdminTokenAdd(name=name, token_hash=f"{number:064x}", role="admin"))
        self.ok(c.KeepersSet(("token:one", "token:two")))
        self.ok(c.UserAdd("ann"))
        self.ann = self.login("ann")
        self.old = [self.put(f"secret{number}") for number in range(6)]
        self.pack()
        self.expirer = Expirer(self.state, self, self.reader, Packer(self.state, self, self.reader, self, bool), bool)

    def restart(self, had_crashed=False):
        super().restart(had_crashed)
        vault = Vault(self.state, self, lambda: bytes(32))
        evidence = EvidenceApi(self.state, self, self.reader, vault)
        self.api = Client(
            [
                *self.operations,
                *evidence.operations(),
                *activity.ActivityApi(self.state, self.transfers).operations(),
                *DocumentsApi(self.state, self, vault).operations(),
                *ReportsApi(self.state, self.transfers, self.reader, evidence.signing_key, None).operations(),
            ]
        )

    def apply(self, command):
        if isinstance(command, c.FeatureRaise):
            return super().apply(command)
        return self.state.apply_batch([CommittedEntry(self.machine.applied + 1, self.now_ms, c.Envelope(command))])[0]

    async def value(self, command, **_):
        return await super().value(command)

    async def store(self, parts, commit, encrypts, is_pack):
        (data,) = [part async for part in parts]
        self.chunks[chunk_id := blake3(data).digest()] = data
        await commit(Manifest(len(data), 0, chunk_id), "", self.machine.settings.placement)

    def put(self, name, session=None):
        session = session or self.ann
        begun = self.ok(c.BeginUpload(session, (name.encode(),), truncate=True))
        self.ok(c.Publish(session, begun["upload"], Manifest(1, 0, bytes(32)), begun["placement"], "ab" * 32))
        return self.machine.applied

    def download(self, name):
        opened = self.ok(c.OpenRead(self.ann, (name.encode(),)))
        self.ok(c.ReadReport(((self.ann, opened["open"], 1, 1, CLOSED, ((0, 1),)),)))

    def approve(self, days=2):
        for keeper in KEEPERS:
            self.ok(c.ConfigSet(DELETE_AFTER_KEY, str(days * DAY_S), keeper))

    def wait(self, days):
        self.ok(c.AuditTick())
        for _ in range(round(144 * days)):
            self.now_ms += 600_000
            self.ok(c.AuditTick())

    async def expire(self):
        while await self.expirer._step():
            pass
        return self.machine.audit.removed

    def tries_removal(self):
        return self.apply(c.AuditExpire(self.machine.audit.packs(limit=1)[0].version)).ok

    async def rows(self):
        answer = await self.api.get(LIST, limit=1000)
        assert not answer["indexing"]
        return [await self.api.get(f"{LIST}/{one['id']}") for one in answer["transfers"]]

    def dump(self):
        with closing(sqlite3.connect(self.path)) as db:
            return [
                repr(row)
                for (table,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall()
                if table != "terms" or self.machine.audit.removed.records  # their blank lines depend on batches
                for row in db.execute(f"SELECT * FROM {table}")
            ]


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(blocks, "BLOCK_RECORDS", 8)
    monkeypatch.setattr(sums, "SPAN_BITS", (2, 4))
    monkeypatch.setattr(terms, "MAX_RECORDS", 16)
    return Site(tmp_path / "node").serve_commands(monkeypatch)


def run(line, into=None, group=audit):
    done = CliRunner().invoke(group, line, env={"RAFTMFT_DATA_DIR": "."}, catch_exceptions=False, standalone_mode=False)
    assert not done.return_value
    if into:
        Path(into).write_text(done.stdout)
    return done


# --- what may be removed ---------------------------------------------------------------------------------------------
async def test_only_two_keepers_set_or_shorten_the_period_and_anyone_extends_it(site):
    def document(period):
        return {"document": {"options": {DELETE_AFTER_KEY: period}}}

    site.wait(3)
    assert not site.apply(c.ConfigSet(DELETE_AFTER_KEY, "60", "local administrator")).ok
    assert not site.apply(c.Arrange((Change("set", OPTION, DELETE_AFTER_KEY, {"value": "60"}),), actor=KEEPERS[0])).ok
    for value, keeper in (("60", 0), ("60", 0), ("61", 1)):
        assert site.ok(c.ConfigSet(DELETE_AFTER_KEY, value, KEEPERS[keeper])) == {"value": "0", "done": False}
    assert not site.tries_removal()
    site.approve()
    assert "two keepers" in (await site.api.refused("POST", "/api/v1/apply", document("1h")))[1]
    assert str((await site.api.get("/api/v1/export"))["options"][DELETE_AFTER_KEY]) == "172800"
    for period, seconds in (("2d", 172_800), ("3d", 259_200), ("off", 0)):
        await site.api.do("POST", "/api/v1/apply", document(period))
        assert site.machine.audit_expiry.period_s == seconds


def test_each_safeguard_alone_prevents_a_removal(site):
    site.now_ms += YEAR_MS
    site.approve()
    site.wait(0.5)
    assert not site.tries_removal() and "less than 24 hours ago" in run("retention").stdout
    site.wait(0.5)
    site.ok(c.HoldAdd("case", "/ann/secret5"))
    assert not site.tries_removal() and "legal hold case" in run("retention").stdout
    for keeper in KEEPERS:
        site.ok(c.HoldRelease("case", keeper))
    site.ok(c.ClusterPause(source="backup", snapshot="1", backup_ms=1, backup_index=1))
    assert not site.tries_removal()
    site.ok(c.ClusterResume())
    last = site.machine.audit.packs()[0].last
    site.ok(c.SyslogSet("127.0.0.1:1", after=last - 1))
    assert not site.tries_removal()
    site.ok(c.SyslogSent(site.machine.audit_archive.receiver().version, last))
    assert site.tries_removal()


@pytest.mark.parametrize(("before_ms", "after_ms"), [(0, YEAR_MS), (YEAR_MS, -YEAR_MS), (0, -YEAR_MS)])
async def test_a_wrong_clock_neither_hastens_nor_stops_the_removal(site, before_ms, after_ms):
    site.now_ms += before_ms
    site.approve()
    site.now_ms += after_ms
    site.wait(1.5)
    recent = site.put("recent")
    assert not (await site.expire()).records
    site.wait(1.8)
    assert site.old[-1] <= (await site.expire()).last < recent - 1
    site.wait(0.5)
    assert (await site.expire()).last == recent


# --- what remains ----------------------------------------------------------------------------------------------------
def test_the_log_verifies_after_a_removal_but_not_after_a_further_truncation(site, monkeypatch):
    monkeypatch.setattr(audit_expiry, "MAX_PACKS", 1)
    run("key", "key")
    run("checkpoint", "ancient")
    site.approve()
    site.wait(2)
    kept = site.put("kept")
    run("checkpoint", "before")
    removed = trio.run(site.expire)
    assert removed.records.bit_count() > 1 and not site.machine.audit.packs()
    assert run("query --kind retention").stdout.count("older than 2d, approved by token:one and token:two") > 1
    run("checkpoint", "after")
    assert removed.notice in run("export --file all").stderr and removed.notice in run("query").stderr
    assert not run(f"query --after {removed.last}").stderr
    assert json.loads(run("query --kind publish -o json").stdout)["protocol"] is None
    run(f"prove {kept}", "proof")
    run("verify --proof proof --key key")
    for words in ("--checkpoint before", "--file all --checkpoint before --checkpoint after"):
        assert removed.notice in run(f"verify {words} --key key").stdout
    Path("cut").write_text(Path("all").read_text().partition("\n")[2])
    assert "not included" in run("verify --file cut").stdout
    for words, error in (
        ("--file cut --checkpoint after", "does not begin"),
        ("--checkpoint ancient", "a later"),
        ("--file all --checkpoint ancient", "a later"),
        ("--file all --checkpoint before", "covers"),
    ):
        with pytest.raises(RaftmftError, match=error):
            run(f"verify {words} --key key")
    for words, group in (
        (f"prove {site.old[0]}", audit),
        (f"receipt {site.old[0]}", transfer),
        (f"show {site.old[0]}", transfer),
        (f"report --date {iso(NOW_MS)[:10]}", transfer),
    ):
        with pytest.raises(RaftmftError, match="retention has removed"):
            run(words, group=group)
    run(f"receipt {kept} -o json", group=transfer)


@pytest.mark.parametrize("has_summary", [False, True])
async def test_a_truncated_state_is_detected_and_no_removal_hides_it(site, has_summary):
    pack = site.machine.audit.packs()[0]
    db = site.machine._db
    db.execute("DELETE FROM audit_packs WHERE version = ?", (pack.version,))
    if has_summary:
        site.machine.settings.put(
            SETTING,
            json.dumps([pack.records, pack.last, pack.last_ms, (pack.head + pack.root).hex(), site.old[-1], []]),
        )
    site.approve()
    site.wait(2)
    with pytest.raises((RaftmftError, Rejected), match="audit verify"):
        await site.expire()
    assert not (await site.api.get("/api/v1/audit/verify"))["ok"]


def test_an_export_fails_if_records_are_removed_while_it_runs(site, monkeypatch):
    site.approve()
    site.wait(2)
    monkeypatch.setattr(audit_export, "PAGE", 2)
    monkeypatch.setattr(audit_export, "note_removed", lambda _: trio.run(site.expire))
    with pytest.raises(RaftmftError, match="during the export"):
        run("export --file all")


async def test_transfers_are_hidden_at_once_then_deleted_and_a_rebuild_gives_the_same(site, monkeypatch):
    monkeypatch.setattr(pruning, "SLICE_ROWS", 2)
    monkeypatch.setattr(activity, "now_ms", lambda: site.now_ms)
    site.ok(c.ConfigSet(TEMPORARY_KEY, "*.wip"))
    site.put("fetched")
    site.approve()
    site.wait(2)
    site.download("fetched")
    site.put("new.wip", session := site.login("ann"))
    site.ok(c.Rename(session, (b"new.wip",), (b"new",), True))
    site.ok(c.ConfigSet(TEMPORARY_KEY, "*.other"))
    assert len(await site.paths()) == 9
    await site.expire()
    rows = await site.rows()
    assert [(row["path"], row["protocol"], bool(row["removed"])) for row in rows] == [
        ("/new", "sftp", False),
        ("/fetched", "", True),
    ]
    await site.transfers._move_start()
    assert await site.rows() == rows and "secret" not in str(site.dump())
    charts = await site.api.get("/api/v1/reports/activity", range="30d")
    assert sum(bar["uploads"] + bar["downloads"] for bar in charts["bars"]) == 2 and charts["removed"]
    site.grow(40)
    rows = await site.rows()
    assert (await site.api.get("/api/v1/audit/search", contains="fetched"))["records"]
    database.discard(site.path)
    assert await site.rows() == rows


# --- rebuilding ------------------------------------------------------------------------------------------------------
def test_a_rebuild_begins_with_the_newest_records_resumes_and_ends_like_a_forward_build(site, monkeypatch):
    @asynccontextmanager
    async def started(path, _):
        with closing(database.open_writer(path)) as db:
            yield builder.Builder(db, site.machine.path, site.chunks.get)

    async def dies_after_a_batch(child, *_):
        position, is_at_end = child.add_batch(64)
        positions.append(position.records)
        if not is_at_end:
            raise RaftmftError("killed")

    site.grow(300)
    site.download("secret0")
    trio.run(site.paths)
    forward = site.dump()
    positions = []
    database.discard(site.path)
    monkeypatch.setattr(service, "FIRST_PASS_RECORDS", 8)
    monkeypatch.setattr(service, "PASS_FACTOR", 2)
    site.transfers.read_wait_s = 0
    monkeypatch.setattr(process, "started", started)
    monkeypatch.setattr(process, "catch_up", dies_after_a_batch)
    site.fetched = 0
    early = run("list --limit 1", group=transfer)
    assert "/secret0" in early.stdout and "sftp" not in early.stdout and "still indexing" in early.stderr
    assert site.fetched <= 2 and "/secret1" in run("query --path secret1").stdout
    with pytest.raises(RaftmftError, match="try again later"):
        run("report", group=transfer)
    for _ in range(8):
        site.restart(had_crashed=True)
        with suppress(RaftmftError):
            trio.run(site.transfers._move_start)
    assert positions[0] > 300 and positions.count(64) == 1 and site.dump() == forward
    assert not list(site.path.parent.glob("*.next*"))


async def test_an_index_that_is_ahead_of_a_replaying_state_is_kept(site, tmp_path):
    async def replay():
        behind.put("later")

    site.put("later")
    await site.paths()
    behind = Site(tmp_path / "behind")
    behind.path.write_bytes(site.path.read_bytes())
    behind.barrier = replay
    behind.restart(had_crashed=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(behind.transfers.run)
        await behind.transfers._advanced.wait()
        nursery.cancel_scope.cancel()
    assert behind.transfers._done == site.machine.audit.count


def test_the_work_for_new_records_and_for_a_removal_does_not_grow_with_the_log(site):
    def steps_after(records):
        site.grow(records)
        indexing.add_batch(1 << 30)
        site.upload("/a", kind="pull")
        steps = []
        for db in (index, site.machine._db):
            db.set_progress_handler(lambda: steps.append(1), 1)
        indexing.add_batch(1)
        assert site.tries_removal() and site.machine.audit.last_index
        for db in (index, site.machine._db):
            db.set_progress_handler(None, 1)
        return len(steps)

    site.grow(32)
    site.approve()
    site.wait(2)
    with closing(database.open_writer(site.path)) as index:
        indexing = builder.Builder(index, site.machine.path, site.chunks.get)
        assert steps_after(512) * 1.2 > steps_after(1022)
