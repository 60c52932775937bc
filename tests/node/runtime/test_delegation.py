"""A request that this member leaves to another one."""

from types import SimpleNamespace

import pytest
import trio

from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.delegation import Delegated
from raftmft.node.runtime.failover import Service


async def test_the_error_names_the_cause_when_the_service_also_hangs_for_the_other_member(autojump_clock):
    links = SimpleNamespace(handle=lambda *_: None, request=lambda *_, timeout_s: trio.sleep_forever())
    failover = SimpleNamespace(
        own=lambda _: SimpleNamespace(error="no verdict within 30 s"),
        candidates=lambda: ["b"],
        ranked=lambda _, members: members[::-1],
    )
    delegated = Delegated(failover, SimpleNamespace(me="a", links=links), "scan", pytest.fail)
    with pytest.raises(Failed, match=r"answered in time.*no verdict within 30 s"):
        await delegated.run(Service("scanner", "scanner of rule scan"), {}, limit_s=30)
