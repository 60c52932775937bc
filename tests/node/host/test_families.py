"""The default addresses of nodes, containers and gateways, in network namespaces with real addresses."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftmft.cli.common.host_options import host_settings
from raftmft.cluster.gateway_tls import new_identity
from raftmft.errors import ConfigError
from raftmft.gateway import identity
from raftmft.node.host import families
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.preflight import check_host
from raftmft.node.host.settings import Settings, render
from raftmft.server.auto import environment
from raftmft.server.doctor.host import examine
from raftmft.wire.gateway_token import GatewayToken
from tests.support.cluster.dmz import Host

pytestmark = pytest.mark.slow
PORTS = {"sftp_port": 2222, "peer_port": 7400, "gossip_port": 7400, "admin_port": 7480}


@pytest.fixture
def host() -> Iterator[Host]:
    if os.geteuid() != 0:
        pytest.skip("needs root for network namespaces")
    with ExitStack() as stack, (made := Host(stack)).entered():
        made.ip("link add eth0 type veth peer name eth1", "link set eth0 up", "link set eth1 up")
        yield made


def add(host: Host, addresses: str) -> None:
    host.ip(*(f"address add {address} dev eth0" for address in addresses.split()))


def in_container(data_dir: Path | None = None, **variables: str) -> tuple[str, str]:
    settings = environment.read(
        {
            "RAFTMFT_PEERS": "members.test",
            "RAFTMFT_JOIN_SECRET": "s" * 32,
            **variables,
            "RAFTMFT_SET_NAME": "files-0",
            "RAFTMFT_SET_ADMIN_LISTEN": "0.0.0.0",
        },
        data_dir,
    ).settings
    return settings.listen, settings.admin_listen


@pytest.mark.parametrize(
    ("addresses", "listen"),
    [
        ("2001:db8::1/64", "::"),
        ("2001:db8::1/64 169.254.172.2/22", "::"),
        ("2001:db8::1/64 192.0.0.4", "::"),
        ("192.0.2.1/24", "0.0.0.0"),
        ("2001:db8::1/64 192.0.2.1", "0.0.0.0"),
        ("2001:db8::1/64 192.0.2.0/31", "0.0.0.0"),
        ("2001:db8::1/64 169.254.172.2/22 192.0.2.1/24", "0.0.0.0"),
        ("", "0.0.0.0"),
    ],
)
def test_ipv6_is_chosen_only_where_ipv4_cannot_be_dialed(host: Host, addresses: str, listen: str) -> None:
    add(host, addresses)
    assert families.default_listen() == listen and in_container() == (listen, listen)
    assert in_container(RAFTMFT_SET_ADVERTISE="2001:db8::1") == (listen, listen)
    assert in_container(RAFTMFT_SET_LISTEN="::") == ("::", "0.0.0.0")
    assert families.default_listen("127.0.0.1") == families.default_listen("localhost") == "0.0.0.0"


def test_an_enrolled_gateway_stays_on_ipv4_while_that_address_is_missing(host: Host, tmp_path: Path) -> None:
    tokens = [GatewayToken("dmz", os.urandom(32), new_identity("member")[0]) for _ in range(2)]
    add(host, "2001:db8::1/64 192.0.2.1/24")
    identity.store(tmp_path, tokens[0])
    host.ip("address del 192.0.2.1/24 dev eth0")
    identity.store(tmp_path, tokens[1])
    stored = json.loads((tmp_path / "gateway.json").read_text())
    assert stored.pop("listen") == "0.0.0.0"
    (tmp_path / "gateway.json").write_text(json.dumps(stored))  # as version 0.4.0 writes it
    assert identity.default_listen(tmp_path) == "0.0.0.0" and identity.default_listen(tmp_path / "new") == "::"


def test_a_host_with_ipv6_disabled_uses_ipv4(host: Host) -> None:
    Path("/proc/sys/net/ipv6/conf/all/disable_ipv6").write_text("1")
    add(host, "192.0.2.1/24")
    settings = host_settings(None, "a.test", None, **PORTS)
    unused = DataDir(Path("/nonexistent"))
    assert (settings.listen, settings.admin_listen) == ("0.0.0.0", "127.0.0.1")
    check_host(settings, unused)
    with pytest.raises(ConfigError, match=r"\[::1\]:2222 .* set --listen to an address of this host"):
        check_host(host_settings(None, "a.test", "[::1]", **PORTS), unused)


def test_doctor_reports_a_node_that_listens_only_on_the_missing_family(host: Host, tmp_path: Path) -> None:
    add(host, "2001:db8::1/64")
    for listen, count in (("0.0.0.0", 1), ("::", 0)):
        findings = examine(Settings("a", "a.test", listen), DataDir(tmp_path))
        assert [one.check for one in findings].count("IPv6") == count


def test_a_member_in_a_container_stays_on_ipv4_while_that_address_is_missing(host: Host, tmp_path: Path) -> None:
    add(host, "2001:db8::1/64")
    (tmp_path / "raftmft.toml").write_text(render(Settings("files-0", "a.test", "0.0.0.0")))
    assert in_container(tmp_path) == ("::", "::")  # it could never join
    DataDir(tmp_path).seed.touch()
    assert in_container(tmp_path) == ("0.0.0.0", "0.0.0.0")


@pytest.mark.parametrize(("bridge", "listen"), [("docker0", "::"), ("br-0123456789ab", "::"), ("br0", "0.0.0.0")])
def test_a_bridge_for_containers_does_not_count_as_ipv4(host: Host, bridge: str, listen: str) -> None:
    add(host, "2001:db8::1/64")
    host.ip(
        "link add virbr0 type bridge", f"link add {bridge} up type bridge", f"address add 198.51.100.1/24 dev {bridge}"
    )
    assert families.default_listen() == listen
    add(host, "192.0.2.1/24")
    assert families.default_listen() == "0.0.0.0"
