"""Tests pass timings to the objects that they create, or run in simulated time. They do not patch timing constants.

A patched constant affects every object in the process, and has no effect at all once it becomes a parameter's default.
Nodes in other processes get their timings from the mark `timings` (tests/support/cluster/injection.py).
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

TESTS = Path(__file__).parents[1]
_TIMING = r"_?[A-Z][A-Z0-9_]*_M?S"
_BY_NAME = re.compile(rf"""["'](?:raftmft[\w.]*\.)?({_TIMING})["']""")
_ASSIGNED = re.compile(rf"\b[a-z_]\w*\.({_TIMING})(?=(?:, [\w.]+)* [-+*/]?= )")
_KEYWORD = re.compile(rf"[(,] ?({_TIMING})=")


def patched_in(source: str) -> set[str]:
    """Returns the timing constants that a source names in a string or assigns, even in code for another process."""
    return {name for pattern in (_BY_NAME, _ASSIGNED, _KEYWORD) for name in pattern.findall(source)}


@pytest.mark.parametrize(
    "source, found",
    [
        ('monkeypatch.setattr(links, "LINGER_S", 0)', {"LINGER_S"}),
        ('patch("raftmft.a.b.POLL_MS", 0)', {"POLL_MS"}),
        ("patch.multiple(a, EVERY_S=0)", {"EVERY_S"}),
        ('"a.ONE_S = b.TWO_S = 1"', {"ONE_S", "TWO_S"}),
        ("a.ONE_S, a.COUNT = 1, 2", {"ONE_S"}),
        ("assert a.ONE_S == Links(linger_s=a.TWO_S).linger_s", set()),
        ('pytest.mark.timings({"node.chunks.sweep.PAUSE_S": 0.1})', set()),
    ],
)
def test_every_way_of_patching_is_recognized(source: str, found: set[str]) -> None:
    assert patched_in(source) == found


def test_no_test_patches_a_timing_constant() -> None:
    constants = {
        name
        for path in (TESTS.parent / "raftmft").rglob("*.py")
        for name in re.findall(rf"\b{_TIMING}\b", path.read_text())
    }
    found = {
        str(path.relative_to(TESTS)): names
        for path in TESTS.rglob("*.py")
        if path != Path(__file__) and (names := patched_in(path.read_text()) & constants)
    }
    assert not found
