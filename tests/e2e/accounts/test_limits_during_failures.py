"""Limits on sessions and files hold, and lock nobody out, while a node is dead, hung or cut off."""

import asyncio
import os
import signal

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.cluster.partner_accounts import Partners

pytestmark = pytest.mark.contract(8)

PATIENT_LOGIN = {"node.auth.session_limits.WAIT_LIMIT_S": 25.0}
"""A busy machine needs longer to declare a node dead. The timing soak checks that the production value is enough."""


@pytest.fixture
def p(cluster):
    partners = Partners(cluster, "partner")
    cluster.settle()
    with partners.runner:
        yield partners
        partners.leave()


@pytest.mark.parametrize("fault", [pytest.param("leader", marks=pytest.mark.soak), "partition"])
def test_limits_hold_while_the_leader_changes_or_is_cut_off(p, fault):
    p.set("group", max_sessions=8)
    p.set("folder", quota_bytes=2500, max_files=2)
    six = p.rush()
    leader = p.cluster.leader()
    other = next(name for name in p.cluster.names if name != leader)
    if fault == "partition":
        p.cluster.settle()  # a drill is refused while a member is suspect
        p.ask("POST", f"members/{leader}/fault", leader, kind="partition", seconds=2)
        wait_for("the partition", lambda: " drill: " in (p.cluster.folder / f"{leader}.log").read_text())
    harm = (
        []
        if fault == "partition"
        else [asyncio.to_thread(p.cluster.run, "member", "transfer-leader", other, check=False)]
    )

    async def put(number, connection):
        async with (await connection.start_sftp_client()).open(f"/s/{number}", "wb") as file:
            await file.write(bytes(1000))
        return "put"

    done = p.at_once([*harm, *(put(*one) for one in enumerate(six)), *map(p.connect, p.cluster.names * 2)])
    p.leave()
    p.cluster.settle()
    assert done.count("put") <= p.ask("GET", f"folders/{p.name}", other)["files"] <= 2
    live = most = 0
    for record in sorted(
        (one for user in p.users for one in p.cluster.audit("--user", user, node=other)), key=lambda one: one["index"]
    ):
        live += (record["kind"] == "login") - (record["kind"] in ("logout", "session_expired", "session_killed"))
        most = max(most, live)
    assert 6 <= most <= 8


@pytest.mark.timed
@pytest.mark.timings(PATIENT_LOGIN)
def test_a_session_on_a_dead_node_does_not_count_toward_the_limit(p):
    dead, alive = sorted(set(p.cluster.names) - {p.cluster.leader()})
    p.set("user", max_sessions=1)
    assert p.rush([p.name], [dead]) and [one["member"] for one in p.sessions()] == [dead]
    p.cluster.kill(dead)
    assert p.rush([p.name], [alive])


@pytest.mark.timed
@pytest.mark.timings(PATIENT_LOGIN)
@pytest.mark.parametrize(
    "is_at_same_node",
    [pytest.param(True, id="where it was served", marks=pytest.mark.soak), pytest.param(False, id="at the third node")],
)
def test_a_session_relayed_by_a_hung_node_does_not_count_toward_the_limit(p, is_at_same_node):
    leader = p.cluster.leader()
    relay, serving = sorted(set(p.cluster.names) - {leader})
    p.cluster.pin(relay, serving)
    assert p.rush([p.name], [relay]) and [one["member"] for one in p.sessions()] == [serving]
    p.set("user", max_sessions=1)
    os.kill(p.cluster.pid(relay), signal.SIGSTOP)  # as after a power cut, no connection is closed
    try:
        assert p.rush([p.name], [serving if is_at_same_node else leader])
    finally:
        os.kill(p.cluster.pid(relay), signal.SIGCONT)
