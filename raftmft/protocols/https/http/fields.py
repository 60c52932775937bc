"""Reads a JSON object into a dataclass, and describes that dataclass as a JSON schema.

Fields may be str, int, bool, list[str], or one of these or None. A field without a default is required.
"""

from __future__ import annotations

import dataclasses
import json
from functools import cache
from types import NoneType, UnionType
from typing import Any, NamedTuple, get_args, get_origin, get_type_hints

from raftmft.protocols.https.http.responses import HttpError
from raftmft.text.display import clipped

MAX_INTEGER = (1 << 53) - 1
_TYPES: dict[type, tuple[str, dict[str, Any]]] = {
    str: ("text", {"type": "string"}),
    bool: ("true or false", {"type": "boolean"}),
    int: ("a whole number", {"type": "integer", "minimum": -MAX_INTEGER, "maximum": MAX_INTEGER}),
    list: ("a list of texts", {"type": "array", "items": {"type": "string"}}),
}


class _Field(NamedTuple):
    kind: type
    is_nullable: bool
    is_required: bool


@cache
def _fields_of(record: Any) -> dict[str, _Field]:
    hints = get_type_hints(record)
    found = {}
    for field in dataclasses.fields(record):
        hint = hints[field.name]
        options = get_args(hint) if isinstance(hint, UnionType) else (hint,)
        (kind,) = (get_origin(option) or option for option in options if option is not NoneType)
        found[field.name] = _Field(kind, NoneType in options, field.default is field.default_factory)
    return found


def read_record[Record](record: type[Record], body: bytes) -> Record:
    """Returns the dataclass that a JSON body describes. An empty body is an empty object. Raises HttpError."""
    try:
        given = json.loads(body or b"{}")
    except ValueError, RecursionError:
        given = None
    if not isinstance(given, dict):
        raise HttpError(400, "the body must be a JSON object", "invalid")
    fields = _fields_of(record)  # type: ignore[arg-type]
    for name, value in given.items():
        if name not in fields:
            raise HttpError(
                400, f"there is no field '{clipped(name, 64)}'; the fields are {', '.join(fields)}", "invalid"
            )
        if not (fields[name].is_nullable if value is None else _has_type(value, fields[name].kind)):
            raise HttpError(400, f"{name} must be {_TYPES[fields[name].kind][0]}", "invalid")
    if missing := [name for name, field in fields.items() if field.is_required and name not in given]:
        raise HttpError(400, f"the field {missing[0]} is required", "invalid")
    return record(**given)


def _has_type(value: object, kind: type) -> bool:
    if type(value) is not kind:
        return False
    if isinstance(value, str):  # JSON can spell a lone surrogate, which cannot be encoded
        return value.encode("utf-8", "replace").decode() == value
    if isinstance(value, list):
        return all(_has_type(item, str) for item in value)
    return isinstance(value, int) and abs(value) <= MAX_INTEGER


def schema_of(record: type) -> dict[str, Any]:
    """Returns the JSON schema of the bodies that `read_record` accepts."""
    fields = _fields_of(record)
    properties = {name: dict(_TYPES[field.kind][1]) for name, field in fields.items()}
    for name, schema in properties.items():
        if fields[name].is_nullable:
            schema["type"] = [schema["type"], "null"]
    return {
        "type": "object",
        "properties": properties,
        "additionalProperties": False,
        "required": [name for name, field in fields.items() if field.is_required],
    }
