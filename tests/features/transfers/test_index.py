"""The transfer index answers every search exactly, is never silently incomplete, and is rebuilt when it must be."""

import json
import random
import re
import sqlite3
from contextlib import closing
from fnmatch import fnmatchcase
from itertools import product
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner

import raftmft
from raftmft.cli.audit.audit import audit
from raftmft.cli.transfers import transfer
from raftmft.coordination.swim import DiskStatus
from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import KINDS
from raftmft.core.audit.log import stored_kind
from raftmft.errors import RaftmftError
from raftmft.features.transfers import blocks, database, service, terms
from raftmft.features.transfers.globs import Glob
from raftmft.features.transfers.indexing.writer import IndexerState
from raftmft.features.transfers.service import Indexing
from raftmft.store.reserve import INDEX_FLOORS
from tests.support.node.api_world import NOW_MS, Client, bearer
from tests.support.node.indexed_node import LIST, PACK_RECORDS, Node

pytestmark = pytest.mark.slow


@pytest.fixture
def node(tmp_path, monkeypatch):
    return Node(tmp_path / "node").serve_commands(monkeypatch)


def run(line, group=transfer.transfer):
    return CliRunner().invoke(group, line, env={"RAFTMFT_DATA_DIR": "."}, catch_exceptions=False)


def names(count):
    return [f"/f{number}" for number in reversed(range(count))]


# --- searching -------------------------------------------------------------------------------------------------------
def test_a_glob_matches_like_a_shell_pattern_or_as_a_literal_name():
    rng = random.Random(1)
    lines = ["".join(rng.choices("ab.[]-é\\", k=rng.randrange(6))) for _ in range(150)]
    text = "\n" + "\n".join(lines) + "\n"
    for _ in range(1000):
        pattern = "".join(rng.choices([*"abÉ.**?[\\", "[ab]", "[!a]", "[a-z]", "[]]"], k=rng.randrange(1, 6)))
        found = {text.count("\n", 0, at) for at in Glob(pattern).lines(text, 0, len(text) - 1)}
        assert found == {
            number for number, line in enumerate(lines) if fnmatchcase(line, pattern.lower()) or line == pattern.lower()
        }, pattern


def test_many_stars_do_not_take_exponential_time():
    text = "\n" + "a" * 200 + "b\n"
    assert not list(Glob("*a" * 40 + "*b?").lines(text, 0, len(text) - 1))


