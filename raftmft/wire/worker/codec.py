"""Converts typed values to and from the plain values that msgpack carries, as their annotations describe them.

Supported are None, bool, int, float, str, bytes, unions of types that differ in their plain form, `list[X]`,
`tuple[X, ...]`, `dict[str, X]`, fixed tuples, and records (dataclasses and NamedTuples). A record travels as the list
of its fields. Decoding checks every type exactly, so a receiver needs to check only ranges and meaning.

The codec is on the path of every file operation. It therefore reads each annotation once and builds functions that
leave the work per field to built-ins.
"""

from __future__ import annotations

import dataclasses
import struct
from collections.abc import Callable, Sequence
from functools import cache, lru_cache, reduce
from itertools import product
from operator import iadd
from types import NoneType, UnionType
from typing import Annotated, Any, NamedTuple, Union, get_args, get_origin, get_type_hints

from raftmft.immutable import values_getter
from raftmft.wire.frames import FrameError

PACKED = "packed"
"""Marks a long list of rows for a faster encoding: `Annotated[list[tuple[X, int, ...]], PACKED]`. All columns except
the first must be integers that fit into 64 bits, signed.
"""

_Convert = Callable[[Any], Any]


class Malformed(FrameError):
    """A value does not have the declared type. The text quotes nothing of the value."""


class Codec(NamedTuple):
    """The conversions of one type. A conversion is None if the value needs none."""

    plain_types: frozenset[type]
    """The types that an encoded value can have when it arrives."""
    to_plain: _Convert | None = None
    from_plain: _Convert | None = None
    """Expects a value of one of `plain_types`, which it may modify."""

    def encode(self, value: object) -> object:
        """Returns the value in a form that msgpack can pack."""
        return value if self.to_plain is None else self.to_plain(value)

    def decode(self, plain: object) -> Any:
        """Returns the typed value and consumes `plain`. Raises Malformed."""
        if type(plain) not in self.plain_types:
            raise Malformed(f"a value has the unexpected type {type(plain).__name__}")
        return plain if self.from_plain is None else self.from_plain(plain)


_LIST = frozenset({list})


def codec_of(annotation: object) -> Codec:
    """Builds the codec of a type, which is slow: keep the result. Raises TypeError if the type is not supported."""
    origin = get_origin(annotation)
    arguments = get_args(annotation)
    if isinstance(annotation, type) and annotation in (NoneType, bool, int, str, bytes):
        return Codec(frozenset({annotation}))
    if annotation is float:
        return Codec(frozenset({float, int}), from_plain=float)
    if origin is Annotated and arguments[1:] == (PACKED,):
        (row,) = get_args(arguments[0])
        return _packed_rows(*get_args(row))
    if origin in (Union, UnionType):
        return _union(arguments)
    if origin is list or (origin is tuple and arguments[1:] == (...,)):
        return _sequence(origin, codec_of(arguments[0]))
    if origin is tuple:
        return _fields("tuple", arguments, None, None)
    if origin is dict and arguments[0] is str:
        return _mapping(codec_of(arguments[1]))
    if isinstance(annotation, type) and (dataclasses.is_dataclass(annotation) or issubclass(annotation, tuple)):
        return _record(annotation)
    raise TypeError(f"{annotation} cannot be sent between a node and its worker")


@cache
def _record(kind: type) -> Codec:
    hints = get_type_hints(kind, include_extras=True)
    if not dataclasses.is_dataclass(kind):
        return _fields(kind.__name__, list(hints.values()), None, kind)
    names = [field.name for field in dataclasses.fields(kind)]
    return _fields(kind.__name__, [hints[name] for name in names], values_getter(names), kind)


