"""What `raftmft gc status` reports for members that do not answer."""

from unittest.mock import Mock

from raftmft.cluster.links import RequestFailed, UnknownRequest
from raftmft.node.chunks.gc_control import NEEDS_UPGRADE, STATUS, GcControl
from tests.support.node.fake_links import FakeLinks


async def test_an_older_member_is_reported_as_needing_an_upgrade():
    links = FakeLinks({"b": UnknownRequest("b: this member knows no request 'gc.control'"), "c": RequestFailed("busy")})
    assert await GcControl("a", links, Mock(), Mock(), Mock()).ask(STATUS, "bc") == {"b": NEEDS_UPGRADE, "c": "busy"}
