"""Inspection rules and held files in the state machine."""

from __future__ import annotations

import json

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.inspection.verdicts import TOO_LARGE
from raftmft.core.rules.commands import RuleSet
from raftmft.core.rules.registry import READ_HERE
from tests.support.core.machine_world import content

BAD = Verdict((), "scan", "a virus")
DOUBT = Verdict((), "scan", "10.0.0.1 is down", True)
UNSCANNABLE = Verdict((), "scan", f"{TOO_LARGE}: 10.0.0.1 answered 413", True)
NONE = Verdict()


def rule(w, name="scan", on="inspect", **spec):
    """Gives the verdict by which it accepts."""
    before = w.machine.rules.all.get(name)
    w.ok(RuleSet(name, json.dumps({**READ_HERE, "on": [on], "actions": [{}], **spec}), before.version if before else 0))
    return Verdict((w.index,))


def close(w, name, verdict=NONE, *, truncate=True, goes_on=False):
    upload = w.begin(w.ann, name, truncate=truncate)["upload"]
    w.checkpoint(w.ann, upload, 5)
    return ScreenedPublish(w.ann, upload, content(20), w.placement, "d", c.Attrs(), 0, goes_on, verdict)


def hold(w, name):
    w.ok(close(w, name))
    return w.index
