"""What `raftmft gc status` reports for members that do not answer."""

from unittest.mock import Mock

from raftmft.cluster.links import RequestFailed
from raftmft.node.chunks.gc_control import STATUS, GcControl
from tests.support.node.fake_links import FakeLinks


async def test_a_member_that_fails_is_reported_with_its_error():
    links = FakeLinks({"b": RequestFailed("b: busy")})
    assert await GcControl("a", links, Mock(), Mock(), Mock()).ask(STATUS, "b") == {"b": "busy"}
