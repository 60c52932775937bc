"""A Merkle tree over all audit records, with the shape and hashes of RFC 6962, section 2.1.

    salt = SHA-256(0x02 | the record's hash in the chain)
    leaf = SHA-256(0x00 | salt | the record's line)
    node = SHA-256(0x01 | left | right)

A proof contains the leaf hash of a neighboring record, and records are easy to guess. The salt prevents the recipient
from testing a guess: it depends on the entire log up to that record, and proofs never contain hashes of the chain.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from typing import NamedTuple

LEFT = "left"
RIGHT = "right"
Siblings = list[tuple[str, bytes]]
"""The side and hash of each sibling on the path from a leaf to the root."""


def salt_of(chained: bytes) -> bytes:
    """Returns the salt of the record whose hash in the chain is `chained`."""
    return sha256(b"\2" + chained).digest()


def leaf_of(salt: bytes, line: bytes) -> bytes:
    """Returns a record's leaf hash."""
    return sha256(b"\0" + salt + line).digest()


def climb(digest: bytes, siblings: Iterable[tuple[str, bytes]]) -> bytes:
    """Returns the root hash, computed from a leaf hash and its siblings."""
    for side, sibling in siblings:
        digest = _node(sibling, digest) if side == LEFT else _node(digest, sibling)
    return digest


class _Subtree(NamedTuple):
    leaves: int
    root: bytes
    followed: tuple[Siblings, ...]


class MerkleTree:
    """Builds the tree from left to right, using memory that is logarithmic in the number of leaves."""

    def __init__(self) -> None:
        self.leaves = 0
        self._open: list[_Subtree] = []

    def add(self, line: bytes, chained: bytes, siblings: Siblings | None = None) -> None:
        """Adds the next record. If `siblings` is given, it contains the record's proof once `finish` has returned."""
        self._push(_Subtree(1, leaf_of(salt_of(chained), line), () if siblings is None else (siblings,)))

    def add_subtree(self, leaves: int, root: bytes) -> None:
        """Adds the next records by their root hash. `leaves` must be a power of two that divides the count so far."""
        self._push(_Subtree(leaves, root, ()))

    def peaks(self) -> bytes:
        """Returns the concatenated roots of the complete subtrees that cover all leaves, largest first."""
        return b"".join(subtree.root for subtree in self._open)

    def finish(self) -> bytes:
        """Returns the root hash. Nothing may be added afterward."""
        while len(self._open) > 1:
            self._join()
        return self._open[0].root if self._open else sha256().digest()

    def _push(self, subtree: _Subtree) -> None:
        self.leaves += subtree.leaves
        self._open.append(subtree)
        while len(self._open) > 1 and self._open[-1].leaves == self._open[-2].leaves:
            self._join()

    def _join(self) -> None:
        right = self._open.pop()
        left = self._open.pop()
        for siblings in left.followed:
            siblings.append((RIGHT, right.root))
        for siblings in right.followed:
            siblings.append((LEFT, left.root))
        self._open.append(
            _Subtree(left.leaves + right.leaves, _node(left.root, right.root), left.followed + right.followed)
        )


def root_of(records: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Returns the root hash of (line, chain hash) pairs, whose number must be a power of two.

    Faster than MerkleTree.
    """
    level = [leaf_of(salt_of(chained), line) for line, chained in records]
    while len(level) > 1:
        level = list(map(_node, level[::2], level[1::2], strict=False))
    return level[0]


def _node(left: bytes, right: bytes) -> bytes:
    return sha256(b"\1" + left + right).digest()
