"""The registry knows every table with a manifest, and a walk sees all of their content at a bounded cost per page."""

from itertools import count

import pytest

from raftmft.core.fs import content_registry
from raftmft.core.levels import LEVELS, SAFE_TRASH
from raftmft.core.retention.tables import FIRST_SYNTHETIC_VERSION
from raftmft.node.chunks.health import content_totals
from tests.support.core.machine_world import World, content
from tests.support.core.reference_world import Scenes, referenced, tables_with_manifests

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


@pytest.fixture
def scenes(request):
    world = World(":memory:")
    seeds = count(1)
    world.rise(getattr(request, "param", LEVELS[-1].number))
    yield Scenes(world.machine, "id-n1", world.ok, lambda: content(10, next(seeds)))
    world.machine.close()


def walk(machine, limit, between_pages=lambda: None):
    found = []
    after = 0
    while page := machine.browser.contents.manifests_since(after, limit):
        found = found + page
        after = page[-1][0]
        between_pages()
    return found


def clone(db, table, copies, **columns):
    """Copies the first row. `columns` are SQL, in which n counts the copies."""
    names = [name for (name,) in db.execute("SELECT name FROM pragma_table_info(?)", (table,))]
    db.execute(
        f"WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {copies}) "
        f"INSERT INTO {table} SELECT {', '.join(columns.get(name, name) for name in names)} "
        f"FROM numbers, (SELECT * FROM {table} LIMIT 1)"
    )


@pytest.mark.parametrize("level", [level.number for level in LEVELS])
def test_every_table_with_a_manifest_is_in_the_registry(world, level):
    if level > 1:
        world.rise(level)
    world.user()
    version = world.put(world.login(), "a")["version"]
    registered = {source.table for kind in content_registry.KINDS for source in kind.sources}
    assert tables_with_manifests(world.machine._db) <= registered, "add a kind to KINDS in core/fs/content_registry.py"
    assert level < LEVELS[-1].number or tables_with_manifests(world.machine._db) == registered
    assert walk(world.machine, 1) == [(version, content(10))]
    assert world.machine.browser.contents.totals_outside_quotas() == (0, 0)


@pytest.mark.parametrize("scenes", [SAFE_TRASH - 1, SAFE_TRASH], indirect=True)
def test_each_kind_is_swept_walked_and_described(scenes):
    assert list(scenes.all) == [kind.name for kind in content_registry.KINDS[: len(scenes.all)]]
    for name, scene in scenes.all.items():
        scene(name)
    machine = scenes.machine
    browser = scenes.machine.browser
    wanted = set(referenced(machine._db))
    assert {one.ids for page in content_registry.all_contents(machine._db) for _, one in page} == wanted
    assert {one.ids for _, one in walk(machine, 1)} == wanted and walk(machine, 1) == walk(machine, 1000)
    shown = {
        one.kind.name: (one, str(browser.label(one)))
        for found in reversed(walk(machine, 1000))
        for one in browser.contents.references(*found, limit=10)
    }
    key = {name: one.key for name, (one, _) in shown.items()}
    assert {name: label for name, (_, label) in shown.items()} == {
        "file": "/plain/file",
        "held": f"/scanned/held (held file {key['held']})",
        "removed": f"/.removed/{key['removed']} (removed file that is still open)",
        "partial": "/plain/partial (unfinished upload)",
        "source": f"/plain/source.copy (source of upload {key['source']})",
        "version": f"/kept/version (kept version {key['version']}) (version)",
        "trash": f"/kept/trash (kept version {key['trash']}) (trash)",
        "event": "/ruled/event (event 1 of rule pass)",
        "result": "/ruled/result (result of event 2 of rule pass)",
        "tombstone": "/ruled/tombstone (upload that a rule has just moved or deleted)",
        "audit-pack": "/.audit/1-1 (audit pack)",
    }


def test_a_held_file_is_described_after_its_directory_is_gone(scenes):
    scenes.held("a")
    scenes.machine._db.execute("UPDATE held SET parent = 999999")
    browser = scenes.machine.browser
    (one,) = browser.contents.references(*walk(scenes.machine, 1)[0], limit=10)
    assert str(browser.label(one)) == f"/.removed/a (held file {one.key})"


def test_content_that_changes_its_kind_during_a_walk_is_seen(scenes):
    steps = [scene(name) for name, scene in scenes.all.items()]
    seen = {one.ids for _, one in walk(scenes.machine, 1, lambda: steps and steps.pop()())}
    assert set(referenced(scenes.machine._db)) <= seen


def test_kept_files_without_a_raft_index_are_listed_at_the_entry_that_added_them(scenes):
    scenes.trash("a")
    db = scenes.machine._db
    at = scenes.machine.applied
    clone(db, "kept", 3, version=f"{FIRST_SYNTHETIC_VERSION} + n", ids="randomblob(32)")
    clone(db, "kept", 3, version="-n", ids="randomblob(32)")
    index = scenes.machine.browser.contents
    assert [position for position, _ in index.manifests_since(at - 1, 1)] == [at] * 6
    assert index.manifests_since(at, 1) == []


@pytest.mark.parametrize(
    ("table", "columns"),
    [
        ("inodes", {"id": "1000 + n", "version": "1000 + n", "nlink": "1"}),
        ("kept", {"version": "1000 + n"}),
        ("kept", {"version": "-n", "at": "1000 + n"}),
        ("kept", {"version": f"{FIRST_SYNTHETIC_VERSION} + n", "at": "1000 + n"}),
        ("events", {"id": "1000 + n", "file_version": "1000 + n"}),
        ("event_results", {"event": "1000 + n", "file_version": "1000 + n"}),
        ("tombstones", {"parent": "1000 + n", "version": "1000 + n"}),
        ("partials", {"parent": "1000 + n", "version": "1000 + n"}),
        ("audit_packs", {"version": "1000 + n"}),
        ("as2_contents", {"version": "1000 + n", "message": "1000 + n"}),
    ],
)
def test_the_cost_of_a_page_does_not_depend_on_the_size_of_a_table(scenes, table, columns):
    for name, scene in scenes.all.items():
        scene(name)
    db = scenes.machine._db
    index = scenes.machine.browser.contents
    steps = []
    db.set_progress_handler(lambda: steps.append(1), 100)
    assert index.references(*index.manifests_since(0, 4)[0], limit=1)
    with_few_rows = len(steps)
    clone(db, table, 4000, **columns)
    steps.clear()
    page = index.manifests_since(3000, 4)
    assert index.references(*page[0], limit=1)
    assert [position for position, _ in page] == [3001, 3002, 3003, 3004]
    assert len(steps) < with_few_rows + 10, "a scan takes several instructions for each row"


@pytest.mark.parametrize("kind", [kind.name for kind in content_registry.KINDS])
def test_status_counts_content_of_every_kind(scenes, kind):
    """Otherwise a dead member would seem to cost no copies."""
    assert content_totals(scenes.machine) == (0, 0)
    scenes.all[kind]("a")
    assert min(content_totals(scenes.machine)) > 0
