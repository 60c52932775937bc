"""A transfer has a true state for each of its rules, and is found by them. Real commands write the records."""

import json
import random
from itertools import product

import pytest
import trio
from click.testing import CliRunner

from raftmft.cli.transfers.transfer import transfer
from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_6
from raftmft.core.levels import CURRENT
from raftmft.core.rules.destinations.commands import ConnectionPause
from raftmft.core.rules.reruns.commands import ResentFile, SelectionResend
from raftmft.features.audit.reading import AuditReader
from raftmft.features.rules.batches import BatchScheduler
from raftmft.features.rules.reruns.resends import ResendApi
from raftmft.features.transfers import blocks, sums
from raftmft.features.transfers.api import TransfersApi
from raftmft.features.transfers.indexing.values import UNDELIVERED
from raftmft.features.transfers.service import Transfers
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import ReplicatedState
from tests.support.core.machine_world import WAIT_MS, World, path
from tests.support.core.transfers_world import Indexed
from tests.support.node import indexed_node
from tests.support.node.api_world import Client
from tests.support.node.indexed_node import LIST

pytestmark = pytest.mark.slow


class Site(Indexed):
    """It has the connections "bank" and "tax (EU)". It is also the epoch and the chunk store of its API."""

    serve_commands = indexed_node.Node.serve_commands

    def __init__(self, folder):
        super().__init__(folder / "state.db")
        state = ReplicatedState(self.machine)
        self.service = Transfers(folder / "transfers.db", state, self.barrier, AuditReader(self.machine.path, None))
        self.api = Client(
            [*TransfersApi(state, self.service).operations(), *ResendApi(state, self, self.service, self).operations()]
        )
        for name in ("bank", "tax (EU)"):
            self.ok(c.ConnectionSet(name, json.dumps({"url": "sftp://u@partner.example"})))

    async def barrier(self):
        pass

    async def value(self, command):
        return value_of(self.apply(command))

    async def require(self, content, what):
        pass

    def pushing(self, name, *connections, **terms):
        actions = [{"line": f"push connection='{one}'", "sealed": ""} for one in connections]
        self.rule(name, actions=actions, **terms)

    def push(self, number, connection="bank", answer="stored as /in/a", error="", delay_ms=0, suffix=""):
        self.now_ms += WAIT_MS + 1
        label = f"push to sftp://u@partner.example (connection {connection}){suffix}"
        self.ok(c.EventAttempt(number, self.machine.events.get(number).turn, error, delay_ms, label, error or answer))

    async def listed(self, **query):
        return (await self.api.get(LIST, limit=1000, **query))["transfers"]

    async def names(self, **query):
        return [one["name"] for one in await self.listed(**query)]

    async def shown(self, name="a"):
        """Returns a transfer with its timeline, which must agree with the list."""
        (row,) = await self.listed(name=name, kind="upload")
        shown = await self.api.get(f"{LIST}/{row['id']}")
        assert (shown["delivery"], shown["deliveries"]) == (row["delivery"], row["deliveries"])
        return shown

    async def states(self, name="a"):
        """Returns the worst state, and then "RULE STATE RESEND" for each rule."""
        shown = await self.shown(name)
        return [
            shown["delivery"],
            *(f"{one['rule']} {one['state']} {one['resend']}".strip() for one in shown["deliveries"]),
        ]

    async def resend(self, name="a", **body):
        await self.api.do("POST", f"{LIST}/{(await self.shown(name))['id']}/resend", body)
        return self.machine.events.page()[0].id

    async def resend_to(self, connection):
        """Resends every upload to one connection, in one entry. Returns the new events."""
        uploads = self.transfers()
        files = [
            ResentFile(
                key=one.key,
                user=one.user,
                location=one.location,
                size=one.size,
                digest=one.digest,
                version=one.record_index,
                time_ms=one.time_ms,
                arrival=one.record_index,
            )
            for one in uploads
        ]
        self.ok(
            SelectionResend(
                transfer=uploads[0].id,
                transfers=tuple(one.id for one in uploads),
                connection=connection,
                rule="r",
                rule_version=self.machine.rules.all["r"].version,
                files=tuple(files),
            )
        )
        return [event.id for event in self.machine.events.page(state="waiting")]


