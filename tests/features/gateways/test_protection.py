"""The requirement of session reuse is stored for each gateway, and the doctor says what it protects."""

import pytest

from raftmft.features.gateways import protection
from raftmft.node.host.settings import Settings
from raftmft.node.listener.ftp_config import ftp_config
from tests.support.node.gateways_world import GATEWAYS

pytestmark = pytest.mark.slow

REQUIRE = {"require_session_reuse": True}


def lenient(w):
    return ftp_config(Settings("n1", "127.0.0.1"), w.machine, "127.0.0.1").lenient_gateways


def findings(w):
    return list(protection.findings(w.machine, w.feature._health.all(w.now_ms), has_ftp_port=True))


async def test_the_requirement_outlasts_a_new_token_and_applies_to_the_whole_pool(w):
    await w.api.do("POST", GATEWAYS, {"name": "a", "address": "192.0.2.1", "pool": "public", **REQUIRE})
    await w.add("b")
    await w.api.do("POST", f"{GATEWAYS}/a/token")
    assert lenient(w) == ["b"] and [one.verdict for one in findings(w)] == ["ok", "warning"]
    assert "raftmft gateway set b --require-session-reuse" in findings(w)[1].advice
    await w.api.do("PATCH", f"{GATEWAYS}/b", {"pool": "public"})
    assert lenient(w) == [] and "by a of the same pool" in findings(w)[1].found
    assert [one["session_reuse"] for one in (await w.api.get(GATEWAYS))["gateways"]] == ["required"] * 2
    assert (await w.api.do("PATCH", f"{GATEWAYS}/a", {"require_session_reuse": False}))["pool"] == "public"
    assert lenient(w) == ["a", "b"]


async def test_a_bad_request_changes_nothing(w):
    await w.add()
    before = w.machine.gateways.all()
    for name, body, status in (
        ("dmz1", {}, 400),
        ("dmz1", {"address": "192.0.2.1", "pool": "a b"}, 400),
        ("other", REQUIRE, 404),
    ):
        assert (await w.api.refused("PATCH", f"{GATEWAYS}/{name}", body))[0] == status
    assert w.machine.gateways.all() == before
