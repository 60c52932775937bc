"""Slow or silent clients block nobody, and a busy host is not mistaken for them."""

from raftmft.core.options import Startups
from raftmft.node.listener.handshakes import Handshakes

LIMITS = Startups(10, 30, 30)


def clients(count: int) -> dict[str, float]:
    return {f"192.0.2.{number}:1": 0.0 for number in range(count)}


def test_only_new_and_authenticating_connections_count_toward_the_start_limit():
    assert Handshakes().decide(clients(10), (), 99, LIMITS, 0.1) == (0, [])
    assert Handshakes().decide(clients(10), (), 99, LIMITS, 9) == (10, [])
    assert Handshakes().decide(clients(10), clients(7), 99, LIMITS, 9) == (3, [])
    assert Handshakes().decide(clients(28), (), 99, LIMITS, 9) == (2, [])


def test_the_number_of_dropped_connections_doubles_up_to_a_limit_while_none_progresses():
    handshakes = Handshakes()
    admitted = clients(30)
    counts = []
    for step in range(17, 25):
        admit, drop = handshakes.decide(admitted, (), 99, LIMITS, step / 4 + 0.125)
        counts.append(admit)
        for client in drop:
            del admitted[client]
            admitted[client + "1"] = step / 4
    assert counts == [0, 0, 0, 1, 2, 4, 8, 9]


def test_the_oldest_connection_of_the_busiest_address_is_dropped_first():
    admitted = clients(28) | {"[2001:db8::1]:1": 2.0, "[2001:db8::2]:1": 1.0}
    assert Handshakes().decide(admitted, (), 1, LIMITS, 9) == (1, ["[2001:db8::2]:1"])


def test_a_client_that_waits_for_the_node_is_never_dropped():
    assert Handshakes().decide(clients(30), clients(30), 99, LIMITS, 99) == (0, [])


def test_a_slow_host_drops_only_a_client_that_later_clients_have_overtaken():
    handshakes = Handshakes()
    admitted = clients(30)
    dropped = []
    silent = next(iter(admitted))
    for step in range(100):  # each handshake takes about 15 s
        for client in handshakes.decide(admitted, (), 99, LIMITS, step / 2).drop:
            dropped.append(client)
            admitted["198.51.100.1:1"] = admitted.pop(client) + step / 2
        del admitted[next(client for client in admitted if client != silent)]
        admitted[f"203.0.113.{step}:1"] = step / 2
    assert dropped == [silent]


def test_no_client_is_dropped_in_a_rush_of_distant_clients():
    handshakes = Handshakes()
    admitted = {}
    waiting = list(clients(200))
    for step in range(800):
        now_s = step / 20
        admitted = {client: at_s for client, at_s in admitted.items() if now_s - at_s < 7 * 0.6}
        admit, drop = handshakes.decide(admitted, (), len(waiting), LIMITS, now_s)
        assert not drop
        admitted |= {waiting.pop(): now_s for _ in range(admit)}
    assert not waiting


def test_a_lone_client_displaces_an_idle_connection_after_a_second():
    assert Handshakes().decide(clients(200), (), 1, Startups(100, 30, 200), 1.1).admit == 1
