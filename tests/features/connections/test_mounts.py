"""Connections to mounted directories: their fields, the host's roots, hung mounts, and events on other members."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from raftmft.core import commands as c
from raftmft.errors import ConfigError
from raftmft.features.connections import mounts, urls
from raftmft.features.connections.probe import probe_directory
from raftmft.node.api.operations import V1
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings, parse
from raftmft.node.runtime import children
from tests.support.clients.mounts import needs_fuse, needs_sshfs
from tests.support.node.document_world import Cluster
from tests.support.partners.mounts import marked, mounted

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "cluster")
    yield cluster
    cluster.machine.close()


def allowing(*roots: Path) -> Settings:
    return Settings("n1", "n1", directories=tuple(map(str, roots)))


def test_a_directory_belongs_to_the_innermost_root() -> None:
    settings = parse('name = "a"\nadvertise = "a"\ndirectories = ["/mnt//nas/", "/mnt/nas/b"]', "file")
    assert [mounts.root_of(path, settings) for path in ("/mnt/nas", "/mnt/nas/b/c", "/mnt/nas2", "/mnt")] == [
        "/mnt/nas",
        "/mnt/nas/b",
        "",
        "",
    ]
    for wrong in ('"/mnt"', '["mnt"]', '["/"]', '["/mnt/.."]'):
        with pytest.raises(ConfigError, match="directories"):
            parse(f'name = "a"\nadvertise = "a"\ndirectories = {wrong}', "file")


async def test_a_directory_needs_no_secrets_and_survives_export_and_apply(cluster: Cluster, tmp_path: Path) -> None:
    for fields, cause in [
        ({"url": "/mnt/../etc"}, "without .."),
        ({"url": "file://nas/in"}, "absolute path"),
        ({"url": r"\\nas\in"}, "mount the share"),
        ({"url": "smb://nas/in"}, "mount the share"),
        ({"url": "/mnt/nas", "file_mode": "755"}, "nobody execute"),
        ({"url": "/mnt/nas", "password": "x"}, "does not apply to a directory"),
    ]:
        assert cause in (await cluster.api.refused("POST", f"{V1}/connections", {"name": "nas", **fields}))[1]
    added = await cluster.do("POST", "/connections", name="nas", url="file:///mnt/my%20nas/", file_mode="0660")
    assert (added["kind"], added["file_mode"], added["problems"], added["trusts"]) == ("directory", "660", [], [])
    assert (await cluster.do("POST", "/connections/nas/test"))["error"].startswith("n1 does not allow /mnt/my nas;")

    other = Cluster(tmp_path / "other")
    await other.apply_file(text := await cluster.export())
    assert await other.export() == text
    other.machine.close()


@pytest.mark.parametrize("outer", ["/mnt/nas/", "file:///mnt/nas"])
async def test_jobs_on_nested_directories_are_warned_about_each_other(cluster: Cluster, outer: str) -> None:
    await cluster.do("POST", "/users", name="acme")
    for name, url, source in (("outer", outer, "out"), ("inner", "/mnt/nas/out", ".")):
        await cluster.do("POST", "/connections", name=name, url=url)
        added = await cluster.do(
            "POST", "/jobs", name=name, connection=name, user="acme", after="delete", **{"from": source}
        )
    assert any("the job outer takes and deletes the same files" in line for line in added["warnings"])


async def test_an_event_is_handed_over_only_by_its_owner_and_without_an_attempt(cluster: Cluster) -> None:
    await cluster.do("POST", "/connections", name="nas", url="/mnt/nas")
    await cluster.do("POST", "/rules", name="r", on=["upload"], actions=["push connection=nas"])
    cluster.ok(c.Happened("r", "upload", "", 1, ""))
    ((number, owner),) = cluster.machine.connections.rows("SELECT id, member FROM events")
    before = cluster.machine.events.get(number)
    heir = min({"id-n1", "id-n2"} - {owner})
    for wrong in (
        c.PushHandOver(number, 1, owner, heir),
        c.PushHandOver(number, 0, heir, owner),
        c.PushHandOver(number, 0, owner, "removed"),
    ):
        assert not (await cluster.execute(wrong)).ok
    cluster.ok(c.PushHandOver(number, 0, owner, heir))
    assert before and cluster.machine.events.get(number) == before._replace(member=heir)


@needs_sshfs
@needs_fuse
async def test_a_hung_mount_gets_one_process_and_holds_up_no_other(tmp_path: Path) -> None:
    point = tmp_path / "nas"
    healthy = marked(tmp_path / "healthy")
    settings = allowing(point, healthy)
    endpoint = urls.directory_of(str(point))
    with mounted(marked(tmp_path / "share"), point) as server:
        assert not (await probe_directory(endpoint, settings)).failed
        server.send_signal(signal.SIGSTOP)

        async def use(error: str) -> None:
            with pytest.raises(Failed, match=error):
                await mounts.mounted(replace(endpoint, stall_limit_s=0.3), settings, is_test=True)

        while not children.is_stuck_on(str(point)):  # a request that sshfs has not read yet can be interrupted
            async with trio.open_nursery() as nursery:
                for _ in range(20):
                    nursery.start_soon(use, "has not answered|cannot be killed")
        await use("cannot be killed")
        assert (forks := children._SERVER.get()) and forks.stuck.total() == 1
        assert not (await probe_directory(replace(endpoint, directory=str(healthy)), settings)).failed

        server.send_signal(signal.SIGCONT)
        while children.is_stuck_on(str(point)):
            await trio.sleep(0.02)
        await mounts.mounted(endpoint, settings)
        (tmp_path / "share/.raftmft-mount").rename(tmp_path / ".raftmft-mount")
        found = await probe_directory(endpoint, allowing(tmp_path))
        assert "is another file system" in found.error
