"""Which files a benchmark transfers: sizes, and how often each comes."""

from __future__ import annotations

import random
from dataclasses import dataclass

from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.text.amounts import size_of

DEFAULT = "4k:80,1m:15,100m:5"
MAX_KINDS, MAX_WEIGHT = 20, 1_000_000


@dataclass(frozen=True, slots=True)
class Mix:
    """Sizes in bytes, and the weight of each."""

    sizes: tuple[int, ...]
    weights: tuple[int, ...]

    @classmethod
    def of(cls, text: str) -> Mix:
        """Reads `4k:80,1m:15`; without weights all sizes come equally often. ValueError is a line for people."""
        parts = [part.strip() for part in text.split(",") if part.strip()]
        if not 1 <= len(parts) <= MAX_KINDS:
            raise ValueError(f"give 1 to {MAX_KINDS} sizes, like {DEFAULT}")
        sizes, weights = [], []
        for part in parts:
            size, _, weight = part.partition(":")
            if weight and not (weight.isascii() and weight.isdigit() and 1 <= int(weight) <= MAX_WEIGHT):
                raise ValueError(f"{weight!r} is no weight: give a whole number from 1 on, as in {DEFAULT}")
            sizes.append(size_of(size))
            weights.append(int(weight or 1))
        if max(sizes) > MAX_FILE_SIZE:
            raise ValueError("no file may be larger than 2 TiB")
        return cls(tuple(sizes), tuple(weights))

    def pick(self, chance: random.Random) -> int:
        """The size of the next file."""
        return chance.choices(self.sizes, self.weights)[0]
