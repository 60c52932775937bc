"""Certificates that version 0.4.0 issued with a clock that was ahead lock nobody out after an upgrade."""

from pathlib import Path

import pytest

from raftmft.cluster import certificates
from raftmft.cluster.renewing import utc
from raftmft.node.members.rollover import DAY_MS
from tests.sim.certificates import START_MS, World
from tests.support.steady_clock import steady_clock  # noqa: F401

pytestmark = pytest.mark.slow

SEED = 14
"""Its cluster was created with a clock that was 20 years ahead."""


async def test_members_connect_with_certificates_that_are_not_valid_yet_and_renew_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def are_valid() -> set[bool]:
        return {certificates.begins_at(member.issued().certificate) <= utc(START_MS) for member in world.members}

    with monkeypatch.context() as patch:
        patch.setattr(certificates, "_MEMBERS_BEGIN", utc(START_MS + 7299 * DAY_MS))  # as 0.4.0 dates them
        world = World(tmp_path, SEED)
    assert are_valid() == {False}
    await world._check_recovery()
    assert are_valid() == {True}