@pytest.fixture
def site(tmp_path, monkeypatch, request):
    """After each test, the index must equal one that was built in other batches."""
    monkeypatch.setattr(blocks, "BLOCK_RECORDS", 16)
    if hasattr(request, "param"):
        monkeypatch.setattr(Site, "rise", lambda self: World.rise(self, request.param))
    site = Site(tmp_path)
    yield site
    site.check_batches(monkeypatch)
    site.db.close()


@pytest.mark.parametrize("site", [RELEASE_0_6, CURRENT.newest], indirect=True)
async def test_a_transfer_waits_while_a_chained_push_is_paused(site):
    site.rule("archive", actions=[{"line": "copy to=/:g/", "sealed": ""}], folders=["f"])
    site.pushing("to-bank", "bank", folders=["g"])
    site.ok(ConnectionPause("bank", True))
    site.send("f/a")
    assert await site.states() == ["waiting", "archive waiting"]
    site.act(1, "copy", "/:g/a")
    assert await site.states() == ["waiting", "archive done", "to-bank waiting"]
    last = (await site.shown())["timeline"][-1]
    assert (last["text"], last["event"]) == ("Rule to-bank waits for connection bank, which is paused", 2)
    site.push(2)
    assert await site.states() == ["done", "archive done", "to-bank done"]


async def test_a_delivery_follows_the_holds_retries_and_rule_of_its_event(site):
    site.pushing("r", "bank")
    site.send("a")
    site.pushing("r", "bank", enabled=False)
    assert await site.states() == ["held", "r held"]
    assert (await site.shown())["deliveries"][0]["cause"] == "waits for rule r, which is disabled"
    site.pushing("r", "bank")
    site.push(1, error="the server is busy", delay_ms=1000)
    assert await site.states() == ["retrying", "r retrying"]
    site.push(1, error="the outcome is unknown; ask the partner")
    assert await site.states() == ["unknown", "r unknown"]
    assert await site.names(failed="true") == await site.names(undelivered="true") == ["a"]
    assert sums.count(site.indexed(), 0, 1000).undelivered == 1
    site.pushing("r", "tax (EU)")
    site.ok(c.EventRetry((1,)))
    assert await site.states() == ["waiting", "r waiting"]
    assert (await site.names(connection="bank"), await site.names(connection="tax (EU)")) == ([], ["a"])


async def test_a_delivery_that_is_confirmed_after_a_restore_has_reached_its_connection(site):
    site.pushing("r", "bank")
    site.send("a")
    site.ok(c.ClusterPause("backup", "snapshot", site.now_ms, site.index))
    site.ok(c.ClusterResume())
    assert await site.states() == ["unknown", "r unknown"]
    site.ok(c.EventsConfirm((1,), "root"))
    site.ok(c.EventAttempt(1, site.machine.events.get(1).turn, answer="not repeated"))
    assert await site.states() == ["done", "r done"]
    assert await site.names(connection="bank") == ["a"]


async def test_only_a_finished_and_visible_upload_can_match_no_rule(site):
    site.pushing("r", "bank", names="*.csv")
    site.send("a")
    site.fetch("a")
    site.send("b.csv.filepart")
    site.publish(site.ann, site.begin(site.ann, "open.csv", truncate=True)["upload"], 5, goes_on=True)
    site.send("withdrawn.csv")
    site.ok(c.Remove(site.ann, path("withdrawn.csv")))
    site.report("/refused", "quota")
    assert [one["delivery"] for one in await site.listed()] == [""] * 5 + ["none"]
    assert (await site.shown())["timeline"][-1]["text"] == "No rule has matched this upload"


@pytest.mark.parametrize("site", [RELEASE_0_6], indirect=True)
async def test_an_old_log_does_not_say_that_no_rule_matched(site):
    site.send("a")
    World.rise(site)
    site.send("b", 10, site.login("ann"))
    assert [one["delivery"] for one in await site.listed()] == ["none", ""]


