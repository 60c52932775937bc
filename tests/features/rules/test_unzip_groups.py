"""The small files of an archive travel in the log, and are proposed in groups."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_6
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code
from raftmft.errors import NoQuorum, OutcomeUnknown
from raftmft.features.rules.unpacking import MAX_GROUP_BYTES, progress_text
from raftmft.node.runtime.epoch import MAX_TOGETHER
from tests.support.rules.action_node import Node
from tests.support.rules.archives import Item, archive

pytestmark = pytest.mark.slow

NAMES = [f"{number:02}" for number in range(10)]
PATHS = [f"/ann/{name}" for name in NAMES]
TEN = archive(*(name.encode() for name in NAMES))


@pytest.fixture
async def node(tmp_path):
    """The events of its rule `next` show the order in which files are published."""
    node = Node(tmp_path)
    await node.rule("delete", name="next", names="!*.zip")
    return node


def stored_singly(node):
    return [command.target for command in node.commands if isinstance(command, c.EventEntry) and command.content]


def once_before(node, target, action):
    def before_entry(command):
        if command.target == target:
            node.before_entry = lambda command: None
            action()

    node.before_entry = before_entry


async def test_small_files_share_their_commits(node):
    names = [b"%03d" % number for number in range(350)]
    assert (await node.unzip(archive(*names), "to=.")).state == "done"
    assert node.groups == [1, 4, 16, 64, MAX_TOGETHER, 9]
    assert stored_singly(node) == []


async def test_a_missing_directory_costs_no_large_group(node):
    assert (await node.unzip(TEN, "to=x/y")).state == "done"
    assert node.groups == [1, 1, 4, 4]


async def test_the_content_of_a_group_is_bounded(node):
    await node.unzip(archive(*(Item(b"%02d" % number, bytes(MAX_INLINE_BYTES)) for number in range(40))))
    assert max(node.groups) == MAX_GROUP_BYTES // MAX_INLINE_BYTES


async def test_a_large_file_keeps_its_place_among_small_ones(node):
    large = bytes(MAX_INLINE_BYTES + 1)
    await node.unzip(archive(b"a", Item(b"b", large), b"c"), "to=.")
    assert stored_singly(node) == ["/ann/b"]
    assert node.events_of("next") == ["/ann/a", "/ann/b", "/ann/c"]
    assert node.files() == {"a": b"data", "b": large, "c": b"data"}


async def test_content_that_must_not_enter_the_log_goes_through_the_chunk_store(node):
    node.may_log_content = False
    await node.unzip(TEN, "to=.")
    assert stored_singly(node) == PATHS


async def test_a_cluster_with_older_members_gets_no_new_command(tmp_path):
    node = Node(tmp_path, RELEASE_0_6)
    assert (await node.unzip(TEN, "to=.")).state == "done"
    assert stored_singly(node) == PATHS


async def test_no_file_overtakes_one_whose_entry_is_lost(node):
    def lose():
        raise NoQuorum("no quorum")

    once_before(node, PATHS[2], lose)
    assert (await node.unzip(TEN, "to=.")).state == "done"
    assert node.events_of("next") == PATHS
    assert node.groups == [1, 4, 1, 4, 2]


async def test_a_file_whose_outcome_is_unknown_is_not_published_again(node):
    execute_all = node.execute_all

    async def lose_answers(commands, timeout_s):
        node.execute_all = execute_all
        await execute_all(commands, timeout_s=timeout_s)
        return [OutcomeUnknown("timeout")] * len(commands)

    node.execute_all = lose_answers
    assert progress_text(await node.unzip(TEN, "to=. exists=number")) == "1 of 10 files unpacked"
    assert (await node.attempt()).state == "done"
    assert node.events_of("next") == PATHS


async def test_no_file_is_published_after_a_refused_one(node):
    once_before(node, PATHS[2], lambda: node.ok(c.Mkdir(node.session, (b"02",))))
    assert progress_text(await node.unzip(TEN, "to=.")) == "2 of 10 files unpacked"
    assert node.events_of("next") == PATHS[:2]
    assert stored_singly(node) == []


async def test_content_of_the_wrong_length_is_refused(node):
    command = c.EventEntryInline(c.EventEntry(1, 0, "", "1", "/ann/a"), Manifest(5, 0, bytes(32)), b"abc")
    assert node.apply(command).rejection.code == Code.INVALID
