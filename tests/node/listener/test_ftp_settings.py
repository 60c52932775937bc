"""The FTP settings are validated, and `doctor` finds passive ports that clients cannot use."""

import ipaddress
from types import SimpleNamespace

import pytest
import trio

from raftmft.errors import ConfigError
from raftmft.node.host.settings import Settings, parse, render
from raftmft.node.listener.ftp_members import MemberFtp
from raftmft.server.doctor import ftp
from tests.support.suite.ports import own_address

PORTS = range(62100, 62120)
NODE = own_address(78)
GATEWAY = own_address(79)


def settings_of(lines):
    return parse(f'name = "a"\nadvertise = "10.0.0.1"\n{lines}', "here")


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("ftp_port = 2222", "ftp_port and sftp_port are both 2222"),
        ("ftp_port = 21\nftp_implicit_port = 21", "ftp_implicit_port and ftp_port are both 21"),
        ('ftp_port = 21\nftp_passive_ports = "7000-7450"', "peer_port 7400 is within ftp_passive_ports 7000-7450"),
        ('ftp_passive_ports = "1000-2000"', "between 1024 and 65535"),
        ('ftp_passive_ports = "5000-4000"', "it must be a range like"),
        ('ftp_advertise = "a.example, b.example"', "two addresses apply to the same clients"),
        ('ftp_advertise = "10.0.0.1/8=a.example"', "not an IPv4 network"),
        ('ftp_advertise = "2001:db8::1"', "IPv6 clients use EPSV"),
        ('ftp_advertise = "0.0.0.0"', "give the address that clients dial"),
    ],
)
def test_a_wrong_setting_is_named(lines, message):
    with pytest.raises(ConfigError, match=message):
        settings_of(lines)


def test_other_spellings_are_accepted_and_unused_settings_are_not_written():
    settings = settings_of('ftp_passive_ports = "5000 : 5009"\nftp_advertise = ["a.example", "10.0.0.0/8=auto"]')
    assert (settings.ftp_passive_ports, settings.ftp_advertise) == ("5000-5009", "a.example, 10.0.0.0/8=auto")
    assert parse(render(settings), "here") == settings
    assert "\nftp_" not in render(settings_of("admin_port = 61000"))  # the range matters only while FTP is on


@pytest.mark.parametrize(
    ("own", "theirs", "ports", "has_proxy", "verdicts"),
    [
        ("203.0.113.7", "203.0.113.7", "61999-62999", False, ["problem"]),
        ("203.0.113.7", "203.0.113.7", "62000-62999", False, []),
        ("203.0.113.7", "203.0.113.8", "61000-61999", True, []),
        ("", "", "61000-61999", True, ["warning"]),
        ("", "", "61000-61999", False, []),
    ],
)
def test_members_behind_one_address_need_separate_ranges(own, theirs, ports, has_proxy, verdicts):
    other = SimpleNamespace(name="b", host="10.0.0.2"), MemberFtp(21, 0, ports, theirs)
    findings = ftp.overlaps(Settings("a", "10.0.0.1", ftp_advertise=own), [other], has_proxy=has_proxy)
    assert [finding.verdict for finding in findings] == verdicts


async def forward(header, *, task_status):
    """Forwards both ends of the range from GATEWAY to NODE."""

    async def serve(incoming):
        port = incoming.socket.getsockname()[1]
        async with await trio.open_tcp_stream(NODE, port, local_address=GATEWAY) as outgoing:
            await outgoing.send_all(header)
            async for data in incoming:
                await outgoing.send_all(data)

    listeners = [one for port in (PORTS[0], PORTS[-1]) for one in await trio.open_tcp_listeners(port, host=GATEWAY)]
    await trio.serve_listeners(serve, listeners, task_status=task_status)


def test_the_probe_reports_where_the_address_leads_and_whether_the_header_is_right():
    header = b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n"
    trusted = [ipaddress.ip_network("127.0.0.0/8")]

    async def last_finding(host, sent, networks):
        async with trio.open_nursery() as nursery:
            if sent is not None:
                await nursery.start(forward, sent)
            finding = (await ftp.reachability(host, NODE, PORTS, networks, limit_s=600))[-1]
            nursery.cancel_scope.cancel()
        return f"{finding.verdict}: {finding.found}"

    for host, sent, networks, expected in (
        (NODE, None, trusted, f"ok: {NODE} leads to this node"),
        (GATEWAY, None, [], f"warning: {GATEWAY}:62100 does not lead to this node"),
        (GATEWAY, b"", [], f"ok: {GATEWAY} leads to this node"),
        (GATEWAY, b"", trusted, f"problem: {GATEWAY} is in proxy.trusted, but sends no header"),
        (GATEWAY, header, [], f"problem: {GATEWAY} sends the header and is not trusted"),
        (GATEWAY, header, trusted, f"ok: {GATEWAY} sends the header and is trusted"),
    ):
        assert trio.run(last_finding, host, sent, networks).startswith(expected)
