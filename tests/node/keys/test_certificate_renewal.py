"""A member renews its certificate by itself while it serves."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raftmft.cluster import certificates as certs
from raftmft.cluster.succession import chain_of, objection
from raftmft.core import commands as c
from raftmft.errors import RaftmftError
from tests.support.node.renewal_world import CLUSTER, NOW, World
from tests.support.steady_clock import GUARD_S, steady_clock  # noqa: F401

pytestmark = pytest.mark.slow


async def test_a_certificate_that_is_due_is_renewed_and_the_old_one_retired(tmp_path: Path) -> None:
    world = World(tmp_path, timedelta(days=70))
    await world.make()
    old = world.issued["b"].fingerprint
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.renewal().run)
        with trio.fail_after(GUARD_S):
            while world.listed() == {old} or len(world.listed()) != 1:
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    used = certs.load_member(world.files["b"])
    assert world.listed() == {used.fingerprint} and certs.expires_at(used.certificate) > NOW + timedelta(days=89)
    assert (
        objection(CLUSTER, "b", certs.der_of_pem(used.certificate), chain_of(used.certificate), {old: True}.get) == ""
    ), "the old one vouches for it to who was away"


async def test_a_certificate_that_is_not_due_stays_and_its_expiry_is_reported(tmp_path: Path) -> None:
    world = World(tmp_path, timedelta(days=10))
    await world.make()
    old = world.issued["b"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.renewal().run)
        with trio.fail_after(GUARD_S):
            while not world.state.machine.certificates.get(old.fingerprint).not_after_ms:  # type: ignore[union-attr]
                await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    assert certs.load_member(world.files["b"]) == old


async def test_a_commit_that_fails_leaves_the_old_pair_in_use(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(tmp_path, timedelta(days=70))
    await world.make()

    async def fails(_: c.Command) -> dict[str, Any]:
        raise RaftmftError("no")

    monkeypatch.setattr(world.epoch, "value", fails)
    with pytest.raises(RaftmftError):
        await world.renewal().renew()
    assert certs.load_member(world.files["b"]) == world.issued["b"]


async def test_a_periodic_check_during_a_renewal_does_not_retire_the_new_certificate(tmp_path: Path) -> None:
    """Listed and not yet in use, it looks like one to retire."""
    world = World(tmp_path, timedelta(days=10))
    await world.make()
    renewal = world.renewal()
    commit = world.epoch.value
    async with trio.open_nursery() as nursery:

        async def look_after_the_commit(command: c.Command) -> dict[str, Any]:
            world.epoch.value = commit
            value = await commit(command)
            nursery.start_soon(renewal.run)
            await wait_all_tasks_blocked()
            return value

        world.epoch.value = look_after_the_commit
        fingerprint = await renewal.renew()
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert world.listed() == {fingerprint} == {certs.load_member(world.files["b"]).fingerprint}
