"""A member whose disk or journal is lost comes back by one command, as another member; its old self never votes."""

from __future__ import annotations

import json
import shutil
import signal
import time
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.clients.steady_writer import Writer
from tests.support.cluster.copied_hosts import CLUSTER_NAME, NAMES, members
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import get, joined, names, put, put_everywhere, recover, sftp_port, three
from tests.support.cluster.hosts import Host, Hosts, refused
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.timeouts import run_with

__all__ = ["members"]

pytestmark = pytest.mark.timings(FAST_REPAIR)
DEAD_WAIT = "node.members.admitting.DEAD_WAIT_S"
GAP_S = 3.0
"""What docs/contract.md grants for a leader's death."""


def member_id(host: Host) -> str:
    return str(json.loads((host.data_dir / "seed.json").read_text())["me"])


def line_of_the_end(host: Host) -> str:
    """The one line with which a node that cannot run ends."""
    done = run_with({}, "node", "--data-dir", host.data_dir)
    assert done.returncode == 1, done
    return done.stderr.decode().splitlines()[-1]


def segments(host: Host) -> dict[str, int]:
    return {path.name: path.stat().st_ino for path in (host.data_dir / "chunks").glob("*.seg")}


def damage(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 3] ^= 0x40
    file.write_bytes(data)


@pytest.mark.timed
@pytest.mark.timings({DEAD_WAIT: 30})
def test_a_wiped_member_is_replaced_under_load_and_never_votes_again(
    hosts: Hosts, members: list[Host], tmp_path: Path
) -> None:
    a, b, c = members
    put(a, "before", b"x" * 2_000_000)
    old_id = member_id(b)
    with Writer(sftp_port(a)) as writer:
        hosts.end(b, signal.SIGKILL)
        b.data_dir.rename(tmp_path / "old-b")
        begun = time.monotonic()
        new = hosts.join(b.name, hosts.token(a), "--replace")
        hosts.start(new)
        joined(hosts, a, new, c)
        print(f"replaced and ready after {time.monotonic() - begun:.1f} s")
        count = len(writer.done)
        wait_for("writes with the new member", lambda: len(writer.done) > count + tiers.scaled(8, 20))
        gap = writer.gap_s(begun)
    assert not writer.failures, writer.failures[:3]
    tiers.assert_within(gap, GAP_S, "the longest time without a write")
    assert member_id(new) != old_id and names(hosts, a) == NAMES
    assert get(new, "before") == b"x" * 2_000_000
    # The old self, from a copy of its disk: refused by all, and no election takes it for a voter.
    hosts.end(new)
    hosts.settle(a, c, copies=False)
    term = hosts.json(a, "status")["term"]
    old = Host("old-b", tmp_path / "old-b")
    hosts.start(old)
    wait_for("the old self to hear it", lambda: "not listed" in old.log.read_text())
    hosts.end(c, signal.SIGKILL)
    wait_for(
        "no quorum with two of three gone, whatever the old self would vote",
        lambda: (
            json.loads(hosts.run("status", "-o", "json", "--data-dir", str(a.data_dir)).stdout)["verdict"]
            == "no-quorum"
        ),
    )
    hosts.start(c)
    hosts.wait_ready(c)
    assert hosts.json(a, "status")["term"] <= term + 5
    hosts.end(old, signal.SIGKILL)
    hosts.start(new)
    hosts.settle(a, new, c)