async def test_a_resend_can_complete_a_delivery_but_cannot_undo_it(site):
    site.pushing("r", "bank")
    site.send("a")
    site.push(1, error="refused")
    site.ok(c.EventRetry((1,), drop=True))
    assert await site.states() == ["failed", "r failed"]
    first = await site.resend()
    assert await site.states() == ["waiting", "r waiting"]
    site.push(first)
    assert await site.states() == ["done", "r done"]
    second = await site.resend()
    assert (await site.shown())["timeline"][-1]["text"] == "The resend through rule r has not finished"
    site.push(second, error="refused")
    assert await site.states() == ["done", "r done failed"]
    assert await site.names(undelivered="true") == await site.names(failed="true") == []


async def test_a_resend_to_one_connection_leaves_the_file_undelivered_to_the_others(site):
    site.pushing("r", "bank", "tax (EU)")
    site.send("a")
    site.push(1, error="refused")
    site.ok(c.EventRetry((1,), drop=True))
    results = []
    for connection in ("bank", "tax (EU)"):
        (number,) = await site.resend_to(connection)
        for step in ("bank", "tax (EU)"):
            site.push(number, step) if step == connection else site.attempt(number)
        results.append((await site.states(), await site.names(connection=connection, undelivered="true")))
    assert results == [(["failed", "r failed"], []), (["done", "r done"], [])]


async def test_resends_of_one_path_in_one_entry_belong_to_their_own_transfers(site):
    site.policy(versions=2)
    site.pushing("r", "bank")
    for number in (1, 2):
        site.send("f/a", number)
        site.push(number)
    await site.resend_to("bank")
    assert [(one["size"], one["deliveries"][0]["event"]) for one in await site.listed()] == [(2, 4), (1, 3)]


async def test_the_files_of_a_moved_directory_wait_in_their_open_batch(site):
    site.pushing("r", "bank", batch_marker="*.done", folders=["f"])
    site.ok(c.Mkdir(site.ann, path("new")))
    site.send("new/a")
    site.send("new/b")
    site.now_ms += WAIT_MS + 1
    site.ok(site.move("new", "f/new"))
    assert await site.names(connection="bank", undelivered="true") == ["b", "a"]


async def test_a_file_is_undelivered_only_to_the_connections_with_a_remaining_push(site):
    site.pushing("r", "bank", "tax (EU)", "bank")
    site.send("a")
    pending = []
    for connection in ("bank", "tax (EU)", "bank"):
        site.push(1, connection)
        pending.append([name for name in ("bank", "tax (EU)") if await site.names(connection=name, undelivered="true")])
    assert pending == [["bank", "tax (EU)"], ["bank"], []]


async def test_the_files_of_a_batch_share_its_state(site):
    site.pushing("r", "bank", batch_marker="*.done")
    site.send("f/a")
    site.send("f/b")
    assert await site.names(connection="bank", undelivered="true") == ["b", "a"]
    site.send("f/all.done", 0)
    site.now_ms += WAIT_MS + 1
    await BatchScheduler(site.machine, site).look(site.now_ms)
    site.push(1)
    site.push(1, error="refused")
    assert await site.states("a") == await site.states("all.done") == ["failed", "r failed"]
    assert await site.names(connection="bank", undelivered="true") == ["all.done", "b"]
    site.ok(c.EventRetry((1,)))
    assert await site.states("b") == ["waiting", "r waiting"]
    site.push(1, answer="stored as /in/b")
    site.push(1, answer="stored as /in/all.done")
    assert [one["delivery"] for one in await site.listed()] == ["done"] * 3


async def test_a_transfer_is_found_by_each_of_its_remote_names(site):
    site.pushing("r", *["bank"] * 6)
    site.send("a")
    site.push(1, answer="AS2 message 7 was confirmed", suffix=" as Pay 0.pgp")
    for number in range(1, 6):
        site.push(1, answer=f"stored as in/pay {number}.pgp")
    for name, matched in (("pay 0.pgp", "Pay 0.pgp"), ("in/pay 1*", "in/pay 1.pgp"), ("pay 5.pgp", "in/pay 5.pgp")):
        for query in ({}, {"connection": "bank"}):
            (row,) = await site.listed(name=name, **query)
            assert row["matched"] == [matched]
    assert (await site.listed(name="*a*"))[0]["matched"] == []
    assert len((await site.api.get(f"{LIST}/{row['id']}", name="pay 5.pgp"))["timeline"]) == 7


