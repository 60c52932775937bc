"""The list of members is the cluster's newest while there is a quorum, and this node's own without one."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from raftmft.errors import NotApplied
from raftmft.server.admin.cluster import CATCH_UP_S, NodeApi


async def weights(row, barrier) -> list[int]:
    api = NodeApi(
        SimpleNamespace(
            epoch=SimpleNamespace(barrier=barrier),
            ports=SimpleNamespace(urls=dict),
            view=SimpleNamespace(members=lambda: [row], states=dict),
        )
    )
    (listing,) = (operation for operation in api.operations() if operation.path.endswith("/members"))
    return [member["weight"] for member in (await listing.handler(None))["members"]]


@pytest.fixture
def row() -> SimpleNamespace:
    return SimpleNamespace(
        name="a",
        id="1",
        mode="active",
        weight=100,
        zone="",
        host="h",
        sftp_port=1,
        peer_port=2,
        gossip_port=3,
        version="1",
        supports=1,
    )


async def test_a_change_through_another_node_is_seen_at_once(row) -> None:
    async def catch_up() -> None:
        row.weight = 50

    assert await weights(row, catch_up) == [50]


async def test_a_node_that_is_stopping_or_lacks_a_quorum_lists_members_from_its_local_state(
    row, autojump_clock
) -> None:
    async def stops() -> None:
        raise NotApplied("this node stops")

    with trio.fail_after(2 * CATCH_UP_S):
        assert await weights(row, trio.sleep_forever) == await weights(row, stops) == [100]
