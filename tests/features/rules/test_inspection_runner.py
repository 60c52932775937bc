"""A bug in the inspection of a pending file leaves that file pending, and the others are still inspected."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import trio

from raftmft.features.rules.inspection import InspectionRunner


async def test_a_bug_gives_an_inconclusive_verdict_for_its_file_only(nursery, autojump_clock):
    def case_of_pending(row):
        assert row.number != 1
        return SimpleNamespace(content=None, rules=())

    async def execute(command):
        verdicts[command.held] = command.verdict
        del owners[command.held]

    state = MagicMock()
    owners = {1: "a", 2: "a"}
    verdicts = {}
    state.machine.inspection = SimpleNamespace(
        case_of_pending=case_of_pending,
        pending=SimpleNamespace(owners=owners.copy, get=lambda number: SimpleNamespace(number=number, error="")),
    )
    epoch = SimpleNamespace(barrier=AsyncMock(), execute=execute)
    nursery.start_soon(InspectionRunner("a", state, epoch, None, AsyncMock(), None, lambda: ["a"]).run)
    await trio.sleep(10)
    assert verdicts[1].is_doubt and verdicts[1].reason.startswith("internal error (AssertionError")
    assert not verdicts[2].is_doubt and not verdicts[2].reason
