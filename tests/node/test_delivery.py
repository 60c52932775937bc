"""A node's part of rules, in virtual time: what it takes as a rule, how it retries, and what its clock tells."""

from types import SimpleNamespace

import pytest
import trio
from api_world import MEMBERS, NOW_MS, Client, World

from raftmft.core import commands as c
from raftmft.core.errors import NoQuorum
from raftmft.core.features import FIFTH
from raftmft.core.tenant_commands import Arrange
from raftmft.core.tenants.terms import Change, encode
from raftmft.node.actions.base import PLACEHOLDERS, Failed, Kind
from raftmft.node.actions.files import target_of
from raftmft.node.admin.rules import RulesApi
from raftmft.node.evidence.reading import AuditReader
from raftmft.node.keys.vault import Vault
from raftmft.node.rules import delivery, specs
from raftmft.node.rules.attempt import Services
from raftmft.node.rules.watch import Watch

RULES, DAY_MS = "/api/v1/rules", 86_400_000


@pytest.fixture
def w(tmp_path, monkeypatch):
    async def perform(options, job):
        world.tried.append((job.key, options["secret"]))
        await world.behave()

    for kinds in (specs.ACTIONS, specs.KINDS):
        monkeypatch.setitem(kinds, "try", Kind({"secret": ""}, len, None, perform, ("secret",)))
    world = World(tmp_path)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"nonce", "1", FIFTH))
    world.ok(c.FeatureRaise(FIFTH))
    world.ok(c.UserAdd("ann"))
    vault, world.tried = Vault(world.state, world, lambda: bytes(32)), []
    world.api = Client(RulesApi(world.state, world, vault, AuditReader(world.machine.path, None)).operations())
    world.deliver = delivery.Delivery("id-n1", world.state, Services(world.machine, world, vault, None, None, None)).run
    return world


async def rule(w, **fields):
    await w.api.do("POST", RULES, {"name": "r", "on": ["login"], "actions": ["try secret='hush now'"], **fields})


@pytest.mark.parametrize(("fields", "says"), [
    ({"on": []}, "is on some"), ({"actions": []}, "actions"), ({"actions": ["fly"]}, "known are"),
    ({"actions": ["move"]}, "needs to="), ({"actions": ["move to='a"]}, "quotes"), ({"folders": ["f"]}, "no folder"),
    ({"actions": ["move to={{nmae}}"]}, "no placeholder"), ({"actions": ["move to=../a"]}, "without . and .."),
    ({"on": ["login"]}, "needs a file"), ({"on": ["login"], "names": "*"}, "can meet"),
    ({"on": ["schedule"], "schedule": "61 * * * *"}, "no schedule"), ({"actions": ["try secret=HIDDEN"]}, "again")])
async def test_a_rule_that_could_not_work_gets_one_line(w, fields, says):
    status, line = await w.api.refused("POST", RULES, {"name": "r", "on": ["upload"], "actions": ["delete"], **fields})
    assert status == 400 and says in line


def test_no_name_leads_a_target_elsewhere():
    facts = dict.fromkeys(PLACEHOLDERS, "") | {"file": "/ann/d/x", "name": "{{user}}", "detail": "../a", "stem": ".."}
    assert target_of("{{detail}}/", facts) == "/ann/d/.._a/{{user}}"
    assert target_of("/{{folder}}/bob/x", facts) == "/_/bob/x"
    with pytest.raises(Failed):
        target_of("/:f/{{stem}}/x", facts)


async def test_a_receiver_that_hangs_is_tried_with_growing_delays_and_given_up(w, nursery, autojump_clock):
    await rule(w, attempts=4, parallel=2)
    await w.api.do("PATCH", f"{RULES}/r", {"actions": (await w.api.get(f"{RULES}/r"))["actions"]})
    w.behave = trio.sleep_forever
    for member in ("id-n1",) * 3 + ("id-n2",):
        w.login("ann", member)
    nursery.start_soon(w.deliver)
    await trio.sleep(29)
    assert sorted(w.tried) == [("c0ffee-1-1", "hush now"), ("c0ffee-2-1", "hush now")]
    assert "hush" not in str(w.commands)
    await trio.sleep(400)
    *delays, last = (one.delay_ms for one in w.commands if getattr(one, "event", 0) == 1)
    assert 1000 <= delays[0] <= 2000 <= delays[1] <= 4000 <= delays[2] <= 8000 and last == 0
    assert [event.state for event in w.machine.events.page()] == ["waiting", "failed", "failed", "failed"]


async def test_without_a_quorum_nothing_is_begun_or_repeated(w, nursery, autojump_clock):
    async def lose_the_quorum():
        w.trouble = NoQuorum("no quorum")

    await rule(w)
    w.login("ann")
    w.behave = lose_the_quorum
    await lose_the_quorum()
    nursery.start_soon(w.deliver)
    for expected in ((0, 0), (1, 0), (1, 1)):
        await trio.sleep(60)
        assert (len(w.tried), w.machine.rules.counts()["done"]) == expected
        w.trouble = None


async def test_one_leader_after_another_tells_once(w):
    await rule(w, on=["schedule", "expiry", "member-down"], schedule="30 6 * * * Europe/Berlin")
    w.ok(Arrange(encode([Change("set", "user", "ann", {"expires": "2023-12-01T00:00:00Z"})])))
    driver = SimpleNamespace(status=lambda: SimpleNamespace(role="leader", contacts={}))
    down = {"id-n2": 5.0}
    for days, dead in ((0, {}), (1, down), (1, down), (-9, {}), (4, {}), (4, down), (4, down)):
        await Watch(w.machine, w, driver, dead.copy, dict).look(NOW_MS + days * DAY_MS)
    assert [event.facts["detail"] for event in w.machine.events.page()][::-1] == [
        "2023-11-15T05:30:00Z", "the member n2 is down", "the account ann ends at 2023-12-01T00:00:00Z",
        "2023-11-18T05:30:00Z", "the member n2 is down"]
    assert "id-n2" not in w.machine.events.owners()
