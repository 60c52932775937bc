"""Encodes and decodes commands and outcomes for the Raft log and for peer messages.

An envelope is the msgpack array [VERSION, kind, id, acked_below, fields]. `kind` is the command's number in COMMANDS,
`id` is nil or [member, epoch, seq], and `fields` lists the command's fields in declaration order. Nested values are
also arrays of their fields. Both encoding and decoding check every value against its field's annotation, because a
command that members cannot decode must never reach the log. An outcome is [VERSION, index, value, nil or [code, text]].
An envelope with a predecessor has [acked_below, after] in the place of `acked_below`.

The codec of a class is built from its annotations when it is first used. Every member decodes every entry, so one loop
checks all fields of a value, and only nested values cost further calls. A command that needs another field is a new
command at a higher feature level (core/levels.py).
"""

from __future__ import annotations

import dataclasses
import threading
import typing
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from itertools import repeat
from operator import attrgetter
from types import NoneType, UnionType
from typing import Any, NamedTuple

import msgpack

from raftmft.core.as2.commands import Arrival
from raftmft.core.audit.commands import FailedOperation
from raftmft.core.command import Proof, Verdict
from raftmft.core.commands import COMMANDS, Attrs, Command, CommandId, Envelope, MemberSpec, ResumableSpec, UploadTarget
from raftmft.core.fs.commands import ArchivedFile, Precondition
from raftmft.core.links.commands import Addressee
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.core.retention.commands import Provenance
from raftmft.core.rules.actions.commands import EventEntry
from raftmft.core.rules.reruns.commands import ResentFile
from raftmft.wire.frames import FrameError, unpack

VERSION = 1
MAX_COMMAND = 480 * 1024
"""The maximum size of an encoded envelope in bytes. The Raft engine stalls on commands close to its batch size."""
MAX_OUTCOME_DEPTH = 16
_INT_MIN = -(1 << 63)
_MAX_INT = (1 << 63) - 1
_NESTED = (
    Provenance,
    Attrs,
    CommandId,
    Manifest,
    Verdict,
    MemberSpec,
    UploadTarget,
    ResumableSpec,
    FailedOperation,
    Precondition,
    ArchivedFile,
    Addressee,
    Arrival,
    Proof,
    ResentFile,
    EventEntry,
)
_PLAIN = frozenset({NoneType, bool, str, bytes})
_NO_INTEGER = "a field that must be a 64-bit integer is none"
_CODES: dict[str, Code] = {str(code): code for code in Code}
_KINDS: dict[type[Command], int] = {cls: kind for kind, cls in COMMANDS.items()}

_Convert = Callable[[Any], Any]
"""Converts a value to or from msgpack types. Raises FrameError if any part of it has the wrong type."""


class _Field(NamedTuple):
    """What a field accepts in one direction. `name` is for error messages, and scalars need no `convert`."""

    name: str
    kinds: frozenset[type]
    convert: _Convert | None


class _Packers(threading.local):
    """One packer for each thread, because creating a packer takes longer than packing a command."""

    def __init__(self) -> None:
        self.pack: Callable[[object], bytes] = msgpack.Packer(use_bin_type=True).pack


_PACKERS = _Packers()


def encode_envelope(envelope: Envelope) -> bytes:
    """Encodes an envelope. Raises FrameError if a field has the wrong type or the result exceeds MAX_COMMAND."""
    cls = type(envelope.command)
    if cls not in _KINDS:
        raise FrameError(f"{cls.__name__} is no command")
    kind = _KINDS[cls]
    identity, acked_below = _convert((envelope.id, envelope.acked_below), _HEADER_TO_WIRE)
    if envelope.after:
        acked_below = [acked_below, _int(envelope.after)]
    body = _pack([VERSION, kind, identity, acked_below, _command_encoder(kind)(envelope.command)])
    if len(body) > MAX_COMMAND:
        raise FrameError(f"a command of {len(body)} bytes is over the limit of {MAX_COMMAND}")
    return body


def decode_envelope(body: bytes | memoryview) -> Envelope:
    """Decodes an envelope. Raises FrameError for anything that `encode_envelope` could not have produced."""
    if len(body) > MAX_COMMAND:
        raise FrameError(f"a command of {len(body)} bytes is over the limit of {MAX_COMMAND}")
    match unpack(body):
        case [version, kind, identity, acked_below, fields] if type(version) is int:
            if version != VERSION:
                raise FrameError(f"a command of format {version}; this program reads format {VERSION}")
            after = 0
            if type(acked_below) is list and len(acked_below) == 2 and _int(acked_below[1]):
                acked_below, after = acked_below
            kind, identity, acked_below = _convert((kind, identity, acked_below), _HEADER_FROM_WIRE)
            if kind not in COMMANDS:
                raise FrameError(f"no command has the number {kind}")
            return Envelope(_command_decoder(kind)(fields), identity, acked_below, after)
        case _:
            raise FrameError("a command of no known shape")


def encode_outcome(outcome: Outcome) -> bytes:
    """Encodes an outcome. Raises FrameError unless its value maps strings to plain msgpack types."""
    rejection = outcome.rejection
    refused = None if rejection is None else _convert((str(rejection.code), rejection.text), [_field(str, False)] * 2)
    if type(outcome.value) is not dict:
        raise FrameError("an outcome's value must be a map")
    _check_value(outcome.value)
    return _pack([VERSION, _int(outcome.index), outcome.value, refused])


