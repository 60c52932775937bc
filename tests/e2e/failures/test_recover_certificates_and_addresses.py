"""`raftmft recover` restores service after all certificates have expired or all addresses have changed.

Both as docs/recovery/recover-cluster.md tells it, on real processes and through the command line alone.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmft.cluster.certificates import NODE_DAYS, expires_at
from raftmft.node.host.datadir import DataDir
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, get, names, put, recover, three
from tests.support.cluster.hosts import Host, Hosts
from tests.support.suite import forked

DAY_S = 86_400
CONTENT = b"kept through it all" * 100_000


@pytest.fixture(scope="module")
def clock_library(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A library to preload that shifts the wall clock by CLOCK_SHIFT_S, also for what is written in C (OpenSSL)."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        pytest.skip("a C compiler is missing: apt-get install gcc")
    made = tmp_path_factory.mktemp("clock") / "clock_shift.so"
    source = Path(__file__).parents[2] / "support/clock_shift.c"
    subprocess.run([compiler, "-shared", "-fPIC", "-O1", "-o", str(made), str(source), "-ldl"], check=True)
    with forked.server_with(LD_PRELOAD=str(made)):  # the library reads CLOCK_SHIFT_S at each call
        yield made


def address(host: Host, at: str) -> None:
    """Has a host's settings say another address."""
    file = host.data_dir / "raftmft.toml"
    changed = [f'{line.split("=")[0]}= "{at}"' if line.startswith(("advertise ", "listen ")) else line
               for line in file.read_text().splitlines()]
    file.write_text("\n".join(changed) + "\n")


def use_one_worker(host: Host) -> None:
    """One worker is enough for these tests, and each additional one costs processor time."""
    file = host.data_dir / "raftmft.toml"
    others = [line for line in file.read_text().splitlines() if not line.startswith("workers ")]
    file.write_text("\n".join([*others, "workers = 1\n"]))


def replaced(hosts: Hosts, by: Host, host: Host) -> None:
    """`join --replace` on a host whose node is stopped, and its start."""
    token = hosts.folder / "again.token"
    token.write_text(hosts.token(by))
    done = hosts.run("join", "--replace", "--token-file", str(token), "--data-dir", str(host.data_dir))
    assert done.returncode == 0, done.stderr.decode()
    hosts.start(host)


def come_back(hosts: Hosts, survivor: Host, *others: Host) -> None:
    """Follows docs/recovery/recover-cluster.md: recovers one member and joins the others to it. All nodes are stopped
    before the call, and running after it.
    """
    recover(hosts, survivor)
    hosts.start(survivor)
    hosts.settle(survivor)
    for count, host in enumerate(others, 1):
        replaced(hosts, survivor, host)
        hosts.settle(survivor, *others[:count])


def no_quorum(hosts: Hosts, host: Host) -> None:
    wait_for("no quorum", lambda: hosts.run("status", "--data-dir", str(host.data_dir)).returncode == 4)


def test_every_certificate_has_expired(hosts: Hosts, clock_library: Path) -> None:
    a, b, c = every = three(hosts)
    put(a, "kept", CONTENT)
    hosts.settle(*every)
    for host in every:
        hosts.end(host)
        use_one_worker(host)
    hosts.env = {**os.environ, "LD_PRELOAD": str(clock_library), "CLOCK_SHIFT_S": str((NODE_DAYS + 1) * DAY_S)}
    hosts.start(*every)
    for host in every:
        wait_for(f"{host.name} to say so", lambda host=host: "certificate of this member has expired" in
                 host.log.read_text())
    no_quorum(hosts, a)
    for host in every:
        hosts.end(host)
    old = expires_at(DataDir(a.data_dir).certificates.certificate.read_bytes())
    come_back(hosts, a, b, c)
    assert names(hosts, b) == ["a", "b", "c"]
    for host in every:
        assert expires_at(DataDir(host.data_dir).certificates.certificate.read_bytes()) > old
    # Nobody rests on the one member that was certain before: another leader, another reader.
    hosts.end(a)
    hosts.settle(b, c)
    assert get(b, "kept") == CONTENT
    put(c, "after", b"written by two of them")
    assert get(b, "after") == b"written by two of them"


def test_a_host_joins_a_cluster_whose_first_certificates_have_expired(hosts: Hosts, clock_library: Path) -> None:
    a = hosts.init("a", "--name", "a")
    use_one_worker(a)
    for days in (0, 2 * NODE_DAYS // 3 + 2, NODE_DAYS + 5):
        hosts.env = {**os.environ, "LD_PRELOAD": str(clock_library), "CLOCK_SHIFT_S": str(days * DAY_S)}
        hosts.start(a)
        hosts.settle(a)
        wait_for("one certificate, renewed", lambda days=days: [
            row["state"] for row in hosts.json(a, "cert", "list")].count("retired") == (days > 0))
        if days <= NODE_DAYS:
            hosts.end(a)
    b = hosts.join("b", hosts.token(a))
    use_one_worker(b)
    hosts.start(b)
    hosts.settle(a, b)


def test_every_host_has_another_address(hosts: Hosts) -> None:
    a, b, c = every = three(hosts)
    put(a, "kept", CONTENT)
    hosts.settle(*every)
    for host in every:
        hosts.end(host)
    for host, at in zip(every, ("127.0.0.2", "127.0.0.3", "127.0.0.4"), strict=True):
        address(host, at)
    hosts.start(*every)
    no_quorum(hosts, b)
    for host in every:
        hosts.end(host)
    come_back(hosts, b, a, c)
    assert {m["name"]: m["host"] for m in hosts.members(c)} == {
        "a": "127.0.0.2", "b": "127.0.0.3", "c": "127.0.0.4"}
    hosts.end(b)
    add_user(hosts, a, "bob")
    hosts.settle(a, c)
    assert b"bob" in hosts.run("user", "list", "--data-dir", str(c.data_dir)).stdout
