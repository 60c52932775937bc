"""The client of a partner's S3 bucket or Azure container.

A directory is a prefix that ends with a slash. It exists only while it has objects, so a missing one is listed as
empty. The placeholder objects that consoles create for directories are not listed.

`stat` also uses a listing. The answer to HEAD may have a slightly different time, and does not say why it is a refusal.
"""

from __future__ import annotations

import copy
import posixpath
from collections.abc import Generator, Iterator
from itertools import zip_longest

from raftmft.outbound.buckets import responses
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import (
    Changed,
    ConnectionStep,
    FileError,
    OnPassed,
    RemoteEntry,
    RemoteError,
    Truncated,
)
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.remote.objects import Objects, if_match, is_condition_false, path_of

_NO_NAMES = (b"", b".", b"..")
_NO_PATH = 'have nothing, "." or ".." in the place of a directory\'s name'


class BucketRemote:
    """A Remote (base.py)."""

    has_vanished = False

    def __init__(self, objects: Objects, endpoint: Endpoint, on_passed: OnPassed) -> None:
        self._bucket = endpoint.bucket
        self._objects = objects
        self._objects.step = ConnectionStep.LOGIN
        try:
            self._objects.check_login()
        except RemoteError as error:
            self.close()
            if error.step == ConnectionStep.DIRECTORY:
                on_passed(ConnectionStep.LOGIN, f"the service does not refuse the {objects.login_noun}")
            raise
        on_passed(ConnectionStep.LOGIN, f"the service accepts the {objects.login_noun}")

    @property
    def was_decoded(self) -> bool:
        """See Remote."""
        return self._objects.was_decoded

    def check_directory(self) -> str:
        """See Remote."""
        return f"the {self._objects.noun} {self._bucket}"

    def entries(self, directory: bytes) -> Iterator[RemoteEntry]:
        """See Remote."""
        self._objects.step = ConnectionStep.LIST
        prefix = self._objects.prefix_of(directory)
        bounds = checks.ListingBounds(path_of(prefix or self._bucket))
        seen: set[tuple[bytes, bool]] = set()  # a service that ignores the token repeats a page
        try:
            for page in self._objects.pages(prefix):
                found = _entries_in(page, prefix)
                yield from (entry for entry in found if (entry.name, entry.is_directory) not in seen)
                seen.update((entry.name, entry.is_directory) for entry in found)
                bounds.count(len(found), sum(len(entry.name) for entry in found))
        except FileError as error:
            if not seen or isinstance(error, Truncated):
                raise
            raise checks.truncated(path_of(prefix or self._bucket), "a later page was refused", str(error)) from None

    def stat(self, path: bytes) -> RemoteEntry | None:
        """See Remote. A key sorts before all others that begin with it."""
        self._objects.step = ConnectionStep.TRANSFER
        key = self._objects.key_of(path)
        bounds = checks.ListingBounds(path_of(key))
        for page in self._objects.pages(key, page_size=2):
            if page.objects or page.prefixes:
                prefix = key.removesuffix(posixpath.basename(key))
                return next((_entry_of(listed, prefix) for listed in page.objects if listed.key == key), None)
            bounds.count(0, 0)
        return None

    def read(self, path: bytes, expected: RemoteEntry, offset: int = 0) -> Generator[bytes]:
        """See Remote."""
        self._objects.step = ConnectionStep.TRANSFER
        key = self._objects.key_of(path)
        try:
            yield from self._objects.content(key, expected.etag, expected.size, offset)
        except Changed:
            if self.stat(path) is None:  # a missing object fails the condition too
                raise checks.not_found(path_of(key)) from None
            raise
        # A listing costs more than the download of a small object, which cannot have changed within one response.
        found = expected if self._objects.was_atomic else self.stat(path)
        self.has_vanished = found is None
        if found is not None:
            checks.require(path_of(key), found, expected)

    def delete(self, path: bytes, expected: RemoteEntry) -> None:
        """See Remote."""
        key = self._objects.key_of(path)
        checks.require(path_of(key), self.stat(path), expected)
        response = self._objects.request("DELETE", key, headers=if_match(expected.etag))
        if is_condition_false(response):
            raise checks.changed(path_of(key))
        if response.status >= 300:
            raise self._objects.error_of(response, "DELETE", key)

    def move(self, path: bytes, target: bytes, expected: RemoteEntry) -> None:
        """See Remote. It copies and then deletes, and accepts the copy that an interrupted move has left."""
        old = self._objects.key_of(path)
        new = self._objects.key_of(target)
        checks.require(path_of(old), self.stat(path), expected)
        if self.stat(target) is None:
            if (response := self._objects.copy(old, new, expected)) is None:
                return self.delete(path, expected)
            checks.require(path_of(old), self.stat(path), expected)
            if self.stat(target) is None:
                raise self._objects.error_of(response, "COPY", new)
        if old == new or not self._is_copy(new, self.stat(target), old, expected):
            raise checks.exists(path_of(new))
        self.delete(path, expected)

    def shared(self) -> BucketRemote:
        """See Shareable."""
        other = copy.copy(self)
        other._objects = copy.copy(self._objects)
        return other

    def close(self) -> None:
        """See Remote."""
        self._objects.close()

    def _is_copy(self, key: str, entry: RemoteEntry | None, original_key: str, original: RemoteEntry) -> bool:
        if entry is None or entry.left_out or entry.size != original.size:
            return False
        if entry.etag and entry.etag == original.etag:
            return True
        # The ETag of a copy differs if either object has parts or is encrypted with KMS, and always in Azure.
        pairs = zip_longest(
            self._objects.content(key, entry.etag, entry.size),
            self._objects.content(original_key, original.etag, original.size),
        )
        return all(first == second for first, second in pairs)


def _entries_in(page: responses.ObjectPage, prefix: str) -> list[RemoteEntry]:
    """Services and proxies may normalize a path with "//", "." or "..", so a request for it could hit another key."""
    entries = []
    for below in page.prefixes:
        name = path_of(below[len(prefix) :].removesuffix("/"))
        reason = f"the keys that begin with {checks.shown(path_of(below))} {_NO_PATH}" if name in _NO_NAMES else ""
        entries.append(RemoteEntry(name or b"/", True, 0, None, left_out=reason))
    for listed in page.objects:
        entry = _entry_of(listed, prefix)
        if entry.name not in _NO_NAMES and not entry.name.endswith(b"/"):
            entries.append(entry)
        elif listed.size or not listed.key.endswith("/"):  # otherwise it is the placeholder of a directory
            reason = f"the key {checks.shown(path_of(listed.key))} does not end with the name of a file"
            entries.append(entry._replace(name=entry.name or b"/", left_out=reason))
    return entries


def _entry_of(listed: responses.ListedObject, prefix: str) -> RemoteEntry:
    return RemoteEntry(
        path_of(listed.key[len(prefix) :]), False, listed.size, listed.mtime, listed.etag, listed.left_out
    )
