"""Recognizes the configs of a repository, and replaces them to change its passphrase.

Without the passphrase, a config cannot be checked. Keys therefore contain the hash of the config from which they came.
A change of the passphrase encrypts the same keys again, and first writes a *succession*: a record, authenticated by the
data key, that names the new config and all that it replaces. Anyone who still has an earlier hash, such as a running
job or a cluster that is restored from an old snapshot, accepts the new config because of that record. It does not work
in the other direction, so a config that has been rolled back is noticed.

The two copies are replaced one after the other, and each is read back. After any interruption, at least one of them is
intact, and opens with the old or the new passphrase.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from blake3 import blake3

from raftmft.repository.errors import NoRepository, ObjectDamaged, RepositoryError, WrongPassphrase
from raftmft.repository.keys import CONFIGS, RepositoryKeys, check_id, decrypted, encrypted, id_in, read_config
from raftmft.repository.records import SUCCESSION, Records, typed
from raftmft.repository.storage.base import ObjectExists, ObjectMissing, Storage, StorageError

MAX_PREDECESSORS = 1000
REPEAT = "repeat raftmft backup target passphrase"


def check_identity(storage: Storage, keys: RepositoryKeys) -> None:
    """Raises NoRepository or ObjectDamaged unless the location has an intact config of this repository."""
    if any(is_config_of(storage, keys, read_config(storage, name)) for name in CONFIGS):
        return
    check_id(storage, keys)
    raise NoRepository(
        f"the config in {storage} has been replaced, possibly by one with an earlier passphrase; "
        f"{REPEAT}, or remove the backup target and add it again"
    )


def is_config_of(storage: Storage, keys: RepositoryKeys, config: bytes | None) -> bool:
    """Returns whether `config` is the config from which the keys came, or one that has replaced it."""
    if config is None or id_in(config) != keys.id:
        return False
    return _digest(config) == keys.config_digest or keys.config_digest in _predecessors(storage, keys, config)


def write_config(storage: Storage, name: str, config: bytes) -> None:
    """Writes one of CONFIGS, and reads it back. It can be absent for a moment, so the other one must be intact."""
    try:
        storage.put(name, config)
    except ObjectExists:
        storage.delete(name)
        storage.put(name, config)
    if read_config(storage, name) != config:
        raise StorageError(
            f"{storage}: {name} differs from what has just been written; check the target, and that "
            "nothing else writes to it"
        )


def change_passphrase(
    storage: Storage, keys: RepositoryKeys, old: str, new: str, before_writing: Callable[[], None] = lambda: None
) -> RepositoryKeys:
    """Makes `new` the only passphrase of the repository, and returns the keys with the hash of the new config.

    A change that was interrupted is finished. Raises RepositoryError before anything is written, or StorageError.
    """
    check_id(storage, keys)
    found = {name: read_config(storage, name) for name in CONFIGS}
    own = list(dict.fromkeys(config for config in found.values() if config and id_in(config) == keys.id))
    if (opened := _open_any(own, keys, new)) is not None:
        config, unlocked = opened
        readable = config
    elif (opened := _open_any(own, keys, old)) is not None:
        readable, unlocked = opened
        config = encrypted(unlocked, new)
    else:
        raise WrongPassphrase(
            f"the current passphrase is wrong for the repository in {storage}; if it is lost, add a "
            "new backup target in an empty location"
        )
    if (changed := decrypted(config, new)) is None or changed.private_key != unlocked.private_key:
        raise RepositoryError("the new config cannot be decrypted, so nothing was changed; check this host's memory")
    replaced = [
        *(digest for each in own for digest in _predecessors(storage, keys, each)),
        *map(_digest, own),
        keys.config_digest,
    ]
    before_writing()
    if any(read_config(storage, name) != before for name, before in found.items()):
        raise RepositoryError(f"another process has changed the config in {storage} at the same time; {REPEAT}")
    try:
        _write_succession(storage, keys, config, replaced)
        for name in sorted(CONFIGS, key=lambda name: found[name] == readable):  # The one that is known to open is last.
            if found[name] != config:
                write_config(storage, name, config)
        if any(read_config(storage, name) != config for name in CONFIGS):
            raise StorageError(f"another process has changed the config in {storage} at the same time")
    except (StorageError, ObjectDamaged) as error:
        raise StorageError(f"the change is unfinished, so keep both passphrases and {REPEAT}: {error}") from None
    return changed


def _open_any(configs: list[bytes], keys: RepositoryKeys, passphrase: str) -> tuple[bytes, RepositoryKeys] | None:
    """Returns the first config from which the passphrase yields these keys, and all keys in it."""
    for config in configs:
        found = decrypted(config, passphrase)
        if found is not None and (found.data_key, found.public_key) == (keys.data_key, keys.public_key):
            return config, found
    return None


def _write_succession(storage: Storage, keys: RepositoryKeys, config: bytes, replaced: list[bytes]) -> None:
    records = Records(storage, keys)
    name = f"{_digest(config).hex()}-{os.urandom(4).hex()}"
    newest_first = list(dict.fromkeys(reversed(replaced)))[:MAX_PREDECESSORS]
    records.write(SUCCESSION, name, {"replaces": newest_first[::-1]})
    records.read(SUCCESSION, name, _decode_succession)


def _predecessors(storage: Storage, keys: RepositoryKeys, config: bytes) -> list[bytes]:
    """Returns the hashes of the configs that `config` has replaced, oldest first."""
    records = Records(storage, keys)
    prefix = _digest(config).hex()
    found: list[bytes] = []
    for name in [name for name in records.names(SUCCESSION) if name.startswith(prefix)]:
        with suppress(ObjectDamaged, ObjectMissing):
            found += records.read(SUCCESSION, name, _decode_succession)
    return found


def _decode_succession(value: Any) -> list[bytes]:
    return [typed(digest, bytes) for digest in value["replaces"]]


def _digest(config: bytes) -> bytes:
    return blake3(config).digest()
