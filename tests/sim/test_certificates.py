"""No sequence of wrong clocks and outages locks a member out or lets an excluded host in (certificates.py)."""

from pathlib import Path

import pytest

from tests.sim.certificates import World
from tests.support.steady_clock import steady_clock  # noqa: F401
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(scaled(3, 42)))
async def test_members_reconnect_and_renew_and_excluded_hosts_stay_out(tmp_path: Path, seed: int) -> None:
    await World(tmp_path, seed).run()
