"""Every fuzz target, alive and quiet: the seeds, and the same mutants of them each time (./scripts/fuzz does more)."""

from __future__ import annotations

import time
from collections.abc import Iterator

import msgpack
import pytest
import trio

from raftmft.core.commands import Mkdir
from raftmft.wire import link
from raftmft.wire.worker.names import ListDirectory
from raftmft.wire.worker.routing import Routes
from tests.fuzz import links
from tests.fuzz.links import SESSION, UPLOAD
from tests.fuzz.mutate import mutants
from tests.fuzz.sftp import HOUSE
from tests.fuzz.soak import usage
from tests.fuzz.target import MAX_CPU_S, Target, for_choice
from tests.fuzz.targets import TARGETS
from tests.support.node.serving import served
from tests.support.tiers import scaled

COUNTS = {
    "cms": 800,
    "session": 150,
    "scp": 150,
    "link": 800,
    "sftp": 800,
    "pgp": 800,
    "https": 800,
    "zip": 500,
    "as2": 500,
    "mdn": 1000,
}
"""These do more for each input than the others, which get DEFAULT_COUNT."""
DEFAULT_COUNT = 4000
SHARE = scaled(0.5, 1.0)
"""The part of each count that is run."""
MAX_GROWTH_MIB = 30


@pytest.fixture(scope="module", autouse=True)
def house() -> Iterator[None]:
    yield
    HOUSE.close()


@pytest.mark.slow
@pytest.mark.parametrize("target", TARGETS.values(), ids=list(TARGETS))
def test_mutated_inputs_cause_no_unexpected_error_slowdown_or_leak(target: Target) -> None:
    before = {}
    slowest_s = 0.0
    count = int(SHARE * COUNTS.get(target.name, DEFAULT_COUNT))
    for number, data in enumerate(mutants(target.seeds(), count, 6)):
        if number == count // 4:
            before = usage()
        began = time.process_time()
        try:
            target.run(data)
        except Exception as error:
            raise AssertionError(f"{target.name} {data!r}") from error
        slowest_s = max(slowest_s, time.process_time() - began)
    after = usage()
    assert slowest_s < MAX_CPU_S
    assert after["mib"] < before["mib"] + MAX_GROWTH_MIB and after["fds"] <= before["fds"] + 5


INFINITY = float("inf")
FOUND = [
    ("link", [0, 1, "load", [0, INFINITY, 0, 0, []], "", {}]),
    ("link", [0, 1, "fs.symlink", [SESSION, [b"a"], 1 << 62], "", {}]),
    ("link", [0, 1, "fs.checkpoint", [SESSION, UPLOAD, [], [5, 0, 1 << 62]], "", {}]),
    ("link", [0, 1, "fs.list", [SESSION, [], [[]], 5, False], "", {}]),
]


@pytest.mark.parametrize(("name", "value"), FOUND, ids=lambda value: str(value)[:40])
def test_earlier_findings_stay_fixed(name: str, value: list[object]) -> None:
    """Each of these, said by a worker, ended its node."""
    assert link.parse(value)
    TARGETS[name].run(for_choice(1, msgpack.packb(value)))


def test_a_directory_page_is_bounded_even_if_a_worker_sends_a_negative_limit() -> None:
    node = links.Node(links.fresh_folder())
    for name in (b"x", b"y", b"z"):
        node.world.ok(Mkdir(SESSION, (name,), None))

    page = trio.run(served, Routes(node.files), node.worker(), ListDirectory(SESSION, (), None, limit=-9))
    assert [row[0] for row in page.rows] == [b".", b"..", b"x"]
    node.world.machine.close()
