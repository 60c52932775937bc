"""A rate for each address that delays before it refuses, in bounded memory."""

from __future__ import annotations

import ipaddress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.core.options import OPTIONS
from raftmft.node.listener import throttle
from raftmft.node.listener.throttle import AddressRates

ONE = ipaddress.ip_address("192.0.2.1")
TWO = ipaddress.ip_address("192.0.2.2")


def test_connections_beyond_the_burst_are_delayed_and_then_refused():
    rates = AddressRates()
    waits = [rates.take(ONE, 30, 100.0) for _ in range(200)]
    assert waits[:60] == [0.0] * 60
    assert waits[60] == pytest.approx(1 / 30) and waits[179] == pytest.approx(4)
    assert waits[180:] == [None] * 20
    assert rates.take(TWO, 30, 100.0) == 0.0, "another address waits for nobody"
    assert rates.take(ONE, 30, 106.0) == 0.0


@given(st.lists(st.floats(0, 3), min_size=1, max_size=300), st.integers(1, 50))
def test_admitted_connections_never_exceed_the_burst_and_rate(gaps, rate):
    rates = AddressRates()
    now = 1000.0
    gone = []
    for gap in gaps:
        now += gap
        wait = rates.take(ONE, rate, now)
        if wait is not None:
            assert 0 <= wait <= throttle.MAX_DELAY_S
            gone.append(now + wait)
    for i, first in enumerate(gone):
        for j in range(i, len(gone)):
            assert j - i + 1 <= rate * (throttle.BURST_S + gone[j] - first) + 1.001


def test_the_default_rate_admits_ordinary_bursts_and_sequential_connections():
    rate = OPTIONS["login.rate_per_address"].parse(OPTIONS["login.rate_per_address"].default)
    rates = AddressRates()
    now = 0.0
    assert all(rates.take(ONE, rate, now) == 0.0 for _ in range(50)), "fifty at once"
    rates = AddressRates()
    for _ in range(200):  # one after the other, as fast as the door lets them
        wait = rates.take(ONE, rate, now)
        assert wait is not None
        now += wait
    assert now < 10


def test_memory_is_bounded_and_quiet_addresses_are_forgotten(monkeypatch):
    monkeypatch.setattr(throttle, "MAX_ADDRESSES", 100)
    rates = AddressRates()
    for i in range(1000):
        rates.take(ipaddress.IPv4Address(i), 1, 0.0)
    assert len(rates) == 100
    rates.take(ONE, 1, 10.0)
    assert len(rates) == 1


def test_an_ipv6_subnet_shares_one_limit_that_is_separate_from_ipv4():
    rates = AddressRates()
    for i in range(6):
        rates.take(ipaddress.ip_address(f"2001:db8::{i:x}"), 1, 0.0)
    assert rates.take(ipaddress.ip_address("2001:db8::ffff"), 1, 0.0) is None
    assert rates.take(ipaddress.ip_address("2001:db8:0:1::1"), 1, 0.0) == 0.0
    small = AddressRates()
    for _ in range(6):
        small.take(ipaddress.ip_address("::1"), 1, 0.0)
    assert small.take(ipaddress.IPv4Address(0), 1, 0.0) == 0.0
