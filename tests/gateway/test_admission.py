"""A gateway bounds the connections that it holds, and their rate."""

import asyncio
from contextlib import ExitStack
from ipaddress import ip_address

import pytest

from raftmft.errors import ConfigError
from raftmft.gateway.admission import Admission, AdmissionRefused
from raftmft.gateway.settings import GatewaySettings
from raftmft.wire.gateway import Rules


def test_an_ipv6_network_shares_one_limit_and_a_reverse_proxy_is_exempt_for_https():
    admission = Admission(8)
    admission.set_rules(Rules(reverse_proxies=("192.0.2.0/24",)))
    with ExitStack() as held:
        for host in ("2001:db8::1", "2001:db8::2", *["192.0.2.1"] * 3):
            held.enter_context(admission.share(ip_address(host), "https"))
        for host, protocol in (("2001:db8::3", "https"), ("192.0.2.1", "sftp")):
            with pytest.raises(AdmissionRefused, match="its share"), admission.share(ip_address(host), protocol):
                pass
    with admission.share(ip_address("2001:db8::3"), "https"):
        pass


def test_the_total_number_of_connections_is_limited():
    admission = Admission(1)
    with admission.connection(), pytest.raises(AdmissionRefused, match="--max-connections"), admission.connection():
        pass
    assert admission.connections == 0


def test_a_flood_is_delayed_and_then_refused_without_affecting_another_address_or_protocol():
    async def flood():
        asyncio.get_running_loop().time = lambda: 100.0
        admission = Admission(1000)
        admission.set_rules(Rules(rate_per_address=1))
        admission.delayed["sftp"].max_waiting = 3
        arrivals = [("192.0.2.1", "sftp")] * 8 + [("192.0.2.2", "sftp"), ("192.0.2.1", "ftps")]
        tasks = [asyncio.create_task(admission.pace(ip_address(host), protocol)) for host, protocol in arrivals]
        await asyncio.sleep(0)
        return ["delayed" if not task.done() else "refused" if task.exception() else "passed" for task in tasks]

    assert asyncio.run(flood()) == ["passed"] * 2 + ["delayed"] * 4 + ["refused"] * 2 + ["passed"] * 2


@pytest.mark.parametrize(
    "options, message",
    [
        ({"sftp_port": 0}, "all ports for clients are off"),
        ({"https_port": 7030}, "--member-port and --https-port"),
        ({"ftp_port": 21, "ftp_passive_ports": "2000-3000"}, "--sftp-port and --ftp-passive-ports"),
        ({"ftp_advertise": "::1"}, "--ftp-advertise: PASV cannot"),
    ],
)
def test_contradictory_options_are_named(options, message):
    with pytest.raises(ConfigError, match=message):
        GatewaySettings(**options)
