"""Marks the end-to-end tests. Their clusters are in tests/support/cluster/fixtures.py, since the panel's tests use them
too.
"""

from __future__ import annotations

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.e2e)
