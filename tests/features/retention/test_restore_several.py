"""`file restore --all` restores a group of files with one request, and their commands are proposed together."""

from types import SimpleNamespace

import pytest
import trio

from raftmft.cli.common.client import Conflict
from raftmft.cli.files.trash import RESTORED_AT_ONCE, restore_all
from raftmft.core import commands as c
from raftmft.features.retention.api import RetentionApi
from raftmft.node.chunks.presence import Presence
from raftmft.node.runtime.epoch import MAX_TOGETHER
from tests.support.node.api_world import Client
from tests.support.rules.action_node import Node

pytestmark = pytest.mark.slow

RESTORE = "/api/v1/trash/restore"


class Site(Node):
    """All chunks are on another member, except for those in `lost`. `questions` counts the requests to it."""

    def __init__(self, folder):
        super().__init__(folder)
        self.ok(c.RetentionSet("/ann", trash_s=3600))
        self.lost = set()
        self.is_reachable = True
        self.questions = 0
        presence = Presence(lambda _: False, lambda: {"id-n2": "n2"}, lambda _: True, self.who_holds, None)
        self.client = Client(RetentionApi(self.state, self, presence).operations())

    async def who_holds(self, ids, members):
        self.questions += 1
        return {"id-n2": [one not in self.lost for one in ids] if self.is_reachable else None}

    def delete(self, *names):
        for name in names:
            self.upload(name, name)
            self.ok(c.Remove(self.session, (name,)))

    async def trash(self):
        return (await self.client.get("/api/v1/trash", path="/ann"))["trash"]

    async def restore_all(self):
        """Runs the command's own code."""
        client = SimpleNamespace(
            get=lambda route, **query: trio.from_thread.run(lambda: self.client.get(route, **query)),
            call=lambda *request, timeout_s: trio.from_thread.run(self.client.do, *request),
        )
        trash = await self.trash()
        await trio.to_thread.run_sync(lambda: restore_all(client, "text", "/ann", "", trash, recalled=False))


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


async def test_files_share_requests_commits_and_questions_about_their_content(site):
    names = [b"%03d" % number for number in range(RESTORED_AT_ONCE + 3)]
    site.delete(*names)
    await site.restore_all()
    assert site.files() == {name.decode(): name for name in names}
    assert site.groups == [MAX_TOGETHER, 3]
    assert site.questions == 2


async def test_a_lost_file_does_not_keep_the_others_in_the_trash(site):
    site.delete(b"a", b"b", b"c")
    site.lost = {site.manifest(b"b").ids}
    with pytest.raises(Conflict, match=r"1 of 3 files not restored: the content of version \d+ of /ann/b is lost"):
        await site.restore_all()
    assert site.files() == {"a": b"a", "c": b"c"}


async def test_an_existing_file_is_reported_and_left_alone(site):
    site.delete(b"a", b"b")
    files = [{"path": one["path"], "version": one["version"]} for one in await site.trash()]
    site.upload(b"a", b"new")
    done = await site.client.do("POST", RESTORE, {"files": files})
    assert [(one["path"], one["code"]) for one in done["refused"]] == [("/ann/a", "exists")]
    assert done["restored"] == files[1:]
    assert site.files() == {"a": b"new", "b": b"b"}


async def test_content_that_may_be_on_an_unreachable_member_is_not_restored(site):
    site.delete(b"a", b"b")
    files = [{"path": one["path"], "version": one["version"]} for one in await site.trash()]
    site.is_reachable = False
    status, error = await site.client.refused("POST", RESTORE, {"files": files})
    assert status == 503 and "/ann/a is currently unavailable" in error
    assert site.files() == {}


@pytest.mark.parametrize(
    "files",
    [
        [{"path": "/ann/a"}],
        [{"path": "/ann/a", "version": 1, "overwrite": True}],
        [{"path": "/ann/a", "version": 1}] * (MAX_TOGETHER + 1),
    ],
)
async def test_a_malformed_request_is_refused(site, files):
    assert (await site.client.refused("POST", RESTORE, {"files": files}))[0] == 400


def test_the_cost_of_a_restore_does_not_depend_on_the_size_of_the_trash(site):
    def instructions(name):
        counted = []
        site.machine._db.set_progress_handler(lambda: counted.append(1), 1)
        site.ok(c.FileRestore(f"/ann/{name}"))
        site.machine._db.set_progress_handler(None, 0)
        return len(counted)

    site.delete(b"a", b"b", b"c")
    instructions("a")  # fills the caches
    in_small_trash = instructions("b")
    site.delete(*(b"%03d" % number for number in range(100)))
    assert instructions("c") < in_small_trash + 100
