"""The doctor judges the gateways' reports. Nothing here connects to an address."""

from dataclasses import replace

import pytest

from raftmft.features.gateways.reports import sanitized
from raftmft.node.host.settings import Settings
from raftmft.node.listener.known_gateways import KnownGateway
from raftmft.server.doctor.ftp import hosts_of_gateways
from raftmft.server.doctor.gateways import PassiveChecks, public_addresses
from raftmft.wire.gateway import Report

PUBLIC = "203.0.113.7"
INVALID = Report("0.4.0", ports={"ftps": 21})


def gateway(name="a", pool="", **changes):
    report = replace(INVALID, listen="0.0.0.0", addresses=("10.0.0.1", "127.0.0.1"), passive_ports="61000-61999")
    return KnownGateway(name, pool, replace(report, **changes))


def complaints(*gateways, public=(PUBLIC,), has_proxy=False):
    return "\n".join(
        f"{'advisory' if one.is_advisory else one.verdict} {one.found} - {one.advice}"
        for one in PassiveChecks(gateways, set(public), has_proxy=has_proxy).findings()
        if one.verdict != "ok"
    )


@pytest.mark.parametrize(("outcome", "verdict"), [("arrived", "advisory"), ("timed_out", "warning")])
def test_a_private_address_behind_nat_is_found(outcome, verdict):
    for changes in ({}, {"advertise": "10.0.0.1"}, {"private_address": "10.0.0.1"}):
        found = complaints(gateway(outcomes={outcome: 5}, **changes), has_proxy="private_address" in changes)
        assert found.startswith(verdict) and "10.0.0.1" in found and f"--ftp-advertise {PUBLIC}" in found
    assert complaints(gateway(), public=()).startswith("advisory a: PASV announces the private address")


def test_working_setups_cause_no_warning():
    assert not complaints(gateway(advertise=f"{PUBLIC}, 10.0.0.0/8=auto", outcomes={"arrived": 18, "timed_out": 2}))
    assert not complaints(gateway(), public=["2001:db8::7"])
    assert not complaints(gateway(addresses=(PUBLIC,)), gateway("standby"))
    assert not complaints(gateway(advertise=PUBLIC), gateway("b", advertise="192.0.2.8"), public=[PUBLIC, "192.0.2.8"])
    assert not complaints(gateway(), gateway("b", passive_ports="62000-62999"), has_proxy=True)
    assert not complaints(gateway("a", "p", peers=("b",)), gateway("b", "p", peers=("a",)), has_proxy=True)
    assert not complaints(KnownGateway("a", "", INVALID))


def test_few_ports_and_a_client_behind_a_firewall_do_not_change_the_exit_code():
    found = complaints(
        gateway(addresses=(PUBLIC,), passive_ports="61000-61009", outcomes={"timed_out": 3}), gateway("standby")
    )
    assert [line.split()[0] for line in found.splitlines()] == ["advisory"] * 2


def test_gateways_at_one_address_are_advised_to_form_a_pool():
    found = complaints(gateway(outcomes={"arrived": 1, "timed_out": 5}), gateway("b", "p"), has_proxy=True)
    assert "advisory a: 61000-61999 are also used by b" in found and "run raftmft gateway set a --pool p" in found
    assert "warning a: 5 of the last 6 did not arrive" in found
    assert complaints(KnownGateway("a", "", INVALID), KnownGateway("b", "", INVALID)).startswith("advisory a: unknown")


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"peers": ()}, "problem a cannot forward to the gateway b"),
        ({"passive_ports": "62000-62999"}, "the same --ftp-passive-ports"),
        ({"passive_ports": "61000-61029"}, "at least 40 ports"),
        ({"passive_ports": ""}, "problem a reports no valid passive ports"),
        ({"unopened_ports": 3}, "cannot open 3 passive ports"),
        ({"outcomes": {"proxy_header": 2}}, "on the passive ports too"),
        ({"outcomes": {"other_address": 2}}, "set proxy.trusted"),
    ],
)
def test_a_pool_that_cannot_work_is_explained(changes, expected):
    assert expected in complaints(
        gateway("a", "p", **{"peers": ("b",), **changes}), gateway("b", "p", peers=("a",)), has_proxy=True
    )


def test_public_addresses_must_match_the_ports_of_the_gateways():
    public = {"sftp": [("files", 22)], "https": [], "ftps": [("files", 21)]}
    sftp, https = public_addresses(
        [gateway(ports={"sftp": 2222, "https": 443, "ftps": 21})], public, {"files": ["10.0.0.1"]}
    )
    assert "files:22" in sftp.found and "https.public_url is not set" in https.found


async def test_the_public_address_belongs_to_the_gateways_even_if_they_report_nothing():
    settings = Settings("n1", "10.1.0.1", ftp_advertise="10.9.9.9")
    silent = [KnownGateway("a", "", Report(), False)]
    assert await hosts_of_gateways(settings, [PUBLIC, "10.1.0.1"], silent) == {PUBLIC}
    assert not await hosts_of_gateways(settings, [PUBLIC], [])


def test_invalid_parts_of_a_report_are_unknown():
    assert sanitized(gateway().report) == gateway().report
    report = sanitized(
        gateway(
            version="\n" + "x" * 9999,
            listen="name",
            addresses=("?",),
            advertise="a=b=c",
            outcomes={"timed_out": -1},
            private_address="run this",
        ).report
    )
    assert (
        replace(report, version=INVALID.version) == INVALID and len(report.version) < 200 and "\n" not in report.version
    )
