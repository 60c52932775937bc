"""Decisions about rules, jobs and AS2 partners that `apply` makes only when it replays an old log."""

import json
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.as2.profiles import Identity, Partner
from raftmft.core.levels import EVENT_ORDER, RELEASE_0_4, RELEASE_0_5
from raftmft.core.outcome import Code
from raftmft.features.rules.specs import DEFAULTS
from tests.support.core.pulls_world import SETTINGS
from tests.support.node.api_world import World

pytestmark = pytest.mark.slow


def test_below_level_7_the_record_of_a_new_rule_has_no_details(tmp_path):
    world = World(tmp_path)
    world.rise(EVENT_ORDER)
    world.ok(c.RuleSet("r", json.dumps(DEFAULTS | {"on": ["upload"], "actions": [{"line": "delete", "sealed": ""}]})))
    assert world.machine.catalog.rows("SELECT target FROM audit WHERE target LIKE 'rule%'") == [("rule add r",)]


def test_a_job_with_exclusions_is_refused_below_level_14(tmp_path):
    world = World(tmp_path)
    world.rise(RELEASE_0_4)
    world.ok(c.UserAdd(SETTINGS.user))
    world.ok(c.ConnectionSet("bank", json.dumps({"url": "sftp://u@bank.example"})))
    command = c.PullJobSet("in", 0, replace(SETTINGS, exclude=("old",)).encode())
    assert not world.apply(command).ok
    world.rise(RELEASE_0_5)
    assert world.apply(command).ok


def test_a_partner_with_the_requested_mic_is_refused_below_level_15(tmp_path):
    world = World(tmp_path)
    world.rise(RELEASE_0_5)
    world.ok(c.As2ProfileSet("identity", "us", Identity("us", 0, "US").spec()))
    partner = Partner("acme", 0, "ACME", identity="us", requested_mic=True)
    assert world.apply(c.As2ProfileSet("partner", "acme", partner.spec())).rejection.code == Code.CONFLICT
    world.ok(c.As2ProfileSet("partner", "acme", replace(partner, requested_mic=False).spec()))