async def test_every_combination_of_filters_selects_exactly_its_rows_from_stored_blocks(node, monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_RECORDS", 16)
    rng = random.Random(2)
    for number in range(70):
        path = f"/{rng.choice(['in', 'out'])}/{rng.choice(['Order', 'bill'])}-{number}.{rng.choice(['csv', 'xml'])}"
        kind, outcome = rng.choice([("publish", "ok"), ("upload_failed", "quota"), ("download_failed", "permission")])
        node.upload(path, rng.choice(["ann", "bob"]), kind, rng.choice([None, f"/:f{path}", f"/:g{path}"]), outcome)
    rows = (await node.api.get(LIST))["transfers"]
    filters = [
        {("user", user): lambda row, user=user: row["user"] == user for user in ("ann", "nobody")},
        {
            ("name", "order*.CSV"): lambda row: re.fullmatch("Order.*csv", row["name"]),
            ("name", "in/*1*"): lambda row: re.match("/in/.*1", row["path"]),
            ("name", "/:g/out/*"): lambda row: row["location"].startswith("/:g/out/"),
        },
        {
            ("failed", "true"): lambda row: row["result"] == "failed",
            ("kind", "upload"): lambda row: row["kind"] == "upload",
        },
        {("folder", "f"): lambda row: row["location"].startswith("/:f/")},
        {
            ("since", iso(NOW_MS + 20_000)): lambda row: row["time"] >= iso(NOW_MS + 20_000),
            ("until", iso(NOW_MS + 50_000)): lambda row: row["time"] < iso(NOW_MS + 50_000),
        },
    ]
    assert len(rows) == 70
    for chosen in product(*([None, *choices.items()] for choices in filters)):
        given = dict(filter(None, chosen))
        assert await node.paths(**dict(list(given))) == [
            row["path"] for row in rows if all(fits(row) for fits in given.values())
        ], list(given)


async def test_a_change_to_an_old_row_reaches_its_stored_block(node, monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_RECORDS", 16)
    node.upload("/a.filepart")
    node.grow(40)
    assert await node.paths(name="b") == []
    node.upload("/a.filepart", kind="rename", target="/b")
    assert await node.paths(name="b") == ["/b"]


async def test_a_transfer_names_its_audit_record_also_when_that_is_packed(node):
    node.grow(40)
    oldest = (await node.api.get(LIST))["transfers"][-1]
    found = await node.transfers.get(oldest["id"])
    (record,) = (await node.api.get("/api/v1/audit", path="/f0"))["records"]
    assert (found.record_index, found.record_hash) == (record["index"], record["hash"])
    assert await node.transfers.get(f"{oldest['id']}.2") is None


async def test_bad_requests_get_a_one_line_error(node):
    for wrong in ("1", "1.0", "x", "9" * 40):
        assert await node.api.refused("GET", f"{LIST}/{wrong}") == (
            404,
            f"there is no transfer {wrong}; see raftmft transfer list",
        )
    assert "id of a transfer" in (await node.api.refused("GET", f"{LIST}?before=x"))[1]
    viewer = Client(node.operations, bearer("viewer"))
    viewer.token = "secret"
    assert (await viewer.ask("GET", LIST)).status == 200


# --- the command line ------------------------------------------------------------------------------------------------
def test_list_shows_the_reason_and_says_how_to_continue(node):
    node.grow(3)
    node.upload("/a.exe", kind="upload_failed", outcome="name not allowed (2 times): *.exe is refused")
    assert re.search(
        r"upload +sftp +ann +/a.exe +1 B +failed \(2 times\) +name not allowed: \*.exe is refused",
        run("list --failed").stdout,
    )
    pages = [run("list --limit 3 -o json")]
    pages.append(run(f"list --limit 3 -o json --before {json.loads(pages[0].stdout)['next']}"))
    assert [one["path"] for page in pages for one in json.loads(page.stdout)["transfers"]] == ["/a.exe", *names(3)]
    assert "continue with --before" in run("list --limit 3").stderr and not run("list --limit 4").stderr
    assert "--name '*exe*'" in run("list --name exe").stderr
    assert "is not the ID of a transfer" in run("show a.exe").stderr


def test_show_prints_where_the_file_is_and_its_timeline(node):
    node.upload("/a")
    node.upload("/a", kind="rename", target="/b")
    shown = run(f"show {node.machine.applied - 1}").stdout
    assert "now at:   /ann/b\n" in shown and "Renamed from /ann/a to /ann/b by ann" in shown


def test_the_audit_commands_accept_the_panels_word_for_each_kind(node):
    texts = "".join(
        path.read_text()
        for path in sorted(Path(raftmft.__file__).parent.glob("web/**/*.js"))
        if "texts" in str(path.relative_to(Path(raftmft.__file__).parent))
    )
    words = dict(re.findall(r'(\w+): "([^"]*)"', "".join(re.findall(r"\n  words: \{(.*?)\}", texts, re.DOTALL))))
    assert words["publish"] == "upload" and [stored_kind(words.get(kind, kind)) for kind in KINDS] == list(KINDS)
    node.upload("/a")
    node.upload("/d", kind="mkdir")
    for command in ("query -o json", "tail -o json", "export"):
        for word, kind in (("upload", "publish"), ("'directory created'", "mkdir"), ("directory-created", "mkdir")):
            assert json.loads(run(f"{command} --kind {word}", audit).stdout)["kind"] == kind
    for route in ("", "/search", "/chain"):
        (record,) = trio.run(node.api.do, "GET", f"/api/v1/audit{route}?kind=upload")["records"]
        assert record["kind"] == "publish"


# --- keeping up ------------------------------------------------------------------------------------------------------
async def test_a_query_sees_every_record_wherever_the_packs_end_and_nothing_is_indexed_before_it(node):
    node.grow(5)
    assert not node.path.exists()
    for count in (0, 1, 30, 5, 11, 16, 3):
        node.grow(count)
        barriers = node.barriers
        assert await node.paths() == names(node.seconds) and node.barriers > barriers
    assert node.path.stat().st_mode & 0o777 == 0o600


async def test_a_large_backlog_is_left_to_a_child_process_and_answers_say_so_meanwhile(node, monkeypatch):
    for name, value in (("MAX_QUERY_BACKLOG", 20), ("BACKGROUND_RECORDS", 20)):
        monkeypatch.setattr(service, name, value)
    node.transfers.wait_s = 0.01
    node.transfers.read_wait_s = 0
    node.grow(60)
    answer = await node.api.get(LIST)
    assert answer["indexing"] == {"done": 0, "total": node.machine.audit.count, "error": ""}
    assert "try again later" in (await node.api.refused("GET", f"{LIST}/10"))[1]
    with pytest.raises(Indexing):
        await node.transfers.read(lambda db: None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.transfers.run)
        for count in (0, 60):  # the second backlog is announced by its packs, and not by a query
            node.grow(count)
            while node.transfers._done != node.machine.audit.count:
                await node.transfers._advanced.wait()
        assert await node.paths() == names(120)
        nursery.cancel_scope.cancel()


def test_the_command_waits_for_the_index_and_fails_if_it_cannot_be_updated(node, monkeypatch):
    node.grow(30)
    monkeypatch.setattr(service, "MAX_QUERY_BACKLOG", 0)
    node.transfers.wait_s = 0
    monkeypatch.setattr(transfer.time, "sleep", lambda _: setattr(service, "MAX_QUERY_BACKLOG", 100))
    done = run("list")
    assert "waiting for this node" in done.stderr and done.stdout.count("upload") == 30
    node.grow(1)
    node.disk = DiskStatus.STUCK
    with pytest.raises(RaftmftError, match="cannot be updated: this node's disk is full"):
        run("list")
    node.disk = DiskStatus.FULL  # no more content fits, but the reserve is left
    assert run("list").stdout.count("upload") == 31


async def test_cancellation_interrupts_a_query(node):
    finished = []

    def count(db):
        trio.from_thread.run_sync(scope.cancel)
        finished.extend(
            db.execute("WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1000000) SELECT count(*) FROM n")
        )

    node.grow(1)
    with trio.CancelScope() as scope:
        await node.transfers.read(count)
    assert scope.cancelled_caught and not finished


async def test_a_batch_that_would_use_up_the_disk_reserve_waits_for_space(node, monkeypatch):
    node.grow(300)
    floor = 4 << 20
    with monkeypatch.context() as patch:
        patch.setattr("raftmft.features.transfers.builder.free_and_floor", lambda _: (INDEX_FLOORS * floor, floor))
        with pytest.raises(Indexing, match="this node's disk is full"):
            await node.transfers.read(lambda db: None)
    assert await node.transfers.read(lambda db: db.execute("SELECT count(*) FROM transfers").fetchone()) == (300,)


async def test_a_failed_write_is_reported_and_loses_nothing(node, monkeypatch):
    def limited(path):
        db = open_writer(path)
        db.execute("PRAGMA max_page_count = 1")  # SQLite raises this to the current size
        return db

    node.grow(3)
    await node.paths()
    node.grow(20, "/" + "x" * 3000)
    open_writer = database.open_writer
    with monkeypatch.context() as patch:
        patch.setattr(database, "open_writer", limited)
        answer = await node.api.get(LIST)
    assert "full" in answer["indexing"]["error"] and "cannot be updated" in answer["warnings"][0]
    assert len(answer["transfers"]) >= 3 and len(await node.paths()) == 23


def sql(statement):
    def damage(path):
        with closing(sqlite3.connect(path, isolation_level=None)) as db:
            db.execute(statement)

    return damage


@pytest.mark.parametrize("is_running", [True, False])
@pytest.mark.parametrize(
    "damage",
    [
        Path.unlink,
        lambda path: path.write_bytes(b""),
        lambda path: path.write_bytes(b"junk" * 5000),
        lambda path: path.write_bytes(path.read_bytes()[:8192].ljust(path.stat().st_size, b"\xff")),
        sql("PRAGMA user_version = 999"),
        sql("DELETE FROM position"),
    ],
)
async def test_a_damaged_file_is_rebuilt(node, damage, is_running):
    node.grow(20)
    await node.paths()
    damage(node.path)
    if not is_running:
        node.restart()
    assert await node.paths() == names(20)


@pytest.mark.parametrize("count", [2, 21, 22, 60])
async def test_the_index_of_another_log_is_rebuilt(node, tmp_path, count):
    other = Node(tmp_path / "other")
    other.grow(21, "/other")
    await other.paths()
    node.path.write_bytes(other.path.read_bytes())
    node.grow(count)
    assert await node.paths() == names(count)


async def test_only_a_crash_in_an_earlier_boot_of_the_host_causes_a_rebuild(node, monkeypatch):
    node.grow(3)
    await node.paths()
    sql("UPDATE transfers SET path = '/stale'")(node.path)
    for had_crashed, boot, expected in (
        (True, database.boot_id(), ["/stale"] * 3),
        (False, "later", ["/stale"] * 3),
        (True, "later", names(3)),
    ):
        monkeypatch.setattr(database, "boot_id", lambda boot=boot: boot)
        node.restart(had_crashed)
        assert await node.paths() == expected


async def test_an_unreadable_pack_is_reported_and_indexed_once_it_is_back(node):
    node.grow(60)
    node.lost.add(list(node.chunks)[1])
    answer = await node.api.get(LIST)
    assert len(answer["transfers"]) == 60 - PACK_RECORDS and "16 audit records between index" in answer["warnings"][0]
    node.lost.clear()
    assert (await node.api.get("/api/v1/audit/search", contains="/f20"))["records"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.transfers.run)
        while not node.transfers._generation:
            await node.transfers._advanced.wait()
        assert await node.paths() == names(60)
        nursery.cancel_scope.cancel()


async def test_a_record_that_cannot_be_interpreted_is_reported_and_skipped(node):
    node.upload("/a", kind="action", target=f"event {1 << 70} of index 1, step 1 of 1, attempt 1: x")
    node.upload("/b")
    answer = await node.api.get(LIST)
    assert len(answer["transfers"]) == 1 and "cannot be interpreted" in answer["warnings"][0]


# --- searches of the audit log ---------------------------------------------------------------------------------------
async def test_searches_of_the_audit_log_skip_packs_and_find_the_same_records(node, monkeypatch):
    monkeypatch.setattr(terms, "MAX_RECORDS", PACK_RECORDS)
    for name in ("/Über/Report:1.pdf", "/in/a:5"):
        node.grow(30)
        node.upload(name, "rare", target=f"/:box{name}")
        await node.paths()
    node.grow(40)
    searches = [
        ("/search", {"contains": text})
        for text in (
            "REPORT",
            "Über/rep",
            "über",
            "t:1.p",
            "/:box/",
            "a:5",
            "2.1:502",
            ":5031",
            "5031",
            "abab",
            "/",
            "f9",
            "x",
        )
    ]
    searches += [(route, {"user": user}) for route in ("", "/search") for user in ("rare", "rar", "ann")]
    searches += [("", {"path": path}) for path in ("/in/a:5", "/:box/Über/Report:1.pdf", "/f3", "/")]
    for route, query in searches:
        assert await node.api.get(f"/api/v1/audit{route}", **query) == await node.without_index.get(
            f"/api/v1/audit{route}", **query
        ), query
    await node.paths()
    node.fetched = 0
    assert len((await node.api.get("/api/v1/audit/search", contains="report"))["records"]) == node.fetched == 1
    sql("UPDATE terms SET text = x'00'")(node.path)
    assert len((await node.api.get("/api/v1/audit/search", contains="report"))["records"]) == 1


def test_the_stored_state_has_the_keys_that_the_previous_release_reads_and_writes():
    of_coverage = {"level", "level_14_idx"}
    own = {"temporary_names", "last_directory", "idx", "ordinal", "noted_idx", "notes"}
    assert vars(IndexerState()).keys() == of_coverage | own
