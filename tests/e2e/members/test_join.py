"""`token create` and `join` with real processes: who is admitted, and each bad input answered by one line."""

from __future__ import annotations

import os
import re
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace

import pytest
import trio

from raftmft.cli.server.dev import free_ports
from raftmft.cluster.certificates import make_key, public_key_of
from raftmft.cluster.joining import ask_to_join
from raftmft.core.levels import CURRENT
from raftmft.errors import RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.wire.joining import JoinRequest
from raftmft.wire.token import JoinToken, decode_token, encode_token
from tests.support import tiers
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.hosts import Host, Hosts, port_options, refused, small_disk, snapshot, taken_port
from tests.support.cluster.timeouts import run_after, run_with

FIRST = "first"
YEAR_S = 365 * 86_400
CLOCK = """
import time
of_day, of_day_ns = time.time, time.time_ns
time.time = lambda: of_day() + {shift_s}
time.time_ns = lambda: of_day_ns() + {shift_s} * 10**9
"""


def serving(hosts: Hosts) -> Host:
    host = hosts.init(FIRST, "--name", FIRST)
    hosts.start(host)
    hosts.wait_ready(host)
    return host


@pytest.fixture
def first(hosts: Hosts) -> Host:
    return serving(hosts)


@pytest.fixture(scope="module")
def refusing(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    """A cluster of one for the tests in which no host is admitted."""
    hosts = Hosts(tmp_path_factory.mktemp("refusing"), timings={})
    try:
        yield serving(hosts)
    finally:
        hosts.destroy()


@pytest.fixture
def token(hosts: Hosts, refusing: Host) -> str:
    return hosts.token(refusing)


def names(hosts: Hosts, host: Host) -> set[str]:
    """Of all hosts whose admission is committed, as the audit log has it."""
    log = hosts.run("audit", "query", "--kind", "admin", "-o", "json", "--data-dir", str(host.data_dir)).stdout.decode()
    return {FIRST, *re.findall(r"member join (\S+) ", log)}


def test_two_hosts_join_at_once_and_a_used_token_admits_nobody(hosts: Hosts, first: Host) -> None:
    tokens = [hosts.token(first), hosts.token(first, "--mode", "standby")]
    with ThreadPoolExecutor() as pool:
        joined = list(pool.map(hosts.join, ("a", "b"), tokens))
    assert names(hosts, first) == {FIRST, "a", "b"}
    for host, mode in zip(joined, ("active", "standby"), strict=True):
        seed = DataDir(host.data_dir).read_seed()
        assert not seed.founder and seed.member(seed.me).name == host.name and seed.member(seed.me).mode == mode
        assert seed.cluster == "files" and FIRST in {m.name for m in seed.members}
    assert "already used" in refused(hosts.run_join("c", tokens[0]))
    assert not (hosts.folder / "c").exists()
    assert names(hosts, first) == {FIRST, "a", "b"}
    assert decode_token(tokens[0]).secret not in first.log.read_bytes()


def test_a_join_with_a_duplicate_name_does_not_use_up_the_token(hosts: Hosts, first: Host) -> None:
    token = hosts.token(first)
    before = names(hosts, first)
    assert "already exists" in refused(hosts.run_join("c", token, "--name", FIRST))
    assert not (hosts.folder / "c").exists() and names(hosts, first) == before
    assert is_good(hosts, token)
    hosts.join("d", token)
    assert not is_good(hosts, token)


def test_forged_expired_and_foreign_tokens_get_different_errors(hosts: Hosts, refusing: Host) -> None:
    good = decode_token(hosts.token(refusing))
    forged = encode_token(JoinToken(good.cluster_id, good.ca_fingerprint, bytes(32), good.expires_ms, good.addresses))
    assert "forged" in refused(hosts.run_join("c", forged))
    short = hosts.token(refusing, "--ttl", "1s")

    def expired() -> str:
        return refused(hosts.run_join("c", short, "--name", FIRST))

    wait_for("the token to expire", lambda: "has expired" in expired())
    foreign = encode_token(JoinToken(good.cluster_id, "00" * 32, good.secret, good.expires_ms, good.addresses))
    assert "different cluster" in refused(hosts.run_join("c", foreign))
    assert "truncated" in refused(hosts.run_join("c", encode_token(good)[:-5]))
    assert not (hosts.folder / "c").exists()


def is_good(hosts: Hosts, token: str) -> bool:
    """Whether a token can still be used; that of a used one is told before a name that is taken."""
    line = refused(hosts.run_join("asked", token, "--name", FIRST))
    assert "already exists" in line or "already used" in line
    return "already exists" in line


@pytest.mark.parametrize("setting", ["sftp-port", "peer-port", "admin-port", "gossip-port"])
def test_a_port_in_use_is_named(hosts: Hosts, token: str, setting: str) -> None:
    with taken_port(setting) as port:
        line = refused(hosts.run_join("c", token, f"--{setting}", str(port)))
    assert f":{port}" in line and f"--{setting}" in line and not (hosts.folder / "c").exists()
    assert is_good(hosts, token)


def keys_of(host: Host) -> dict[str, bytes]:
    """Without the spare copy: it tells of the others too, and is written anew, by a temporary file, after a join."""
    data_dir = DataDir(host.data_dir)
    return {file.name: file.read_bytes() for file in data_dir.keys.iterdir() if data_dir.spare.name not in file.name}


def test_a_member_is_not_created_again(hosts: Hosts, first: Host) -> None:
    token = hosts.token(first)
    member = hosts.join("f", hosts.token(first))
    before = snapshot(member.data_dir)
    assert "already contains a member" in refused(hosts.run_join("f", token))
    assert "already contains a member" in refused(hosts.run_init("f", *port_options()))
    assert snapshot(member.data_dir) == before
    wait_for("the spare copy", DataDir(first.data_dir).spare.exists)
    keys = keys_of(first)
    assert "already contains a member" in refused(hosts.run_join(FIRST, token)), "while it runs"
    assert keys_of(first) == keys and DataDir(first.data_dir).spare.exists() and is_good(hosts, token)


def test_too_few_open_files_are_reported(hosts: Hosts, token: str) -> None:
    assert "LimitNOFILE" in refused(hosts.run_limited(200, *hosts.join_words("c", token)))
    assert not (hosts.folder / "c").exists() and is_good(hosts, token)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to mount a small disk")
@pytest.mark.parametrize(("options", "text"), [("size=64k", "No space left"), ("size=16m,ro", "Read-only")])
def test_a_full_or_read_only_disk_is_reported_and_left_as_it_was(
    hosts: Hosts, token: str, options: str, text: str
) -> None:
    with small_disk(hosts.folder / f"disk-{text.split()[0]}", options) as disk:
        assert text in refused(hosts.run_join(f"{disk.name}/c", token))
        assert list(disk.iterdir()) == []
    assert is_good(hosts, token)


@pytest.mark.parametrize("shift_s", [-YEAR_S, YEAR_S])
def test_a_join_with_a_wrong_clock_reports_the_clock_difference(hosts: Hosts, token: str, shift_s: int) -> None:
    done = run_after(CLOCK.format(shift_s=shift_s), *hosts.join_words("c", token))
    off_s = re.search(r"clock differs from that of \S+ by (\d+) s; synchronize the clocks \(NTP\)", refused(done))
    assert off_s and abs(int(off_s[1]) - YEAR_S) < 60
    assert not (hosts.folder / "c").exists() and is_good(hosts, token)


def test_the_admitting_member_also_checks_the_clock_of_the_joining_host(hosts: Hosts, token: str) -> None:
    def ask(shift_s: int) -> None:
        request = JoinRequest(
            decode_token(token).secret,
            FIRST,
            "127.0.0.1",
            1,
            2,
            3,
            public_key_of(make_key()),
            (int(time.time()) + shift_s) * 1000,
            "1.0",
            CURRENT.newest,
        )
        trio.run(ask_to_join, decode_token(token), lambda: request)

    with pytest.raises(RaftmftError, match="clock differs from that of this cluster"):
        ask(YEAR_S)
    with pytest.raises(RaftmftError, match="exists already"):
        ask(0)


@pytest.mark.timed
@pytest.mark.parametrize("how", ["closed", "silent", "full"])
def test_a_join_fails_and_keeps_its_token_if_no_member_responds(hosts: Hosts, token: str, how: str) -> None:
    with ExitStack() as opened:
        address = ("127.0.0.1", free_ports(1)[0])
        if how != "closed":
            listening = opened.enter_context(socket.socket())
            listening.bind(address)
            listening.listen(0 if how == "full" else 10)
            for _ in range(3 if how == "full" else 0):  # the kernel drops what comes after the first
                waiting = opened.enter_context(socket.socket())
                waiting.setblocking(False)
                waiting.connect_ex(address)
        good = decode_token(token)
        nowhere = replace(good, addresses=(f"{address[0]}:{address[1]}",))
        began = time.monotonic()
        impatient = {"cluster.joining.CONNECT_LIMIT_S": 0.5, "cluster.hello.HANDSHAKE_TIMEOUT_S": 0.5}
        line = refused(run_with(impatient, *hosts.join_words("c", encode_token(nowhere))), code=5)
        assert "no member answers" in line and f":{address[1]}" in line and not (hosts.folder / "c").exists()
        tiers.assert_within(time.monotonic() - began, 10, "a join that nobody answers")
    assert is_good(hosts, token)


@pytest.mark.timed
def test_a_missing_quorum_is_reported_soon_and_the_token_stays_valid(cluster: Cluster, hosts: Hosts) -> None:
    stopped, also, alive = cluster.names
    token = cluster.run("token", "create").stdout.decode().split()[-1]
    cluster.kill(stopped, also)
    words = hosts.join_words("d", token, cluster.node(alive)["peer"])
    began = time.monotonic()
    line = refused(run_with({"cluster.joining.NO_QUORUM_LIMIT_S": 0.5}, *words), code=4)
    tiers.assert_within(time.monotonic() - began, 12, "a join without a quorum")
    assert "no quorum" in line and "raftmft status" in line, line
    assert not (hosts.folder / "d").exists()
    cluster.restart(stopped, also)
    cluster.settle()
    hosts.join("d", token)
