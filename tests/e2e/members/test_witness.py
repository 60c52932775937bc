"""Two members that store and a witness: one of the two dies, or the witness, and writes go on; said by status."""

from __future__ import annotations

import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support import tiers
from tests.support.clients.steady_writer import Writer
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, get, put, sftp_port
from tests.support.cluster.hosts import Host, Hosts
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.live_files import read_existing

pytestmark = [pytest.mark.timed, pytest.mark.timings(FAST_REPAIR)]
GAP_S = 6.0
"""A leader's death (3 s) and the time in which the other copy is waited for, on a busy machine."""


def status(host: Host) -> dict[str, Any]:
    with suppress(RaftmftError):
        return dict(Client(str(host.data_dir), None).get("/api/v1/status"))
    return {}


def roles(host: Host) -> dict[str, str]:
    members = status(host).get("members", [])
    return {member["name"]: member["role"] if member["state"] == "alive" else member["state"] for member in members}


def well(host: Host) -> bool:
    told = status(host)
    return told.get("verdict") == "ok" and told["can_lose"] == {"members": 1, "disks": 1}


def chunk_bytes(host: Host) -> int:
    """What a member's segments hold, about: they are preallocated, and an empty one begins with its head alone."""
    segments = read_existing((host.data_dir / "chunks").glob("*.seg"), Path.read_bytes)
    return sum(len(content.rstrip(b"\0")) for _, content in segments)


def test_two_members_and_a_witness_accept_writes_after_one_failure(hosts: Hosts) -> None:
    a = hosts.init("a", "--name", "a")
    hosts.start(a)
    hosts.wait_ready(a)
    b = hosts.join("b", hosts.token(a))
    hosts.start(b)
    hosts.settle(a, b)
    w = hosts.join("w", hosts.token(a, "--mode", "witness"))
    hosts.start(w)
    wait_for("the witness to vote", lambda: roles(a).get("w") == "witness")
    add_user(hosts, a, "ann")
    hosts.settle(a, b, w)
    hosts.json(a, "member", "drain", "w")
    data = bytes(range(256)) * 10_000
    put(w, "through the witness", data)  # it takes no session: the connection is sent on
    hosts.settle(a, b, w)
    logins = hosts.json_lines(a, "audit", "query", "--kind", "login")
    assert {login["member"] for login in logins} <= {"a", "b"}
    wait_for("all to be well", lambda: well(a))
    shown = hosts.json(a, "file", "show", "/ann/through the witness")
    assert shown["replicas"] == 2 and shown["health"] == "ok"
    assert all(sorted(chunk["holders"]) == ["a", "b"] for chunk in shown["chunks"])
    assert chunk_bytes(w) < 10_000
    hosts.json(a, "member", "undrain", "w")
    with Writer(sftp_port(a)) as writer:
        for gone, disks in ((b, 0), (w, 1)):
            since, count = time.monotonic(), len(writer.done)
            hosts.end(gone, signal.SIGKILL)
            wait_for("writes without it", lambda count=count: len(writer.done) > count + tiers.scaled(15, 50))
            tiers.assert_within(writer.gap_s(since), GAP_S, f"the longest time without a write, without {gone.name}")
            wait_for(
                "status to say what can be lost",
                lambda disks=disks: status(a)["can_lose"] == {"members": 0, "disks": disks},
            )
            hosts.start(gone)
            hosts.wait_ready(gone)
            wait_for("all to be well again", lambda: well(a), 60)
    assert not writer.failures, writer.failures[:3]
    # What was written while b was away is there, too.
    hosts.end(a, signal.SIGKILL)
    hosts.settle(b, w, copies=False)
    assert get(b, f"f{len(writer.done) - 1}") and get(b, "through the witness") == data
    hosts.start(a)
    hosts.settle(a, b, w)
    wait_for("all to be well at last", lambda: well(b), 60)

    # A witness becomes a member that stores, and a witness again.
    def set_mode(mode: str) -> None:
        done = hosts.run("member", "set-mode", "w", mode, "--data-dir", str(a.data_dir))
        assert done.returncode == 0, done.stderr.decode()
        assert (b"from 3 copies to 2" in done.stderr) == (mode == "witness")

    def holders() -> set[str]:
        chunks = hosts.json(a, "file", "show", "/ann/through the witness")["chunks"]
        return set.intersection(*(set(chunk["holders"]) for chunk in chunks))

    set_mode("active")
    wait_for("three copies", lambda: holders() == {"a", "b", "w"})
    wait_for("status to count them", lambda: status(a)["can_lose"]["disks"] == 2)
    set_mode("witness")
    wait_for("two to count", lambda: hosts.json(a, "file", "show", "/ann/through the witness")["replicas"] == 2)
    put(w, "last", b"x")
    assert status(a)["verdict"] == "degraded", "it had three copies, and nobody has accepted two"
    hosts.json(a, "config", "set", "replicas", "2")
    wait_for("a witness again", lambda: well(a) and roles(a)["w"] in ("witness", "leader"))
