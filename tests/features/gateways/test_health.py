"""A member reports the state of each gateway, and what revoking it would do."""

from __future__ import annotations

import pytest

from raftmft.core import commands as c
from raftmft.core.gateways.registry import TOKEN_LIFETIME_MS
from raftmft.errors import NoQuorum
from raftmft.features.gateways.health import SETTLING_MS, SHAPE
from raftmft.features.gateways.link import GatewayLinkState
from raftmft.node.config.impact import Impact
from raftmft.wire.gateway import Report
from tests.support.node.api_world import Client, bearer
from tests.support.node.gateways_world import GATEWAYS

pytestmark = pytest.mark.slow


def reported(w, later_ms=SETTLING_MS):
    """The state of the only gateway, the kinds of attention, and the doctor's verdict."""
    status = {}
    now_ms = w.now_ms + later_ms
    w.feature.extend_status(status, now_ms)
    ((gateway,), (finding,)) = status["gateways"], w.feature.findings(now_ms)
    assert gateway.keys() == SHAPE.keys()
    return gateway["state"], [entry.kind for entry in w.feature.attention(now_ms)], finding.verdict


async def test_an_unused_token_needs_attention_once_it_has_expired(w):
    await w.add()
    w.links["dmz1"] = GatewayLinkState(False, "connection refused", w.now_ms, None)
    assert reported(w) == ("pending", [], "ok")
    assert reported(w, TOKEN_LIFETIME_MS) == ("expired", ["expired-gateways"], "warning")


async def test_a_lost_link_needs_attention_after_a_moment_and_keeps_the_counter(w):
    w.enroll(await w.add())
    w.connect(connections=7)
    assert reported(w) == ("connected", [], "ok")
    assert dict(w.feature.measure_labeled())["dmz1"]["gateway_connections"] == 7
    w.links["dmz1"] = GatewayLinkState(False, "connection refused", w.now_ms, None)
    assert reported(w, 0)[:2] == ("unreachable", [])
    assert reported(w) == ("unreachable", ["unreachable-gateways"], "warning")
    assert dict(w.feature.measure_labeled()) == {
        "dmz1": {"gateway_connected": 0, "gateway_members": 0, "gateway_connections": 0, "gateway_refused": 2}
    }
    w.trouble = NoQuorum("no quorum")
    assert (await w.api.get(GATEWAYS))["gateways"][0]["detail"].endswith("(last attempt: connection refused)")


async def test_missing_links_are_reported_only_for_live_members_that_serve_clients(w):
    w.enroll(await w.add())
    w.connect(members=["n1"])
    assert reported(w) == ("degraded", ["degraded-gateways"], "warning")
    w.dead.add("id-n2")
    w.ok(c.MemberSet("id-n3", mode="draining"))
    assert reported(w) == ("connected", [], "ok")


async def test_a_gateway_that_is_not_dialed_needs_no_attention_but_resume_warns_about_it(w):
    w.enroll(await w.add())
    assert reported(w) == ("unknown", [], "ok")
    w.ok(c.ClusterPause("/backup", "snapshot", 1, 1))
    assert reported(w) == ("paused", [], "ok")
    await w.feature.preview_resume(impact := Impact(), w.machine, w.machine.pause.current(), False, w.now_ms)
    assert "first run raftmft gateway remove dmz1" in impact.warnings[0]


async def test_the_preview_counts_the_connections_and_asks_only_for_an_enrolled_gateway(w):
    token = await w.add()
    assert not (await w.api.get("/api/v1/impact/gateway-token", name="dmz1"))["needs_confirmation"]
    w.enroll(token)
    w.connect(connections=7)
    impact = await w.api.get("/api/v1/impact/gateway-remove", name="dmz1")
    assert impact["lines"] == ["Cuts 7 client connections. Transfers in progress fail."]
    assert "No other gateway is connected." in impact["warnings"]
    assert (await w.api.refused("GET", "/api/v1/impact/gateway-remove?name=other"))[0] == 404


async def test_only_an_admin_changes_gateways_and_each_change_is_audited(w):
    w.enroll(await w.add())
    changes = [
        ("PATCH", f"{GATEWAYS}/dmz1", {"address": "Gw.example.org:1"}),
        ("POST", f"{GATEWAYS}/dmz1/token"),
        ("DELETE", f"{GATEWAYS}/dmz1"),
    ]
    operator = Client(w.feature.operations(), bearer("operator"))
    operator.token = "secret"
    assert (await operator.refused("POST", GATEWAYS, {"name": "a", "address": "a"}))[0] == 403
    for change in changes:
        assert (await operator.refused(*change))[0] == 403
        await w.api.do(*change)
    texts = [text for (text,) in w.machine._db.execute("SELECT target FROM audit WHERE target LIKE 'gateway %'")]
    assert [text.split()[1] for text in texts] == ["add", "enroll", "set", "token", "remove"]
    assert texts[2] == "gateway set dmz1: 192.0.2.10:7030 -> gw.example.org:1"


async def test_a_missing_or_broken_pool_needs_attention(w):
    def attention(later_ms=SETTLING_MS, **reported):
        report = Report("1.0", ("n1", "n2", "n3"), ports={"ftps": 21}, passive_ports="61000-61999", **reported)
        w.links.update(dict.fromkeys("ab", GatewayLinkState(True, "", w.now_ms, report)))
        return "".join(entry.text for entry in w.feature.attention(w.now_ms + later_ms))

    for number, name in enumerate("ab", 1):
        w.enroll(await w.add(name, f"192.0.2.{number}"), name.encode())
    assert not attention() and "raftmft gateway set b --pool public" in attention(outcomes={"timed_out": 5})
    for name in "ab":
        await w.api.do("PATCH", f"{GATEWAYS}/{name}", {"pool": "public"})
    assert "a cannot forward to the gateway b" in attention()
    assert not attention(0) and not attention(peers=("a", "b"))