def _fields(name: str, annotations: Sequence[object], values_of: _Convert | None, kind: type | None) -> Codec:
    """Returns the codec of a fixed number of values. `values_of` is None for tuples, `kind` for anonymous ones."""
    codecs = [codec_of(annotation) for annotation in annotations]
    signatures = frozenset(product(*(codec.plain_types for codec in codecs)))
    encoders = [(index, codec.to_plain) for index, codec in enumerate(codecs) if codec.to_plain]
    decoders = [(index, codec.from_plain) for index, codec in enumerate(codecs) if codec.from_plain]

    def to_plain(record: Any) -> list[object]:
        values = list(record if values_of is None else values_of(record))
        for index, encode in encoders:
            values[index] = encode(values[index])
        return values

    def from_plain(values: list[object]) -> object:
        if tuple(map(type, values)) not in signatures:
            raise Malformed(f"the fields of {name} do not have the declared number and types")
        for index, decode in decoders:
            values[index] = decode(values[index])
        return tuple(values) if kind is None else kind(*values)

    return Codec(_LIST, to_plain if encoders else values_of, from_plain)


def _sequence(kind: type, item: Codec) -> Codec:
    has_only_item_types = item.plain_types.issuperset
    encode = item.to_plain
    decode = item.from_plain

    def from_plain(values: list[object]) -> object:
        if not values:
            return kind()
        if not has_only_item_types(map(type, values)):
            raise Malformed("an item of a list does not have the declared type")
        return kind(values if decode is None else map(decode, values))

    return Codec(_LIST, None if encode is None else lambda values: list(map(encode, values)), from_plain)


def _mapping(item: Codec) -> Codec:
    decode_key = codec_of(str).decode
    return Codec(
        frozenset({dict}),
        lambda values: {key: item.encode(value) for key, value in values.items()},
        lambda values: {decode_key(key): item.decode(value) for key, value in values.items()},
    )


def _union(annotations: Sequence[object]) -> Codec:
    """Returns the codec of a union in which at most one member needs converting."""
    codecs = [codec_of(annotation) for annotation in annotations]
    plain_types = [kind for codec in codecs for kind in codec.plain_types]
    converted = [codec for codec in codecs if codec.to_plain or codec.from_plain]
    if len(converted) > 1 or len(set(plain_types)) < len(plain_types):
        raise TypeError(f"the members of the union of {annotations} cannot be distinguished")
    if not converted:
        return Codec(frozenset(plain_types))
    unchanged = frozenset(plain_types) - converted[0].plain_types

    def unless_unchanged(convert: _Convert | None) -> _Convert | None:
        return None if convert is None else lambda value: value if type(value) in unchanged else convert(value)

    return Codec(
        frozenset(plain_types), unless_unchanged(converted[0].to_plain), unless_unchanged(converted[0].from_plain)
    )


def _packed_rows(key: object, *numbers: object) -> Codec:
    """Returns the codec that sends rows as their first column and one array of integers, which needs no type checks."""
    if set(numbers) != {int}:
        raise TypeError("all columns except the first must be integers")
    keys_codec = _sequence(list, codec_of(key))
    count = len(numbers)
    row_bytes = struct.calcsize(f"{count}q")

    def to_plain(rows: list[tuple[object, ...]]) -> tuple[object, bytes]:
        cells: list[object] = reduce(iadd, rows, [])
        keys = cells[:: count + 1]
        del cells[:: count + 1]
        return keys_codec.encode(keys), _integers(len(cells)).pack(*cells)

    def from_plain(parts: list[Any]) -> list[tuple[object, ...]]:
        if tuple(map(type, parts)) != (list, bytes) or len(parts[1]) != len(parts[0]) * row_bytes:
            raise Malformed("packed rows do not have the declared shape")
        keys = keys_codec.decode(parts[0])
        cells = iter(_integers(len(keys) * count).unpack(parts[1]))
        return list(zip(keys, *[cells] * count, strict=True))

    return Codec(_LIST, to_plain, from_plain)


@lru_cache(1024)
def _integers(count: int) -> struct.Struct:
    return struct.Struct(f"{count}q")
