"""Handshakes share a bounded part of each iteration of a worker's event loop."""

import asyncio
from functools import partial

import pytest

from raftmft.protocols.login_queue import CPU_PER_STEP_S, LEAST_STEPS, HandshakeSteps


@pytest.mark.parametrize(("transfers_s", "most"), [(0, LEAST_STEPS), (10.5 * CPU_PER_STEP_S, 10)])
def test_transfers_run_between_batches_of_handshake_steps_and_the_oldest_connection_goes_first(
    transfers_s: float, most: int
):
    async def transfer() -> None:
        steps = HandshakeSteps(asyncio.get_running_loop(), lambda: transfers_s * len(between))
        immediate = [steps.take(ticket, partial(done.append, ticket)) for ticket in reversed(range(100))]
        assert sum(immediate) == LEAST_STEPS
        while len(done) < 100 - LEAST_STEPS:
            between.append(len(done) - sum(between))
            await asyncio.sleep(0)

    done = []
    between = []
    asyncio.run(transfer())
    assert done == sorted(done) and max(between) == most
