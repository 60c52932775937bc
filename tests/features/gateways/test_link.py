"""A member's limit on the client links that it opens for a gateway."""

from dataclasses import replace
from types import SimpleNamespace

from raftmft.core.protocols import FTPS
from raftmft.features.gateways.link import GatewayLink
from raftmft.wire.gateway import MAX_OPENING, TICKET_SIZE, Offer, Open


def test_new_clients_that_await_admission_do_not_block_the_data_links_of_sessions():
    link = SimpleNamespace(
        _opening=0, _policy=SimpleNamespace(is_blocked=lambda *_: False), _offer=lambda: Offer({FTPS: 0})
    )
    newcomer = Open(bytes(TICKET_SIZE), FTPS, "127.0.0.2", 5000, 30_000, bytes(TICKET_SIZE))
    for _ in range(MAX_OPENING):
        link._opening += GatewayLink._objection(link, newcomer) is None
    assert link._opening and GatewayLink._objection(link, replace(newcomer, worker=0)) is None
