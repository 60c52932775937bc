"""A node does not run without its content disk, and copies its share to a new one."""

from __future__ import annotations

import os

from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, get, put_everywhere
from tests.support.cluster.hosts import Hosts, refused
from tests.support.cluster.timeouts import run_with


def test_a_node_stops_without_its_content_disk_and_refills_a_replacement(hosts: Hosts) -> None:
    a = hosts.init("a")
    data = os.urandom(1 << 20)
    hosts.start(a)
    hosts.wait_ready(a)
    add_user(hosts, a, "ann")
    put_everywhere(hosts, a, "file", data)
    hosts.end(a)
    for name in ("disks", "chunks/label"):  # as version 0.4.0 leaves it
        (a.data_dir / name).unlink()
    chunks = a.data_dir / "chunks"
    disk = chunks.rename(hosts.folder / "disk")
    assert f"{chunks} is missing" in refused(run_with({}, "node", "--data-dir", a.data_dir))
    assert hosts.json(a, "replace-disk")["warning"] == "no other member stores content"
    chunks.rename(hosts.folder / "mistake")
    disk.rename(chunks)
    hosts.json(a, "replace-disk", "--accept-foreign-content")
    hosts.start(a)
    hosts.wait_ready(a)
    assert get(a, "file") == data

    hosts.start(b := hosts.join("b", hosts.token(a)))
    hosts.wait_members(a, 2)
    wait_for("the second copy", lambda: hosts.json(a, "file", "show", "/ann/file")["chunks"][0]["holders"][1:])
    chunks.rename(disk)
    chunks.mkdir()
    assert a.process.wait(60) == 1 and "was unmounted" in a.log.read_text()
    assert f"{chunks} is empty" in refused(run_with({}, "node", "--data-dir", a.data_dir))
    assert hosts.json(a, "replace-disk")["warning"] is None
    hosts.start(a)
    hosts.wait_ready(a, b)
    wait_for("the new copy", lambda: hosts.json(b, "file", "show", "/ann/file")["chunks"][0]["holders"][1:])
