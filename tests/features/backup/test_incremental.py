"""A run that reuses the work of earlier ones lists exactly what the state references, and the target has all of it."""

from __future__ import annotations

import math
import random
import sqlite3
from collections import Counter
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest
from blake3 import blake3

from raftmft.core.backup.tables import STAMPED
from raftmft.core.commands import AdminDid
from raftmft.core.fs.content_registry import all_contents
from raftmft.core.layout import SPAN_BITS
from raftmft.core.manifest import CHUNK_SIZE, Manifest, split_ids
from raftmft.core.retention.tables import FIRST_SYNTHETIC_VERSION
from raftmft.features.backup.tasks import content_list, planning
from raftmft.repository import drafts
from raftmft.repository.cache import Cache
from raftmft.repository.errors import ContentLacking, RepositoryError
from raftmft.repository.facts import forget_facts
from raftmft.repository.generations import Keep
from raftmft.repository.idlists import read_list
from raftmft.repository.prune import prune
from raftmft.repository.snapshots import (
    STATE_BLOCK_BYTES,
    contents_of,
    load_state,
    loss_text,
    lost_ids,
    read_snapshot,
    select_snapshot,
    snapshot_ids,
)
from raftmft.repository.verify import verify
from tests.support.core.machine_world import World
from tests.support.core.reference_world import Scenes
from tests.support.repository.memory import (
    CLUSTER_KEY,
    START_MS,
    block_ids,
    flipped,
    info_at,
    names,
    new_storage,
    repository_in,
)

pytestmark = pytest.mark.slow

SPAN = 1 << SPAN_BITS


