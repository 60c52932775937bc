"""What a fuzz target is, and the contracts that several of them share.

A target takes any bytes and returns; whatever it raises is a finding. Which exceptions a decoder may raise is written
down where it is called (`refused`), since a decoder that raises another one ends whatever runs it.
A decoded value must also survive encoding and decoding again, and a stream must mean the same however it is split.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

MAX_CPU_S = 1.0
"""No input of MAX_BYTES may take longer; the slowest found took a tenth of it, with coverage counted."""
MAX_BYTES = 4096


@dataclass(frozen=True, slots=True)
class Target:
    """`run` is shown any bytes. `seeds` makes real messages by our own encoders: the corpus begins with them."""

    name: str
    about: str
    run: Callable[[bytes], None]
    seeds: Callable[[], Sequence[bytes]]


def refused[T](decode: Callable[[], T], *refusals: type[Exception]) -> T | None:
    """What `decode` gives; None if it refuses the input as it may."""
    try:
        return decode()
    except refusals as error:
        assert "\n" not in str(error), "a refusal has one line"
        return None


def comes_back[T](value: T, encode: Callable[[T], Any], decode: Callable[[Any], T]) -> None:
    """What was decoded can be encoded, and is the same when it is decoded again. (NaN is not equal to itself, so that
    bytes are compared.)
    """
    once = encode(value)
    assert encode(decode(once)) == once, f"{value!r} comes back as another"


def cut(stream: bytes, splits: Sequence[int]) -> list[bytes]:
    """The stream in pieces, split at these places (modulo its length)."""
    edges = [0, *sorted(at % (len(stream) + 1) for at in splits), len(stream)]
    return [stream[a:b] for a, b in zip(edges, edges[1:], strict=False)]


def chosen(data: bytes, count: int) -> tuple[int, bytes]:
    """Which of `count` decoders an input is for, by its first byte, and the rest. Seeds are made by `for_choice`."""
    return (data[0] % count if data else 0), data[1:]


def for_choice(choice: int, data: bytes) -> bytes:
    """An input for one of several decoders."""
    return bytes([choice]) + data
