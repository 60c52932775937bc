"""`raftmft recover` restores service after all addresses have changed, as docs/recovery/recover-cluster.md says."""

from __future__ import annotations

from tests.support.cluster.copied_hosts import CLUSTER_NAME, members
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, put, recover
from tests.support.cluster.hosts import Host, Hosts

__all__ = ["members"]

CONTENT = b"kept through it all" * 100_000


def address(host: Host, at: str) -> None:
    """Has a host's settings say another address."""
    file = host.data_dir / "raftmft.toml"
    changed = [
        f'{line.split("=")[0]}= "{at}"' if line.startswith(("advertise ", "listen ")) else line
        for line in file.read_text().splitlines()
    ]
    file.write_text("\n".join(changed) + "\n")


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
    recover(hosts, survivor, "--i-accept-data-loss", CLUSTER_NAME)
    hosts.start(survivor)
    hosts.settle(survivor)
    for count, host in enumerate(others, 1):
        replaced(hosts, survivor, host)
        hosts.settle(survivor, *others[:count])


def no_quorum(hosts: Hosts, host: Host) -> None:
    wait_for("no quorum", lambda: hosts.run("status", "--data-dir", str(host.data_dir)).returncode == 4)


def test_a_cluster_is_recovered_after_all_hosts_change_their_addresses(hosts: Hosts, members: list[Host]) -> None:
    a, b, c = every = members
    put(a, "kept", CONTENT)
    hosts.settle(*every)
    hosts.stop()
    for host, at in zip(every, ("127.0.0.2", "127.0.0.3", "127.0.0.4"), strict=True):
        address(host, at)
    hosts.start(*every)
    no_quorum(hosts, b)
    hosts.stop()
    come_back(hosts, b, a, c)
    assert {m["name"]: m["host"] for m in hosts.members(c)} == {"n1": "127.0.0.2", "n2": "127.0.0.3", "n3": "127.0.0.4"}
    hosts.end(b)
    add_user(hosts, a, "bob")
    hosts.settle(a, c)
    assert b"bob" in hosts.run("user", "list", "--data-dir", str(c.data_dir)).stdout
