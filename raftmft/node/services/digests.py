"""Caches the digests of whole files that workers have computed.

The cache is not replicated. Few digests are requested and any node can compute them again, whereas a replicated row
would last as long as the file. Entries are keyed by file and version, so they never become stale.
"""

from __future__ import annotations

from collections import OrderedDict

MAX_FILES = 4096
MAX_ALGORITHMS = 8
MAX_CHARS = 128


class Digests:
    """The digests of the MAX_FILES most recently used file versions."""

    def __init__(self) -> None:
        self._known: OrderedDict[tuple[int, int], dict[str, str]] = OrderedDict()

    def known(self, file: int, version: int) -> dict[str, str]:
        """Returns the cached digests of a version, in hex, by algorithm."""
        found = self._known.get((file, version))
        if found is None:
            return {}
        self._known.move_to_end((file, version))
        return dict(found)

    def add(self, file: int, version: int, algorithm: str, digest: str) -> None:
        """Caches a digest that a worker has computed. Raises ValueError if it is malformed."""
        if len(algorithm) > MAX_CHARS or not 32 <= len(digest) <= MAX_CHARS:
            raise ValueError("not a digest")
        bytes.fromhex(digest)
        of_file = self._known.setdefault((file, version), {})
        self._known.move_to_end((file, version))
        if len(of_file) < MAX_ALGORITHMS:
            of_file[algorithm] = digest
        while len(self._known) > MAX_FILES:
            self._known.popitem(last=False)
