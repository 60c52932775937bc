"""Describes which tests a run of pytest has found and selected, for tests/project/test_suite_coverage.py."""

from __future__ import annotations

from typing import NamedTuple

import pytest

from tests.support.suite.durations import FILTER_OPTIONS

FOUND = pytest.StashKey[list[pytest.Item]]()
"""All tests of the imported files, before any is deselected (tests/project/conftest.py)."""


class Collection(NamedTuple):
    selected: dict[str, list[int]]
    """Maps the tests that pytest runs to the promises that they show."""
    found: dict[str, bool]
    """Maps every test of the imported files, also a deselected one, to whether it is marked `soak`."""


def of_session(session: pytest.Session) -> Collection:
    """Returns what the session has collected."""
    selected = {
        _name(item): [number for mark in item.iter_markers("promise") for number in mark.args] for item in session.items
    }
    found = {_name(item): bool(item.get_closest_marker("soak")) for item in session.config.stash[FOUND]}
    return Collection(selected, found)


def is_whole_part(config: pytest.Config, part: str) -> bool:
    """Returns whether this run has collected a part of the suite, without any further selection."""
    is_filtered = any(config.getoption(name, None) for name in (*FILTER_OPTIONS, "ignore", "ignore_glob"))
    return config.option.part == part and config.args_source is config.ArgsSource.TESTPATHS and not is_filtered


def _name(item: pytest.Item) -> str:
    """As the node ID, but without the group that xdist appends."""
    return f"{item.nodeid.partition('::')[0]}::{item.getmodpath()}"