async def test_every_combination_of_filters_selects_exactly_its_rows(site):
    rng = random.Random(1)
    site.pushing("both", "bank", "tax (EU)", names="*.csv")
    site.pushing("bank", "bank", folders=["f"])
    site.rule("hook", names="1*")
    for number in range(30):
        site.send(
            f"{rng.choice(['f/', ''])}{number}.{rng.choice(['csv', 'xml'])}", 10, rng.choice([site.ann, site.bob])
        )
    pending = {}
    for event in site.machine.events.page():
        due = {"both": ["bank", "tax (EU)"], "bank": ["bank"], "hook": []}[event.rule]
        while due and rng.random() < 0.6:
            site.push(event.id, due.pop(0))
        pending[event.id] = due
    rows = await site.listed()
    choices = {
        "rule": ("both", "bank", "hook"),
        "connection": ("bank", "tax (EU)"),
        "undelivered": ("true",),
        "folder": ("f",),
        "user": ("ann",),
        "name": ("*.csv",),
    }

    def matches(row, rule, connection, undelivered, folder, user, name):
        has_delivery = any(
            rule in (None, one["rule"])
            and connection in (None, *(pending[one["event"]] if undelivered else one["connections"]))
            and (not undelivered or one["state"] in UNDELIVERED)
            for one in row["deliveries"]
        )
        return (
            (has_delivery or not (rule or connection or undelivered))
            and (not folder or row["location"].startswith("/:f/"))
            and user in (None, row["user"])
            and (not name or row["name"].endswith(".csv"))
        )

    for values in product(*((None, *some) for some in choices.values())):
        query = {key: value for key, value in zip(choices, values, strict=True) if value}
        assert await site.names(**query) == [row["name"] for row in rows if matches(row, *values)], query


async def test_an_unknown_name_is_an_error_unless_it_has_a_history(site):
    site.pushing("r", "bank")
    site.send("a")
    site.push(1)
    site.ok(c.RuleSet("r", "", site.machine.rules.all["r"].version))
    assert await site.names(rule="r") == ["a"]
    assert await site.names(rule="r", undelivered="true") == await site.names(connection="tax (EU)") == []
    for kind in ("rule", "connection"):
        status, error = await site.api.refused("GET", f"{LIST}?{kind}=typo&undelivered=true")
        assert (status, error.partition(",")[0]) == (404, f"there is no {kind} typo")


async def test_a_manager_sees_the_state_but_no_rule_connection_or_remote_name(site, monkeypatch):
    site.pushing("secret", "bank", "tax (EU)")
    site.send("a")
    site.push(1, answer="stored as hidden.pgp")
    monkeypatch.setattr("raftmft.core.identity.managers.Managers.part_of", lambda *_: {"ours"})
    monkeypatch.setattr("raftmft.core.identity.managers.Managers.has", lambda *_: True)
    shown = await site.api.get(f"{LIST}/{site.transfers()[0].id}")
    assert shown["delivery"] == "waiting"
    assert not [word for word in ("secret", "bank", "hidden") if word in json.dumps(shown)]
    assert await site.names(user="ann", undelivered="true") == ["a"]
    assert await site.names(user="ann", name="hidden.pgp") == []
    assert (await site.api.refused("GET", f"{LIST}?connection=bank"))[0] == 403


def test_the_commands_show_causes_and_resends(site, monkeypatch):
    def run(line):
        return CliRunner().invoke(transfer, line, env={"RAFTMFT_DATA_DIR": "."}, catch_exceptions=False).stdout

    site.serve_commands(monkeypatch)
    site.pushing("r", "bank")
    site.ok(ConnectionPause("bank", True))
    site.send("a")
    assert "rule r: waits for connection bank, which is paused" in run("list --undelivered --rule r --connection bank")
    site.push(1)
    site.push(trio.run(site.resend), error="refused")
    assert "done (resend failed)" in run("list")
    assert "rule:     r to bank: done, resend failed [event 2]: refused" in run(f"show {site.transfers()[0].id}")
