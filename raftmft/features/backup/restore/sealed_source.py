"""The form in which the replicated state keeps a restore's location, credentials and repository keys."""

from __future__ import annotations

import msgpack

from raftmft.core.restore.source import MAX_SEALED_BYTES
from raftmft.errors import CorruptFile
from raftmft.repository.storage.locations import StorageLocation
from raftmft.wire.frames import FrameError, unpack

NAME = "restore source"
"""The name under which the vault seals it."""


def encode(location: StorageLocation, keys: bytes) -> bytes:
    """Returns the value to seal. `keys` is the result of RepositoryKeys.for_cluster."""
    return bytes(msgpack.packb([location.url, dict(location.options), dict(location.secrets), keys]))


def decode(data: bytes) -> tuple[StorageLocation, bytes]:
    """Returns the arguments of `encode`. Raises CorruptFile."""
    try:
        url, options, secrets, keys = unpack(data, MAX_SEALED_BYTES)
        return StorageLocation(url, dict(options), dict(secrets)), keys
    except FrameError, TypeError, ValueError:
        raise CorruptFile(
            "the stored source of the restore is malformed; give another with raftmft backup "
            "retry-restore --from TARGET"
        ) from None
