"""Copies go to different zones, so that one of them may be lost; old files follow when members and weights change."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftmft.cli.common.client import Client
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.host_steps import add_user, get, put
from tests.support.cluster.hosts import Hosts
from tests.support.cluster.injection import FAST_REPAIR

pytestmark = [pytest.mark.timings(FAST_REPAIR), pytest.mark.contract("guarantees")]
MIB = 1 << 20
ZONES = {"n1": "a", "n2": "a", "n3": "b", "n4": "b", "n5": "c"}


def chunks(data_dir: Path, path: str) -> list[set[str]]:
    """Who holds each chunk, of those who should."""
    told = Client(str(data_dir), None).get("/api/v1/file", path=path)
    return [set(chunk["owners"]) & set(chunk["holders"]) for chunk in told["chunks"]]


def test_a_zone_is_killed_and_every_file_can_be_read_and_written(five: Cluster, tmp_path: Path) -> None:
    content = {name: os.urandom(size) for name, size in {"large": 6 * MIB + 5, "small": 9, "old": 3 * MIB}.items()}
    for name, data in content.items():
        (tmp_path / name).write_bytes(data)
    five.sftp("n1", f"put {tmp_path}/old old")  # before there are zones
    for name, zone in ZONES.items():
        five.run("member", "set-zone", name, zone)
    five.sftp("n2", f"put {tmp_path}/large large\nput {tmp_path}/small small")

    def spread() -> bool:
        return all(
            {ZONES[name] for name in holders} == {"a", "b", "c"}
            for file in content
            for holders in chunks(five.folder / "n1", f"/demo/{file}")
        )

    wait_for("a copy of every chunk in each zone", spread, 60)
    told = wait_for(
        "all zones to be safe to lose",
        lambda: [zone for zone in five.status()["zones"] if zone["can_lose"]][2:] and five.status()["zones"],
        60,
    )
    assert [zone["members"] for zone in told] == [["n1", "n2"], ["n3", "n4"], ["n5"]]
    five.kill("n1", "n2")
    five.settle()
    assert five.status("n5")["can_lose"]["members"] == 0
    reasons = {zone["name"]: zone["reason"] for zone in five.status("n5")["zones"]}
    assert reasons["a"] == "" and "no quorum" in reasons["b"] and "no quorum" in reasons["c"]
    for through in ("n3", "n5"):
        for name, data in content.items():
            five.sftp(through, f"get {name} {tmp_path}/back")
            assert (tmp_path / "back").read_bytes() == data, (through, name)
        five.sftp(through, f"put {tmp_path}/large new-{through}\nput {tmp_path}/small small")
    five.restart("n1", "n2")
    five.settle()
    five.sftp("n1", f"get new-n5 {tmp_path}/back")
    assert (tmp_path / "back").read_bytes() == content["large"]


def test_a_new_member_receives_existing_chunks_according_to_its_weight(hosts: Hosts) -> None:
    first = hosts.init("n1", "--name", "n1", "--zone", "rack-1")
    hosts.start(first)
    hosts.wait_ready(first)
    three = [first]
    for name, zone in (("n2", "rack-2"), ("n3", "rack-3")):
        three.append(hosts.join(name, hosts.token(first), "--zone", zone))
        hosts.start(three[-1])
    add_user(hosts, first, "ann")
    hosts.settle(*three)
    content = os.urandom(40 * MIB)
    put(first, "old", content)

    def stored_by(name: str) -> int:
        holders = chunks(first.data_dir, "/ann/old")
        assert len(holders) == 40
        return sum(name in who for who in holders) if all(len(who) == 3 for who in holders) else 0

    wait_for("all copies", lambda: stored_by("n1") == 40)
    fourth = hosts.join("n4", hosts.token(first), "--zone", "rack-1")
    hosts.start(fourth)
    hosts.settle(*three, fourth)
    assert {m["name"]: m["zone"] for m in hosts.members(first)} == {
        "n1": "rack-1",
        "n2": "rack-2",
        "n3": "rack-3",
        "n4": "rack-1",
    }
    share = wait_for("its share", lambda: stored_by("n4"))
    # Of its zone's copies it has half, give or take six deviations.
    assert 1 <= share <= 39 and stored_by("n1") == 40 - share and stored_by("n2") == stored_by("n3") == 40
    done = hosts.run("member", "set-weight", "n4", "2000", "--data-dir", str(first.data_dir))
    assert done.returncode == 0, done.stderr
    more = wait_for("more by more weight", lambda: (now := stored_by("n4")) > share and now, 60)
    assert stored_by("n1") == 40 - more
    hosts.end(fourth)
    file = fourth.data_dir / "raftmft.toml"
    file.write_text(file.read_text().replace('zone = "rack-1"', 'zone = "rack-4"\nenforce_zone = true'))
    hosts.start(fourth)
    wait_for("the zone to follow the setting", lambda: "rack-4" in [member["zone"] for member in hosts.members(first)])
    assert get(fourth, "old") == content
