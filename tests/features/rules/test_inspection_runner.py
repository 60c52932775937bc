"""The verdicts that the runner derives from the results and the bugs of inspectors."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from raftmft.core.command import Verdict
from raftmft.core.inspection.scope import Case
from raftmft.core.manifest import EMPTY
from raftmft.errors import TemporaryOutage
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


async def test_the_caveat_of_an_inspector_is_part_of_the_verdict_and_is_logged(monkeypatch, caplog):
    runner = InspectionRunner("a", MagicMock(), None, None, None, None, lambda: ["a"])
    monkeypatch.setattr(runner, "_inspect", AsyncMock(side_effect=["it read little", None, None]))
    rules = [
        SimpleNamespace(name="header", version=1, spec={"actions": [{}, {}]}),
        SimpleNamespace(name="virus", version=2, spec={"actions": [{}]}),
    ]
    verdict = await runner.judge(Case(rules, {"file": "/ann/a"}, EMPTY))
    assert verdict == Verdict((1, 2), reason="header: it read little")
    assert caplog.messages == ["rule header accepted /ann/a, but it read little"]


async def test_too_many_waiting_clients_are_a_temporary_outage(monkeypatch):
    monkeypatch.setattr("raftmft.features.rules.inspection.MAX_WAITING", 0)
    runner = InspectionRunner("a", MagicMock(), None, None, None, None, lambda: ["a"])
    with pytest.raises(TemporaryOutage, match="waiting for inspection"):
        await runner.verdict(Case([MagicMock()], {}, EMPTY))
