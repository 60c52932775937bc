"""A bug in a feature's handler fails only the request of the member that asked."""

import pytest

from raftmft.errors import RaftmftError
from raftmft.node.runtime.asking import contained


async def test_a_bug_becomes_an_error_that_the_links_send_back(caplog):
    async def answer(member, args):
        raise AssertionError("secret")

    with pytest.raises(RaftmftError, match=r"^internal error \(AssertionError at [\w/.:]+\); see the member's log$"):
        await contained(answer)("b", {})
    assert "a request from b failed" in caplog.text and "secret" in caplog.text
