"""Batches with real actions and the leader's scheduler, with content in memory."""

import io
import re
import zipfile

import pytest

from raftmft.core.levels import RELEASE_0_5
from raftmft.features.rules.batches import BatchScheduler
from tests.support.rules.action_node import Node
from tests.support.rules.archives import archive

pytestmark = pytest.mark.slow

DAY_MS = 86_400_000


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path, RELEASE_0_5)


async def look(node, after_ms=0):
    (first,) = node.machine.batches.store.select("1")
    await BatchScheduler(node.machine, node).look(first.since_ms + after_ms)
    return not node.machine.events.get(first.event).blocked


def names(data):
    return zipfile.ZipFile(io.BytesIO(data)).namelist()


async def test_a_missed_schedule_packs_each_file_that_another_rule_has_taken(node):
    await node.rule("zip to=out/", batch_schedule="0 3 * * *")
    await node.rule("delete", name="take")
    for number in (2, 3):
        node.upload(b"a.csv", b"data")
        await node.attempt(number)
    assert not await look(node) and await look(node, 3 * DAY_MS)
    assert (await node.attempt()).state == "done"
    name, data = node.files().popitem()
    assert re.fullmatch(r"out/ann-\d{8}-\d{6}\.zip", name) and names(data) == ["a.csv", "a-1.csv"]


async def test_a_marker_in_an_archive_waits_for_the_other_entries(node):
    await node.rule("zip name={{count}}.zip", name="pack", path="in", batch_marker="*.done")
    waits = []
    batches = node.machine.batches
    node.before_entry = lambda _: waits.extend(batches.readiness(one, 0).waits_for for one in batches.store.select("1"))
    await node.unzip(archive(b"0.done", b"a", b"b"))
    assert waits == ["event 1, which unpacks its files"] * 2 and await look(node)
    await node.attempt(2)
    assert names(node.files()["in/2.zip"]) == ["a", "b"]


async def test_a_failed_file_holds_back_the_marker_and_failure_actions_get_the_whole_batch(node):
    await node.rule(
        "unzip", "copy to=out/", batch_marker="*.done", results="private", on_failure=["move to=error-{{count}}/"]
    )
    for name, data in ((b"a", archive(b"a")), (b"b", b"bad"), (b"x.done", b"2")):
        node.upload(name, data)
    assert await look(node) and (await node.attempt()).state == "failed"
    assert node.machine.events.get(2).facts["error"].startswith("b: ")
    await node.attempt(2)
    assert list(node.files()) == ["error-2", "error-2/a", "error-2/b", "error-2/x.done"]


async def test_a_marker_without_files_gets_no_archive(node):
    await node.rule("zip", "copy to=out/", "delete", batch_marker="*.done", results="private")
    node.upload(b"x.done", b"0")
    assert await look(node) and (await node.attempt()).state == "done"
    assert list(node.files()) == ["out", "out/x.done"]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"batch_marker": "*.done", "on": ["upload", "rename"]}, "only with --on upload"),
        ({"batch_marker": "!*.csv"}, "which names are markers"),
        ({}, "count needs --batch-marker"),
    ],
)
async def test_a_rule_that_cannot_have_batches_is_refused(node, fields, error):
    with pytest.raises(Exception, match=error):
        await node.rule("copy to={{count}}/", **fields)
