"""Pushes of two arrivals to one path on real servers. Event 1 has the older file."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.rules.detached import ORIGINAL_TIME
from raftmft.features.rules import corrections
from raftmft.features.rules.actions.push import KIND
from raftmft.features.rules.attempt import Attempt
from raftmft.node.egress.errors import Failed, TargetTaken
from raftmft.outbound.remote.endpoint import SFTP, Endpoint
from tests.support.core.rules_world import Ruled
from tests.support.rules.action_world import checked, job

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]


@pytest.fixture
def r():
    return Ruled(":memory:")


def two_uploads(r, *lines):
    r.rule(folders=["f"], actions=[{"line": line} for line in lines])
    for size in (1, 2):
        r.put(r.login("ann"), "f/a", size)


@pytest.fixture
def push(r, monkeypatch):
    """Returns a function that makes one attempt, and pauses it `before` and `after` each claim."""

    async def attempt(partner, number, before=trio.lowlevel.checkpoint, after=trio.lowlevel.checkpoint, **options):
        async def claim(command):
            await before()
            value = r.ok(command)
            await after()
            return value

        async def endpoint(_name):
            return partner.endpoint

        monkeypatch.setattr(corrections, "server_of", lambda *_: partner.endpoint)
        event = r.machine.events.get(number)
        work = replace(job(data=b"%d" % number), key=str(number), machine=r.machine, endpoint=endpoint)
        if await corrections.push_in_order(
            KIND.perform,
            SimpleNamespace(value=claim),
            event,
            0,
            "push",
            checked("push", connection="c", overwrite="yes", **options),
            work,
        ):
            r.apply(c.EventAttempt(number, event.turn))

    two_uploads(r, "push")
    return attempt


@pytest.mark.parametrize("temporary", ["yes", "no"])
async def test_a_superseded_push_leaves_nothing_on_the_server(r, push, each_partner, temporary):
    await push(each_partner, 1, before=lambda: push(each_partner, 2, temporary=temporary), temporary=temporary)
    assert each_partner.files() == {"a.csv": b"2"}
    assert r.last()["outcome"].startswith("skipped")


@pytest.mark.parametrize("kind", ["sftp", "ftps"])
async def test_a_stalled_former_owner_of_an_event_cannot_overwrite_a_newer_push(r, push, kind, request):
    async def meanwhile():
        r.ok(c.EventAttempt(1, 0, "the next owner has failed", 1000))
        await push(partner, 2)

    partner = request.getfixturevalue(f"{kind}_partner")
    with pytest.raises(Failed):
        await push(partner, 1, after=meanwhile)
    assert partner.files() == {"a.csv": b"2"}


def test_equivalent_remote_paths_count_as_the_same_target():
    server = Endpoint(kind=SFTP, host="bank.example", port=22, addresses=[], user="us")
    place = corrections.remote_place(server, b"/in/a")
    assert place == corrections.remote_place(replace(server, host="BANK.example", directory="/in/"), b"a")
    assert place == corrections.remote_place(server, b"in/a") == corrections.remote_place(server, b"/home/us/in/a")
    assert place != corrections.remote_place(replace(server, user="them"), b"/in/a")


@pytest.mark.parametrize(("second", "is_withheld"), [("copy to=b file=result", False), ("copy to=b", True)])
def test_a_superseded_result_is_announced_only_if_a_later_step_delivered_it(r, second, is_withheld):
    two_uploads(r, "zip", second, "webhook url=https://erp.example")
    for number in (2, 1):
        r.convert(number, "/:g/a", number, exists="overwrite")
    assert not corrections.is_withheld(r.machine, r.machine.events.get(1))
    r.act(1, "copy", "/:g/b")
    assert corrections.is_withheld(r.machine, r.machine.events.get(1)) == is_withheld


async def test_a_push_of_another_file_waits_until_the_first_is_collected(r, push, each_partner):
    r.put(r.login("ann"), "f/b", 3)
    await push(each_partner, 2)
    with pytest.raises(Failed, match=r"a\.csv: the target has a different file, from transfer \d+ \(event 2\)"):
        await push(each_partner, 3)
    assert each_partner.files() == {"a.csv": b"2"}
    each_partner.remove("a.csv")
    await push(each_partner, 3)
    assert each_partner.files() == {"a.csv": b"3"}


@pytest.mark.parametrize("kind", [Failed, TargetTaken])
@pytest.mark.parametrize("facts", [{}, {ORIGINAL_TIME: 1}], ids=["new", "resent"])
async def test_only_a_resend_gives_up_at_once_if_its_target_is_taken(kind, facts):
    attempt = MagicMock(_name="unzip", _is_skipped=False, _may_lack_input=False, _input=AsyncMock())
    attempt._event.facts = facts
    attempt._usable = AsyncMock(return_value=attempt._event)
    attempt._perform = AsyncMock(side_effect=kind("it has failed"))
    with pytest.raises(kind) as failure:
        await Attempt.run(attempt)
    assert failure.value.final == (kind is TargetTaken and bool(facts))
