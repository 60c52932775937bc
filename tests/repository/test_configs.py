"""A change of the passphrase locks nobody out, whenever it is interrupted and whoever uses the repository meanwhile."""

from __future__ import annotations

import itertools
import zlib
from pathlib import Path

import pytest

from raftmft.repository import keys
from raftmft.repository.configs import change_passphrase, check_identity
from raftmft.repository.errors import NoRepository, ObjectDamaged, RepositoryError, WrongPassphrase
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import cluster_key_of
from raftmft.repository.storage.base import ObjectExists, StorageError
from raftmft.repository.verify import verify
from tests.support.repository.memory import CLUSTER_KEY, MemoryStorage, back_up, blobs, flipped, names, restored

pytestmark = pytest.mark.contract(11)

OLD = "the old passphrase"
NEW = "the new passphrase"
THIRD = "a third passphrase"


class NeverReplacing(MemoryStorage):
    """Like an SFTP server without the extension posix-rename."""

    def put(self, name, data):
        if name in self.objects:
            raise ObjectExists(name)
        super().put(name, data)


@pytest.fixture(autouse=True)
def cheap_scrypt(monkeypatch):
    monkeypatch.setattr(keys, "SCRYPT_N", 2)


def created(kind=MemoryStorage):
    storage = kind()
    return storage, keys.RepositoryKeys.from_cluster(keys.create(storage, OLD).for_cluster())


def opening(storage):
    """Returns the passphrases that open any copy of the config."""
    configs = [config for name in keys.CONFIGS if keys.id_in(config := storage.objects.get(name, b""))]
    return {each for each in (OLD, NEW, THIRD) if any(keys.decrypted(config, each) for config in configs)}


def test_every_snapshot_needs_the_new_passphrase_and_a_running_backup_continues(tmp_path: Path) -> None:
    storage, in_cluster = created()
    running = Repository(storage, in_cluster)
    running.claim("files", "id1")
    before = back_up(running, tmp_path, blobs(range(3)))
    changed = change_passphrase(storage, in_cluster, OLD, NEW)
    change_passphrase(storage, changed, NEW, THIRD)
    after = back_up(running, tmp_path, blobs(range(5)), 1)
    assert opening(storage) == {THIRD} and not verify(running, may_retire=True).problems
    reader = Repository(storage, keys.unlock(storage, THIRD))
    for snapshot, count in ((before, 3), (after, 5)):
        assert restored(reader, tmp_path, snapshot) == blobs(range(count))
        assert cluster_key_of(reader, snapshot) == CLUSTER_KEY
    assert keys.identity_of(changed.for_cluster()) == keys.identity_of(in_cluster.for_cluster())


@pytest.mark.parametrize("kind", [MemoryStorage, NeverReplacing])
@pytest.mark.parametrize("damaged", [None, *keys.CONFIGS])
def test_a_change_that_fails_at_any_request_is_finished_by_repeating_it(kind, damaged) -> None:
    for allowed in itertools.count():
        storage, in_cluster = created(kind)
        if damaged:
            storage.objects[damaged] = flipped(storage.objects[damaged], 70)
        requests = itertools.count()

        def fail(operation, name, requests=requests, allowed=allowed):
            if next(requests) >= allowed:
                raise StorageError("the connection was lost")

        storage.before = fail
        try:
            change_passphrase(storage, in_cluster, OLD, NEW)
            break
        except StorageError as error:
            assert opening(storage) == {OLD} or "keep both passphrases" in str(error)
        storage.before = lambda operation, name: None
        assert opening(storage)
        check_identity(storage, in_cluster)
        change_passphrase(storage, in_cluster, OLD, NEW)
        assert opening(storage) == {NEW} and storage.objects["config"] == storage.objects["config.copy"]
    assert allowed > 10 and opening(storage) == {NEW}


def test_the_old_config_stays_if_the_new_one_is_not_stored_correctly() -> None:
    class Corrupting(MemoryStorage):
        def put(self, name, data):
            super().put(name, flipped(data, 70) if name in self.objects else data)

    storage, in_cluster = created(Corrupting)
    with pytest.raises(StorageError, match="differs from what has just been written"):
        change_passphrase(storage, in_cluster, OLD, NEW)
    assert opening(storage) == {OLD}


def test_nothing_is_written_for_a_wrong_passphrase_another_repository_or_a_simultaneous_change() -> None:
    storage, in_cluster = created()
    before = dict(storage.objects)
    with pytest.raises(WrongPassphrase, match="the current passphrase is wrong"):
        change_passphrase(storage, in_cluster, THIRD, NEW, pytest.fail)
    with pytest.raises(NoRepository, match="a different repository"):
        change_passphrase(storage, created()[1], OLD, NEW, pytest.fail)
    assert storage.objects == before
    with pytest.raises(RepositoryError, match="at the same time"):
        change_passphrase(storage, in_cluster, OLD, NEW, lambda: change_passphrase(storage, in_cluster, OLD, THIRD))
    assert opening(storage) == {THIRD}


def test_a_verification_reports_an_unfinished_change_and_never_undoes_one() -> None:
    storage, in_cluster = created()
    old = storage.objects["config"]
    changed = change_passphrase(storage, in_cluster, OLD, NEW)
    storage.objects["config"] = old
    (problem,) = verify(Repository(storage, in_cluster), may_retire=True).problems
    assert "both passphrases open it" in problem and opening(storage) == {OLD, NEW}
    (problem,) = verify(Repository(storage, changed), may_retire=True).problems
    assert "config in memory has another passphrase" in problem and opening(storage) == {NEW}


def test_a_config_that_was_rolled_back_or_forged_is_not_accepted() -> None:
    storage, in_cluster = created()
    old = dict(storage.objects)
    changed = change_passphrase(storage, in_cluster, OLD, NEW)
    rest = flipped(storage.objects["config"][16:], 60)
    forged = old["config"][:12] + zlib.crc32(rest).to_bytes(4) + rest
    for configs, holder in ((dict.fromkeys(keys.CONFIGS, forged), in_cluster), (old, changed)):
        storage.objects |= configs
        with pytest.raises(NoRepository, match="has been replaced"):
            check_identity(storage, holder)
    check_identity(storage, change_passphrase(storage, changed, OLD, NEW))
    storage.objects |= dict.fromkeys(keys.CONFIGS, old["config"][:50])
    with pytest.raises(ObjectDamaged):
        change_passphrase(storage, changed, OLD, NEW)


def test_a_damaged_passphrase_change_record_does_not_affect_the_cluster_that_wrote_it() -> None:
    storage, in_cluster = created()
    changed = change_passphrase(storage, in_cluster, OLD, NEW)
    (succession,) = names(storage, "successions/")
    storage.objects[succession] = flipped(storage.objects[succession], 30)
    check_identity(storage, changed)
    with pytest.raises(NoRepository, match="repeat raftmft backup target passphrase"):
        check_identity(storage, in_cluster)
    change_passphrase(storage, in_cluster, OLD, NEW)
    check_identity(storage, in_cluster)
