"""A bug in a feature's handler fails only the request of the member that asked."""

import pytest

from raftmft.errors import RaftmftError
from raftmft.node.runtime.asking import contained


async def test_a_bug_in_a_handler_is_logged_and_returned_as_an_internal_error(caplog):
    async def answer(member, args):
        raise AssertionError("secret")

    with pytest.raises(RaftmftError, match=r"^internal error \(AssertionError at [\w/.:]+\); see the member's log$"):
        await contained(answer)("b", {})
    assert "a request from b failed" in caplog.text and "secret" in caplog.text