class Site:
    """A state in which each entry has a span of its own, its chunks, and a target."""

    def __init__(self, folder):
        self.folder = folder
        self.storage = new_storage()
        self.world = World(":memory:")
        self.world.rise()
        self.db = self.world.machine._db
        self.chunks = {}
        self.runs = 0
        self.scenes = Scenes(self.world.machine, "id-n1", self.ok, lambda: Manifest(10, 0, self.store()))
        self.repository = repository_in(self.storage, folder / "cache")
        (folder / "state").write_bytes(b"state")

    def ok(self, command):
        self.world.index += SPAN
        return self.world.ok(command)

    def store(self, data=None):
        data = data or b"%010d" % len(self.chunks)
        self.chunks[chunk_id := blake3(data).digest()] = data
        return chunk_id

    def add_files(self, count, step=SPAN, content=None):
        for _ in range(count):
            self.world.index += step
            one = content or Manifest(10, 0, self.store())
            self.db.execute(
                "INSERT INTO inodes VALUES (?1, 1, 0, 0, 0, 0, 0, 0, ?2, ?3, ?4, '', ?1, 1, x'')",
                (self.world.index, one.size, one.depth, one.ids),
            )

    def run(self, unavailable=(), before_commit=lambda: None, cluster_id="id1"):
        self.runs += 1
        info = replace(info_at(START_MS + self.runs), level=self.world.machine.settings.level, cluster_id=cluster_id)
        self.repository.refresh()
        lacking = {}
        with closing(drafts.SnapshotDraft(self.repository)) as draft:
            listing = content_list.ContentList(
                draft,
                lambda each: None if each in unavailable else self.chunks[each],
                lambda found: lacking.update(each[:2] for each in found),
            )
            listing.add_all(self.db, info)
            draft.add_state(self.folder / "state", block_ids(self.folder / "state"))
            self.repository.write_pack((each, self.chunks[each]) for each in lacking if each not in unavailable)
            before_commit()
            return draft.commit(info, CLUSTER_KEY, missing=[*lacking.keys() & unavailable, *listing.unreadable])

    def check_run(self, **options):
        snapshot = self.run(**options)
        expected = set()
        for page in all_contents(self.db):
            for _, content in page:
                expected.update(content.id_list(), *(split_ids(self.chunks[each]) for each in content.index_ids()))
        listed = [each for piece in contents_of(self.repository, snapshot) for each in piece]
        audit_packs = [each for piece in read_list(self.repository, snapshot.audit_list) for each in piece]
        assert set(listed[: len(listed) - len(audit_packs)]) == expected, "the list differs from the state"
        assert (snapshot.chunks, snapshot.missing, self.repository.lacking(listed)) == (len(listed), 0, [])
        return snapshot


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Each position is a section of its own, so that no change is found by accident."""
    monkeypatch.setattr(content_list, "MIN_PIECE_IDS", 1)
    monkeypatch.setattr(content_list, "BOUNDARY", b"\xff" * 33)
    made = Site(tmp_path)
    with closing(made.world.machine), closing(made.repository):
        yield made


def test_the_list_is_exact_while_content_moves_between_all_kinds(site):
    steps = [scene(name) for name, scene in site.scenes.all.items()]
    site.check_run()
    for step in steps:
        step()
        site.check_run()


@pytest.mark.parametrize("is_mutant", [False, True])
@pytest.mark.parametrize("table", sorted(STAMPED))
def test_each_change_to_an_old_row_is_noticed_by_its_trigger(site, table, is_mutant):
    db = site.db
    position = "file_version" if table == "events" else "version"
    site.add_files(3)
    site.scenes.all[
        {
            "inodes": "file",
            "kept": "trash",
            "events": "event",
            "audit_packs": "audit-pack",
            "as2_contents": "as2-evidence",
        }[table]
    ]("a")
    db.execute(f"CREATE TEMP TABLE saved AS SELECT * FROM {table} WHERE size > 0 ORDER BY {position} DESC LIMIT 1")
    site.add_files(2)
    row = "ids = (SELECT ids FROM saved)"
    for trigger, change in (
        ("update_old", f"UPDATE {table} SET size = 0 WHERE {row}"),
        ("update_new", f"UPDATE {table} SET size = 10, {position} = 1 WHERE {row}"),
        ("delete_old", f"DELETE FROM {table} WHERE {row}"),
        ("insert_new", f"INSERT OR IGNORE INTO {table} SELECT * FROM saved"),
    ):
        site.check_run()
        if is_mutant:
            db.execute(f"DROP TRIGGER stamp_{table}_{trigger}")
        db.execute(change)
        if is_mutant:
            with pytest.raises(AssertionError, match="differs from the state"):
                site.check_run()
            site.repository.catalog.use(lambda cache: cache.db.execute("DELETE FROM facts"))
    site.check_run()


@pytest.mark.parametrize("version", [-5, FIRST_SYNTHETIC_VERSION])
def test_kept_rows_without_a_raft_index_are_stamped_at_their_position(site, version):
    site.scenes.trash("a")
    site.add_files(2)
    for change in (f"UPDATE kept SET version = {version}", "UPDATE kept SET at = 1", "DELETE FROM kept"):
        site.db.execute(change)
        site.check_run()


def test_sections_of_another_history_or_cluster_are_not_reused(site):
    index = site.world.index
    site.db.execute("BEGIN")
    site.add_files(3)
    site.run()
    site.db.execute("ROLLBACK")
    site.world.index = index
    site.add_files(3)
    site.check_run()

    site.db.executescript("DROP TRIGGER stamp_inodes_delete_old; DELETE FROM inodes WHERE size > 0")
    site.repository.claim("restored", "id2")
    site.check_run(cluster_id="id2")


def test_runs_are_complete_after_prunes_damage_and_changes_of_the_coordinator(site, monkeypatch):
    monkeypatch.setattr(content_list, "BOUNDARY", b"\x40")
    chance = random.Random(1)
    objects = site.storage.objects
    site.add_files(40)
    for trouble in ["none", "prune", "missing", "truncated", "flipped", "facts"] * 3:
        site.repository.close()
        site.repository = repository_in(site.storage, site.folder / chance.choice("ab"))
        site.add_files(3)
        site.db.execute("DELETE FROM inodes WHERE size > 0 AND id % 17 = ?", (chance.randrange(17),))
        snapshot = site.check_run()
        assert snapshot.id not in verify(site.repository, read_share=1).affected
        pack = chance.choice([name for name in objects if name.startswith("packs/")])
        if trouble == "prune":
            prune(site.repository, Keep(last=1))
        elif trouble == "missing":
            del objects[pack]
        elif trouble == "truncated":
            objects[pack] = objects[pack][:-1]
        elif trouble == "flipped":
            objects[pack] = flipped(objects[pack], 20)
            verify(site.repository, read_share=1, may_retire=True)
        elif trouble == "facts":
            with closing(sqlite3.connect(next(site.repository.cache_directory.glob("*.db")))) as db:
                db.executescript("UPDATE facts SET value = substr(value, 1, 24)")  # sections without their pieces
            site.check_run()
    site.repository.close()


def test_a_snapshot_is_refused_if_a_pack_of_a_reused_section_goes_during_the_run(site):
    site.add_files(3)
    first = site.run()
    for pack in names(site.storage, "packs/"):
        with pytest.raises(ContentLacking, match="lacks 1 pack"):
            site.run(before_commit=lambda pack=pack: site.storage.objects.pop(pack))
        assert snapshot_ids(site.repository)[-1] == first.id
        first = site.check_run()


def test_unavailable_content_is_checked_again_by_the_next_run(site):
    ids = [site.store() for _ in range(70)]
    index_id = site.store(b"".join(ids))
    site.repository.write_pack([(index_id, site.chunks[index_id])])
    site.add_files(1, content=Manifest(70 * CHUNK_SIZE, 1, index_id))
    for unavailable in (index_id, index_id, ids[5], ids[5]):
        assert site.run({unavailable}).missing == 1
    site.check_run()


def test_the_work_for_one_new_file_does_not_grow_with_the_files(site, monkeypatch):
    monkeypatch.setattr(content_list, "MIN_PIECE_IDS", 50)
    work = Counter()
    costs = []
    locate = Cache.locate
    monkeypatch.setattr(Cache, "locate", lambda cache, ids: work.update(lookups=len(ids)) or locate(cache, ids))
    for files in (500, 4499):
        site.add_files(files, step=64)
        site.run()
        site.add_files(1, step=64)
        work.clear()
        site.storage.calls.clear()
        site.db.set_progress_handler(lambda: work.update(steps=1), 10)
        site.run()
        site.db.set_progress_handler(None, 0)
        costs.append({**work, "requests": site.storage.calls.total()})
    assert all(costs[1][key] <= 2 * costs[0][key] for key in ("steps", "lookups", "requests")), costs


def test_only_the_lacking_blocks_of_the_state_are_read_and_each_is_checked(site, monkeypatch):
    def save(blocks, on_disk):
        path.write_bytes(b"".join(on_disk))
        with closing(drafts.SnapshotDraft(site.repository)) as draft:
            draft.add_state(path, b"".join(blake3(block).digest() for block in blocks))
            load_state(site.repository, draft.commit(info_at(START_MS), CLUSTER_KEY), path)
        assert path.read_bytes() == b"".join(blocks)

    monkeypatch.setattr(drafts, "STATE_PIECE_IDS", 2)
    path = site.folder / "state"
    a, b, c, d, unread = (bytes([number]) * STATE_BLOCK_BYTES for number in range(5))
    save([a, b, a, b"end"], [a, b, a, b"end"])
    save([a, b, a, c, b"x"], [unread, unread, unread, c, b"x"])
    for on_disk in ([a, unread], [a, d, a]):
        with pytest.raises(RepositoryError, match="does not match its checksums"):
            save([a, d], on_disk)


@pytest.mark.parametrize("pinned_s", [math.inf, 0])
def test_a_run_reports_a_damaged_checkpoint_and_reads_it_only_while_it_is_pinned(site, pinned_s):
    pinning = {"min_pinned_s": pinned_s, "copy_bytes_s": math.inf}
    task = SimpleNamespace(repository=site.repository, scratch=site.folder, shared={}, pacer=SimpleNamespace())
    site.repository.claim("test", site.world.machine.settings.cluster_id)
    site.add_files(3)
    path = site.folder / "check?point"
    site.db.execute("VACUUM INTO ?", (str(path),))
    image = path.read_bytes()
    ids = block_ids(path)
    for content, damaged in ((flipped(image, 0), [0]), (flipped(image, 2 * STATE_BLOCK_BYTES - 1), [1]), (image, [])):
        path.write_bytes(content)
        planning.begin(task)
        assert planning.read_state(task, str(path), ids, 1, **pinning) == damaged
    path.unlink()
    assert (site.folder / "state.db").exists() == (not pinned_s)
    assert planning.plan(task, 1)["chunks"] == 3
    site.repository.write_pack(site.chunks.items())
    assert planning.commit(task, CLUSTER_KEY, [], False, 0)
    load_state(site.repository, select_snapshot(site.repository), path)
    assert path.read_bytes() == image
    task.shared[planning.PLAN].close()


# --- content that the cluster has lost -------------------------------------------------------------------------------
def add_version(site, content):
    site.world.index += SPAN
    site.db.execute(
        "INSERT INTO kept (version, tree, file, path, at, time_ms, gone_ms, maker, mode, mtime, digest, size, depth, "
        "ids, author) VALUES (?1, 1, 1, '/a', ?1, 0, 0, 0, 0, 0, '', ?2, ?3, ?4, NULL)",
        (site.world.index, content.size, content.depth, content.ids),
    )


def planned_run(site, lost=(), *, is_confirmed=True):
    """Performs the last round of a run in which no member supplies `lost`, and returns the snapshot."""
    answers = {
        "chunk": lambda each: None if each in lost else site.chunks[each],
        "found": lambda *_: None,
        "lost": lambda ids: ["/ann/a"] if is_confirmed else None,
    }
    task = SimpleNamespace(
        repository=site.repository,
        scratch=site.folder,
        shared={},
        pacer=SimpleNamespace(),
        ask=lambda name, *values: answers[name](*values),
    )
    site.world.now_ms += 1000
    site.ok(AdminDid("tick", "root"))
    site.repository.claim("test", site.world.machine.settings.cluster_id)
    (path := site.folder / "checkpoint").unlink(missing_ok=True)
    site.db.execute("VACUUM INTO ?", (str(path),))
    planning.begin(task)
    planning.read_state(task, str(path), block_ids(path), 1, min_pinned_s=math.inf)
    lacking = [each for each, _ in planning.page(task, 0, 1000)]
    site.repository.write_pack((each, site.chunks[each]) for each in lacking if each not in lost)
    saved = planning.commit(task, CLUSTER_KEY, [each for each in lacking if each in lost], True, 0)
    task.shared[planning.PLAN].close()
    return read_snapshot(site.repository, saved["snapshot"])


def test_a_snapshot_is_good_without_lost_content_that_no_current_file_needs(site):
    content = Manifest(10, 0, site.store())
    site.add_files(2)
    add_version(site, content)
    assert planned_run(site, [content.ids], is_confirmed=False).missing == 1
    for incremental in (False, True):
        good = planned_run(site, [content.ids])
        assert (good.missing, lost_ids(site.repository, good)) == (0, {content.ids}) and "/ann/a" in loss_text(good)
        pruned = prune(site.repository, Keep(last=1), now_ms=site.world.now_ms, incremental=incremental)
        assert (pruned.kept, pruned.problems) == ([good.id], [])
    report = verify(site.repository, read_share=1)
    assert (report.problems, report.incomplete, select_snapshot(site.repository)) == ([], [], good)
    site.add_files(1, content=content)
    add_version(site, content)
    assert planned_run(site, [content.ids]).missing == 1


def test_a_prune_keeps_content_that_only_the_target_still_has(site):
    data = [site.store() for _ in range(100)]
    index = site.store(b"".join(data))
    add_version(site, Manifest(100 * CHUNK_SIZE, 1, index))
    planned_run(site)
    forget_facts(site.repository.catalog)
    later = planned_run(site, [index, *data])
    assert prune(site.repository, Keep(last=1), now_ms=site.world.now_ms).kept == [later.id]
    assert (later.missing, later.lost, site.repository.lacking([index, *data])) == (0, 0, [])
