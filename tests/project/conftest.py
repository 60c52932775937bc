"""Remembers all tests that a run has found, for test_suite_coverage.py."""

import pytest

from tests.support.suite import collection


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]):
    config.stash[collection.FOUND] = list(items)
    return (yield)