@pytest.mark.timings({DEAD_WAIT: 0.5})
def test_errors_about_lost_or_damaged_files_name_the_recovery_command(hosts: Hosts) -> None:
    a, b, c = three(hosts)
    assert "the member b is alive" in refused(
        hosts.run(*hosts.join_words("x", hosts.token(a), "--name", "b", "--replace"))
    )
    put_everywhere(hosts, a, "before", b"y" * 2_000_000)
    hosts.end(c)
    shutil.rmtree(c.data_dir / "state")
    (c.data_dir / "state").mkdir(mode=0o700)
    hosts.start(c)  # the state alone is made again from the journal
    hosts.wait_ready(c)
    hosts.end(c)
    with open(c.data_dir / "raftmft.toml", "a") as settings:
        settings.write("heal = false\n")
    whole = c.data_dir.with_name("whole")
    shutil.copytree(c.data_dir, whole)
    for what in ("raft", "raft state", "journal", "keys"):
        shutil.rmtree(c.data_dir)
        shutil.copytree(whole, c.data_dir)
        if what == "journal":
            (c.data_dir / "raft/anchor").unlink()  # with it, the node would repair the damage
            damage(max((c.data_dir / "raft").glob("journal.*[0-9]"), key=lambda file: file.stat().st_size))
        elif what == "keys":
            for file in (c.data_dir / "keys").iterdir():
                damage(file)
        else:
            for folder in what.split():
                shutil.rmtree(c.data_dir / folder)
                (c.data_dir / folder).mkdir(mode=0o700)
        line = line_of_the_end(c)
        assert "raftmft join --replace" in line, (what, line)
    hosts.settle(a, b)
    old_id = member_id(c)
    before_chunks = segments(c)
    before = (c.data_dir / "raftmft.toml").read_bytes()
    token = hosts.folder / "c.token"
    # Whatever is refused changes nothing.
    token.write_text(hosts.token(a)[:-3])
    refused(hosts.run("join", "--replace", "--token-file", str(token), "--data-dir", str(c.data_dir)))
    assert (c.data_dir / "seed.json").exists() and member_id(c) == old_id
    token.write_text(hosts.token(a))
    done = hosts.run("join", "--replace", "--token-file", str(token), "--data-dir", str(c.data_dir))
    assert done.returncode == 0, done.stderr.decode()
    assert member_id(c) != old_id and (c.data_dir / "raftmft.toml").read_bytes() == before
    assert before_chunks and before_chunks.items() <= segments(c).items()
    hosts.start(c)
    hosts.settle(a, b, c)
    assert names(hosts, a) == ["a", "b", "c"]
    assert hosts.json(a, "file", "show", "/ann/before")["health"] == "ok"
    assert "is in use by a running node" in refused(
        hosts.run(
            "join",
            "--replace",
            "--token-file",
            str(token),
            "--data-dir",
            str(c.data_dir),
            "--advertise",
            "127.0.0.1",
            *[word for word in hosts.join_words("free", "")[-8:]],
        )
    )


def test_a_member_from_before_a_recovery_joins_again_with_its_chunks(hosts: Hosts, members: list[Host]) -> None:
    a, b, c = members
    put_everywhere(hosts, a, "content", b"z" * 3_000_000)
    for host in (a, b, c):
        hosts.end(host, signal.SIGKILL)
    # What only b and c hold: a survives with its names alone.
    shutil.rmtree(a.data_dir / "chunks")
    (a.data_dir / "chunks").mkdir(mode=0o700)
    assert hosts.json(a, "replace-disk")["replaced"]
    recover(hosts, a, "--i-accept-data-loss", CLUSTER_NAME)
    hosts.start(a)
    wait_for(
        "the loss to be told",
        lambda: json.loads(hosts.run("status", "-o", "json", "--data-dir", str(a.data_dir)).stdout or b"{}").get(
            "under_replicated"
        ),
    )
    assert hosts.json(a, "file", "show", "/ann/content")["health"] == "lost"
    token = hosts.folder / "b.token"
    token.write_text(hosts.token(a))
    done = hosts.run("join", "--replace", "--token-file", str(token), "--data-dir", str(b.data_dir))
    assert done.returncode == 0, done.stderr.decode()
    hosts.start(b)
    hosts.settle(a, b)
    assert get(a, "content") == b"z" * 3_000_000
    wait_for("all copies", lambda: hosts.json(a, "file", "show", "/ann/content")["health"] == "ok")
