"""Fixtures of the state machine's tests."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.core.machine_world import World, open_machine
from tests.support.core.rules_world import Ruled
from tests.support.core.tenant_world import Tenants


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """A bootstrapped cluster of three members, without users."""
    world = World(tmp_path / "state.db")
    yield world
    world.machine.close()


@pytest.fixture(scope="session")
def tenants_template() -> Tenants:
    return Tenants(":memory:")


@pytest.fixture(scope="session")
def ruled_template() -> Ruled:
    world = Ruled(":memory:")
    other = open_machine(":memory:")
    other.apply_batch(world.entries)  # `replayed` does not raise the level within a batch
    assert other.digest() == world.machine.digest()
    return world


@pytest.fixture
def w(tmp_path: Path, tenants_template: Tenants) -> Iterator[Tenants]:
    """The same with two users, a group and two folders."""
    world = tenants_template.copied(tmp_path / "state.db")
    yield world
    world.machine.close()


@pytest.fixture
def r(ruled_template: Ruled) -> Iterator[Ruled]:
    """The same with rules. Afterwards, a member that replays the log must reach the same state."""
    world = ruled_template.copied(":memory:")
    yield world
    assert world.replayed().digest() == world.machine.digest()
