"""A search in steps finds what one query finds, whatever the size of steps and pages."""

from itertools import product

import pytest

from raftmft.core import commands as c
from raftmft.core.audit import log as audit
from tests.support.core.machine_world import World

pytestmark = pytest.mark.slow


def test_a_paged_search_returns_each_match_exactly_once(tmp_path, monkeypatch):
    world = World(tmp_path / "state.db")
    log = world.machine.audit
    began = world.now_ms
    for number in range(40):
        world.now_ms += number % 3
        world.ok(c.LoginRefused("id-n1", tuple((f"Host{number}", f"u{n}", "wrong", 1) for n in range(number % 4))))
    assert log.search(contains="Host_") == log.search(contains="%") == ([], None), "no patterns"
    for step, limit, user, text, (since, until) in product(
        (1, 7, 1000), (1, 5), (None, "u2"), ("", "hOST1"), ((0, 99), (10, 30), (99, 100))
    ):
        monkeypatch.setattr(audit, "SEARCH_ENTRIES", step)
        found = []
        before = 1 << 40
        while before is not None:
            records, before = log.search(
                user=user, contains=text, since=began + since, until=began + until, before=before, limit=limit
            )
            assert len({record["index"] for record in records}) <= min(step, limit)
            found += records
        assert found[::-1] == [
            record
            for record in log.query(user=user, since_ms=began + since, until_ms=began + until)
            if text.lower() in (record["address"] or "").lower()
        ]
        assert bool(found) == (since < 99)
