"""Inputs without coverage feedback: seeds changed by a seeded generator, as the test suite runs them."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from typing import Any

import msgpack

ODD_BYTES = (b"\0", b"\x7f", b"\x80", b"\xff", b"\xc0", b"\xc4", b"\xd9", b"\xdc", b"\xdf", b"/", b".", b"\r\n")
ODD_VALUES: tuple[Any, ...] = (
    None,
    True,
    False,
    0,
    1,
    -1,
    255,
    1 << 31,
    (1 << 32) - 1,
    1 << 53,
    (1 << 63) - 1,
    1 << 63,
    (1 << 64) - 1,
    -(1 << 63),
    0.5,
    float("inf"),
    float("nan"),
    "",
    "a",
    "\0",
    "é",
    "a" * 300,
    b"",
    b"x",
    b"x" * 32,
    [],
    [[]],
    {},
    {"a": 1},
    {1: 2},
)


def mutants(seeds: Sequence[bytes], count: int, seed: int) -> Iterator[bytes]:
    """The seeds themselves, then `count` inputs made of them. The same arguments give the same inputs."""
    rng = random.Random(seed)
    yield from seeds
    for _ in range(count):
        data = rng.choice(seeds)
        if rng.random() < 0.4:
            data = replanted(rng, data)
        else:
            for _ in range(rng.choice((1, 1, 2, 4, 8))):
                data = changed(rng, data, seeds)
        yield data


def changed(rng: random.Random, data: bytes, others: Sequence[bytes]) -> bytes:
    """One change of a few bytes, or a part of another seed."""
    at = rng.randrange(len(data) + 1)
    end = min(len(data), at + rng.choice((1, 1, 2, 4, 8, 64)))
    match rng.randrange(7):
        case 0:
            return data[:at] + rng.randbytes(end - at) + data[end:]
        case 1:
            return data[:at] + data[end:]
        case 2:
            return data[:at] + rng.choice(ODD_BYTES) * rng.choice((1, 4, 8)) + data[at:]
        case 3:
            return data[:at] + rng.choice(ODD_BYTES) + data[at + 1 :]
        case 4:
            return data[:at] + data[at:end] * rng.choice((2, 9)) + data[end:]
        case 5:
            return data[:at]
        case _:
            other = rng.choice(others)
            start = rng.randrange(len(other) + 1)
            return data[:at] + other[start : start + rng.choice((4, 32, 1000))] + data[end:]


def replanted(rng: random.Random, data: bytes) -> bytes:
    """Where msgpack stands behind the first byte: the same tree with one value put in another's place."""
    try:
        tree = msgpack.unpackb(data[1:], strict_map_key=False)
    except ValueError, TypeError:  # TypeError: a list as a key
        return changed(rng, data, (data,))
    places: list[tuple[Any, Any]] = []
    waiting = [tree]
    while waiting:
        node = waiting.pop()
        inner = list(node.items()) if type(node) is dict else list(enumerate(node)) if type(node) is list else []
        places += [(node, key) for key, _ in inner]
        waiting += [value for _, value in inner]
    if not places:
        return data[:1] + msgpack.packb(rng.choice(ODD_VALUES))
    node, key = rng.choice(places)
    other, at = rng.choice(places)
    node[key] = rng.choice((*ODD_VALUES, *([] if type(other[at]) in (list, dict) else [other[at]] * 8)))
    return data[:1] + bytes(msgpack.packb(tree))
