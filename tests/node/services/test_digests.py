"""Digests from workers are kept by file version, bounded, and accepted only for the user's own present files."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftmft.node.runtime.errors import Rejected
from raftmft.node.services import digests
from raftmft.node.services.digests import MAX_ALGORITHMS, Digests
from raftmft.node.services.files import Files
from raftmft.wire.worker.reads import DigestComputed
from tests.support.core.machine_world import World

MD5 = "00" * 16


def test_the_cache_is_bounded_and_keeps_the_most_recently_used_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(digests, "MAX_FILES", 3)
    kept = Digests()
    for file in range(3):
        kept.add(file, 1, "md5", MD5)
    assert kept.known(0, 1) == {"md5": MD5} and kept.known(0, 2) == {}
    kept.add(3, 1, "md5", MD5)
    assert [bool(kept.known(file, 1)) for file in range(4)] == [True, False, True, True]
    for number in range(MAX_ALGORITHMS + 5):
        kept.add(3, 1, f"x{number}", MD5)
    assert len(kept.known(3, 1)) == MAX_ALGORITHMS


@pytest.mark.parametrize(
    ("algorithm", "digest"), [("md5", "zz" * 16), ("md5", "00"), ("md5", "00" * 99), ("x" * 999, MD5)]
)
def test_an_invalid_digest_is_refused(algorithm: str, digest: str) -> None:
    kept = Digests()
    with pytest.raises(ValueError):
        kept.add(1, 1, algorithm, digest)
    assert kept.known(1, 1) == {}


async def test_a_workers_digest_is_accepted_only_for_its_users_present_files(tmp_path: Path) -> None:
    world = World(tmp_path / "state.db")
    world.boot()
    for user in ("ann", "bob"):
        world.user(user)
    ann = world.login("ann")
    bob = world.login("bob")
    first = world.put(ann, "file")
    state: Any = SimpleNamespace(machine=world.machine, subscribe=lambda *_: None)
    files = Files(state, None, SimpleNamespace(worker_of=None), None)  # type: ignore[arg-type]
    worker: Any = SimpleNamespace(sessions={ann: "ann", bob: "bob"})

    async def tell(session: int, file: int, version: int) -> bool:
        files._digest_computed(worker, DigestComputed(session, file, version, "md5", MD5))
        return bool(files._digests.known(file, version))

    assert not await tell(bob, first["file"], first["version"])
    assert not await tell(ann, first["file"], first["version"] + 1)
    assert await tell(ann, first["file"], first["version"])
    second = world.put(ann, "file")
    assert second["file"] == first["file"] and not files._digests.known(second["file"], second["version"])
    with pytest.raises(Rejected, match="session has ended"):
        await tell(bob + 99, first["file"], second["version"])
