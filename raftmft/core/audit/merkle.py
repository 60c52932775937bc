"""A Merkle tree over all audit records, of the shape and with the hashes of RFC 6962, section 2.1.

    salt = SHA-256(0x02 | the record's hash in the chain)
    leaf = SHA-256(0x00 | salt | the record's line)
    node = SHA-256(0x01 | left | right)

A proof holds the leaf of a neighbour, and records are easy to guess. The salt is what keeps a guess from being tested:
it depends on the whole log up to there, and no proof holds a hash of the chain.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from typing import NamedTuple

LEFT, RIGHT = "left", "right"
Siblings = list[tuple[str, bytes]]
"""From a leaf upward: on which side the sibling stands, and its hash."""


def salt_of(chained: bytes) -> bytes:
    """The salt of the record that has this hash in the chain."""
    return sha256(b"\2" + chained).digest()


def leaf_of(salt: bytes, line: bytes) -> bytes:
    """A record's hash in the tree."""
    return sha256(b"\0" + salt + line).digest()


def climb(digest: bytes, siblings: Iterable[tuple[str, bytes]]) -> bytes:
    """The root that a leaf and its siblings lead to."""
    for side, sibling in siblings:
        digest = _node(sibling, digest) if side == LEFT else _node(digest, sibling)
    return digest


class _Subtree(NamedTuple):
    leaves: int
    root: bytes
    followed: tuple[Siblings, ...]


class MerkleTree:
    """Built from left to right, in memory by the logarithm of its size."""

    def __init__(self) -> None:
        self.leaves = 0
        self._open: list[_Subtree] = []

    def add(self, line: bytes, chained: bytes, siblings: Siblings | None = None) -> None:
        """The next record. `siblings` is filled with its proof by the time of `finish`."""
        self._push(_Subtree(1, leaf_of(salt_of(chained), line), () if siblings is None else (siblings,)))

    def add_subtree(self, leaves: int, root: bytes) -> None:
        """The next records, by their root. Their number is a power of two that divides the number so far."""
        self._push(_Subtree(leaves, root, ()))

    def finish(self) -> bytes:
        """The root. Nothing may be added afterwards."""
        while len(self._open) > 1:
            self._join()
        return self._open[0].root if self._open else sha256().digest()

    def _push(self, subtree: _Subtree) -> None:
        self.leaves += subtree.leaves
        self._open.append(subtree)
        while len(self._open) > 1 and self._open[-1].leaves == self._open[-2].leaves:
            self._join()

    def _join(self) -> None:
        right, left = self._open.pop(), self._open.pop()
        for siblings in left.followed:
            siblings.append((RIGHT, right.root))
        for siblings in right.followed:
            siblings.append((LEFT, left.root))
        self._open.append(
            _Subtree(left.leaves + right.leaves, _node(left.root, right.root), left.followed + right.followed))


def root_of(records: Iterable[tuple[bytes, bytes]]) -> bytes:
    """The root over a power of two of (line, hash in the chain); faster than a MerkleTree."""
    level = [leaf_of(salt_of(chained), line) for line, chained in records]
    while len(level) > 1:
        level = list(map(_node, level[::2], level[1::2]))
    return level[0]


def _node(left: bytes, right: bytes) -> bytes:
    return sha256(b"\1" + left + right).digest()