def decode_outcome(body: bytes | memoryview) -> Outcome:
    """Decodes an outcome. Raises FrameError for anything that `encode_outcome` could not have produced."""
    match unpack(body):
        case [int(version), index, dict(value), refused] if type(version) is int:
            if version != VERSION:
                raise FrameError(f"an outcome of format {version}; this program reads format {VERSION}")
            _check_value(value)
            return Outcome(_int(index), value, None if refused is None else _rejection(refused))
        case _:
            raise FrameError("an outcome of no known shape")


def _rejection(value: Any) -> Rejection:
    match value:
        case [str(code), str(text)] if code in _CODES:
            return Rejection(_CODES[code], text)
        case _:
            raise FrameError("a rejection of no known shape")


def _pack(value: object) -> bytes:
    try:
        return _PACKERS.pack(value)
    except (TypeError, ValueError, OverflowError) as error:  # UnicodeEncodeError is a ValueError
        raise FrameError(f"not encodable as msgpack ({type(error).__name__})") from None


def _check_value(value: Any, depth: int = 0) -> None:
    """Raises FrameError unless `value` has only plain msgpack types, string keys and a bounded nesting depth."""
    if depth > MAX_OUTCOME_DEPTH:
        raise FrameError("an outcome's value is nested too deep")
    if type(value) is dict:
        for key in value:
            if type(key) is not str:
                raise FrameError("an outcome's map has a key that is no text")
        value = value.values()
    for item in value:
        kind = type(item)
        if kind in _PLAIN:
            continue
        if kind is int:
            if not _INT_MIN <= item <= _MAX_INT:
                raise FrameError(_NO_INTEGER)
        elif kind is dict or kind is list:
            _check_value(item, depth + 1)
        else:
            raise FrameError(f"an outcome's value holds a {kind.__name__}")


def _int(value: object) -> int:
    if type(value) is not int or not _INT_MIN <= value <= _MAX_INT:
        raise FrameError(_NO_INTEGER)
    return value


# --- conversions that are derived from annotations -------------------------------------------------------------------
def _convert(values: Iterable[Any], fields: Iterable[_Field]) -> list[Any]:
    """Checks and converts each value as its field describes. The caller has checked the number of values."""
    converted = [*values]
    for at, (name, kinds, convert) in enumerate(fields):
        value = converted[at]
        kind = type(value)
        if kind not in kinds:
            raise FrameError(f"a field that must be {name} is {kind.__name__}")
        if kind is int:
            if not _INT_MIN <= value <= _MAX_INT:
                raise FrameError(_NO_INTEGER)
        elif convert is not None and value is not None:
            converted[at] = convert(value)
    return converted


@cache
def _field(hint: object, decodes: bool) -> _Field:
    """Describes an annotation for one direction. Raises TypeError if a command uses an unsupported type."""
    if hint in (int, str, bytes, bool):
        return _Field(hint.__name__, frozenset({hint}), None)
    origin = typing.get_origin(hint)
    arguments = typing.get_args(hint)
    if origin in (UnionType, typing.Union) and NoneType in arguments and len(arguments) == 2:
        present = _field(next(argument for argument in arguments if argument is not NoneType), decodes)
        return present._replace(kinds=present.kinds | {NoneType})
    if hint in _NESTED:
        kind: type = hint
        convert = _decoder(hint) if decodes else _encoder(hint)
    elif origin is tuple and arguments[1:] == (...,):
        kind = tuple
        convert = _sequence(_field(arguments[0], decodes))
    elif origin is tuple:
        kind = tuple
        convert = _fixed([_field(argument, decodes) for argument in arguments])
    else:
        raise TypeError(f"no codec for the annotation {hint!r}")
    return (
        _Field("an array", frozenset({list}), convert) if decodes else _Field(kind.__name__, frozenset({kind}), convert)
    )


# These two serve both directions, because msgpack packs a tuple like a list.
def _sequence(item: _Field) -> _Convert:
    return lambda values: tuple(_convert(values, repeat(item, len(values))))


def _fixed(fields: list[_Field]) -> _Convert:
    length = len(fields)

    def convert(values: Sequence[object]) -> tuple[object, ...]:
        if len(values) != length:
            raise FrameError(f"a field that must have {length} items has {len(values)}")
        return tuple(_convert(values, fields))

    return convert


def _fields(cls: type, *, decodes: bool) -> dict[str, _Field]:
    hints = typing.get_type_hints(cls)
    return {field.name: _field(hints[field.name], decodes) for field in dataclasses.fields(cls)}


@cache
def _command_encoder(kind: int) -> _Convert:
    return _encoder(COMMANDS[kind])


@cache
def _command_decoder(kind: int) -> _Convert:
    return _decoder(COMMANDS[kind])


def _encoder(cls: type) -> _Convert:
    """Returns the function that converts an instance of a dataclass to the array of its fields."""
    fields = _fields(cls, decodes=False)
    checks = list(fields.values())
    # With a single name, attrgetter does not return a tuple.
    values_of = attrgetter(*fields) if len(fields) > 1 else lambda record: [getattr(record, name) for name in fields]
    return lambda record: _convert(values_of(record), checks)


def _decoder(cls: type) -> _Convert:
    """Returns the function that converts an array of fields to an instance of a dataclass."""
    checks = list(_fields(cls, decodes=True).values())
    length = len(checks)

    def decode(values: object) -> object:
        if type(values) is not list or len(values) != length:
            raise FrameError(f"{cls.__name__} must be an array of {length} fields")
        return cls(*_convert(values, checks))

    return decode


_HEADER_TO_WIRE = [_field(hint, False) for hint in (CommandId | None, int)]
_HEADER_FROM_WIRE = [_field(hint, True) for hint in (int, CommandId | None, int)]
