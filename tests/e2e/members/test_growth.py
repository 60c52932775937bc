"""A cluster of one grows while a client writes, and shrinks again, without a gap, a failure or a loss."""

from __future__ import annotations

import re
import signal
import sys
import time
from statistics import median

import pytest

from raftmft.cli.main import REMOVED
from tests.support import tiers
from tests.support.clients.steady_writer import PASSWORD, Writer
from tests.support.cluster.copied_hosts import members
from tests.support.cluster.harness import RAFTMFT, wait_for
from tests.support.cluster.host_steps import joined
from tests.support.cluster.hosts import Host, Hosts, port_options

__all__ = ["members"]

GAP_S = 1.0
GAP_WRITES = 50
FAILOVER_S = 3.0
"""The longest time without a success that growth may cost. On a crowded machine it is that of so many ordinary writes,
but never more than a leader's death may cost.
"""
WITHOUT_PERIODIC_COMMIT_INDEX = """
import runpy
from raftmft.raft.journal import Journal
Journal.onOneSecondTimer = lambda self: None
runpy.run_module("raftmft", run_name="__main__")
"""
"""Runs a node for which every kill comes before the next periodic write of its commit index."""


def add(hosts: Hosts, through: Host, name: str, *options: str) -> Host:
    host = hosts.join(name, hosts.token(through, *options))
    hosts.start(host)
    return host


@pytest.mark.timed
def test_a_cluster_grows_and_shrinks_while_a_client_writes(hosts: Hosts) -> None:
    first = hosts.init("h1", "--name", "h1")
    hosts.start(first)
    hosts.wait_ready(first)
    added = hosts.run(
        "user", "add", "ann", "--password-stdin", "--data-dir", str(first.data_dir), input=PASSWORD.encode()
    )
    assert added.returncode == 0, added.stderr.decode()
    port = hosts.json(first, "member", "list")[0]["sftp_port"]
    gaps: dict[str, float] = {}
    with Writer(port) as writer:
        began = time.monotonic()

        def step(what: str, since: float) -> None:
            gaps[what] = round(writer.gap_s(since), 2)

        since = time.monotonic()
        second = hosts.join("h2", hosts.token(first))
        count = len(writer.done)
        wait_for("writes while h2 is admitted and does not run", lambda: len(writer.done) > count + tiers.scaled(8, 20))
        step("admitted", since)
        since = time.monotonic()
        hosts.start(second)
        joined(hosts, first, second)
        step("1 to 2", since)
        since = time.monotonic()
        third = add(hosts, second, "h3")
        joined(hosts, first, second, third)
        step("2 to 3", since)
        since = time.monotonic()
        more = [add(hosts, third, "h4")]
        if tiers.IN_SOAK:
            more.append(add(hosts, first, "h5"))
        joined(hosts, first, second, third, *more)
        step(f"3 to {3 + len(more)}", since)
        since = time.monotonic()
        for gone in more:
            done = hosts.run("member", "remove", gone.name, "--data-dir", str(third.data_dir), timeout_s=120)
            assert done.returncode == 0, done.stderr.decode()
        hosts.wait_members(first, 3)
        step("back to 3", since)
        ordinary_s = median(writer.gaps_s(began))
    print(f"{len(writer.done)} files of {ordinary_s:.3f} s; longest time without a success, s: {gaps}")
    assert not writer.failures, writer.failures[:3]
    tiers.assert_within(max(gaps.values()), max(GAP_S, min(GAP_WRITES * ordinary_s, FAILOVER_S)), f"gaps of {gaps}")
    for gone in more:
        assert gone.process is not None and gone.process.wait(60) == REMOVED, "a removed member stops"
        assert "was removed from its cluster" in gone.log.read_text()
    # Nothing is lost: all is there when the member that took it is gone.
    hosts.end(first)
    hosts.settle(second, third, copies=False)
    published = hosts.json_lines(second, "audit", "query", "--kind", "publish", "--limit", "10000")
    assert len(published) == len(writer.done)


def test_a_host_that_comes_back_under_another_address_is_found_again(hosts: Hosts, members: list[Host]) -> None:
    first, *others = members
    ids = {m["name"]: m["id"] for m in hosts.json(first, "member", "list")}
    # The one with the smallest id is dialled by all others; the one with the largest dials all.
    smallest, middle, largest = sorted([first, *others], key=lambda host: ids[host.name])
    for number, moving in enumerate(tiers.scaled([smallest, largest], [smallest, middle, largest])):
        asked = next(host for host in others if host is not moving)
        hosts.end(moving)
        hosts.settle(*(host for host in (first, *others) if host is not moving))
        toml = moving.data_dir / "raftmft.toml"
        text = toml.read_text().replace('"127.0.0.1"', f'"127.0.0.{number + 2}"')
        for setting, port in zip(("sftp_port", "peer_port", "gossip_port"), port_options()[1:6:2], strict=True):
            text = re.sub(rf"{setting} = \d+", f"{setting} = {port}", text)
        toml.write_text(text)
        hosts.start(moving)
        hosts.settle(first, *others)
        listed = {m["name"]: m for m in hosts.json(asked, "member", "list")}
        assert listed[moving.name]["host"] == f"127.0.0.{number + 2}" and listed[moving.name]["id"] == ids[moving.name]
        wait_for("a healthy cluster", lambda asked=asked: hosts.json(asked, "status")["verdict"] == "ok")  # type: ignore[misc]


def test_a_founder_that_is_killed_right_after_the_first_promotion_regains_its_quorum(hosts: Hosts) -> None:
    first = hosts.init("h1", "--name", "h1")
    hosts.program = (sys.executable, "-c", WITHOUT_PERIODIC_COMMIT_INDEX)
    hosts.start(first)
    hosts.program = RAFTMFT
    hosts.wait_ready(first)
    second = add(hosts, first, "h2")
    hosts.settle(first, second)
    hosts.end(first, signal.SIGKILL)
    hosts.start(first)
    hosts.settle(first, second)
