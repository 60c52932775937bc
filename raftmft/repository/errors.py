"""The errors of a backup repository. Failures of the location itself are in storage/base.py."""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.errors import RaftmftError


class RepositoryError(RaftmftError):
    """The repository cannot be used as requested."""


class NoRepository(RepositoryError):
    """The location contains no repository, or a different one than expected."""


class WrongPassphrase(RepositoryError):
    """The repository's keys cannot be decrypted with this passphrase."""


class NotOwner(RepositoryError):
    """The repository belongs to another cluster."""


class ObjectDamaged(RepositoryError):
    """An object is truncated, altered, or in a format that this version does not support."""


class BlobUnavailable(RepositoryError):
    """No pack contains an intact copy of a blob."""


class NoSnapshot(RepositoryError):
    """No usable snapshot matches the request."""


class ContentLacking(RepositoryError):
    """A snapshot was not committed because the repository lacks blobs that it needs. `ids` are the first of them.

    A retry is safe.
    """

    def __init__(self, message: str, ids: Sequence[bytes] = ()) -> None:
        super().__init__(message)
        self.ids = list(ids)


class DamageFound(ContentLacking):
    """A snapshot was not committed because packs that it needs are damaged. They are retired, and `lines` name them."""

    def __init__(self, lines: Sequence[str]) -> None:
        super().__init__(f"the snapshot was not saved because {lines[0]}; run the backup again")
        self.lines = list(lines)
