"""Declares the fields of requests. pydantic validates them, and provides their schemas for the OpenAPI document.

The fields of a resource come from its model (node/config), through `fields_of`. A request must use JSON's own types:
a number or boolean in quotes is refused, although a configuration file may have one.

The kinds of field are text, whole (an integer), flag (a boolean), texts (a list of strings), time (ISO 8601, parsed
into milliseconds), object (whose content the handler validates) and objects (a list of those).
"""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import cache
from typing import Annotated, Any, Literal

import pydantic

from raftmft.immutable import immutable
from raftmft.node.config.common.model import MAX_TEXT, MAX_TEXTS, MAX_WHOLE, Fields, Resource, Shape
from raftmft.node.runtime.errors import BadRequest
from raftmft.text.display import clipped

_LITERALS = {"whole": re.compile("-?[0-9]{1,19}"), "flag": re.compile("true|false")}
"""The spellings of integers and booleans in a query or path."""


@immutable
class Field:
    """A request field. `low` and `high` bound an integer, `most` the length of a text, and `choices` its values."""

    name: str
    kind: str
    help: str
    required: bool = False
    low: int = 0
    high: int = MAX_WHOLE
    most: int = MAX_TEXT
    choices: tuple[str, ...] = ()

    @property
    def shape(self) -> Shape:
        """Its type and bounds."""
        return Shape(self.kind, self.low, self.high, self.most, self.choices)

    def schema(self) -> Fields:
        """Returns its JSON Schema."""
        return {"description": self.help, **_schema(self.shape)}


SECRETS = Field("secrets", "object", "the value of each referenced secret, keyed by file:PATH or env:NAME")


def limit_field(things: str, default: int | None = None, high: int = 10_000) -> Field:
    """Returns the query field `limit` of a list of `things`. It only documents `default`, which the handler applies."""
    return Field("limit", "whole", f"the maximum number of {things}; default: {default or 'all'}", low=1, high=high)


def sort_fields(keys: Iterable[str]) -> tuple[Field, Field]:
    """Returns the query fields `sort` and `offset` of a list that can be sorted by these keys."""
    choices = tuple(sign + key for key in keys for sign in ("", "-"))
    return (
        Field("sort", "text", "the key to sort by, preceded by - for descending order", choices=choices),
        Field("offset", "whole", "the number of entries to skip, to get further pages of a sorted list"),
    )


def fields_of(model: type[Resource], without: Container[str] = ()) -> tuple[Field, ...]:
    """Returns the fields of a resource, for a request."""
    shapes = {name: Shape.of(field) for name, field in model.fields().items()}
    return tuple(
        Field(name, shapes[name].kind, field.description or "", field.is_required(), *shapes[name][1:])
        for name, field in model.fields().items()
        if name not in without
    )


def read_resource(model: type[Resource], body: Fields) -> Fields:
    """Returns the canonical values of those fields of a request that the resource has. Raises BadRequest."""
    known = model.fields()
    return _read(model, {name: value for name, value in body.items() if name in known})


def from_body(fields: tuple[Field, ...], body: Any) -> Fields:
    """Returns the given fields, each checked. Raises BadRequest."""
    if type(body) is not dict:
        raise BadRequest("the body must be a JSON object")
    return _read(_model(fields), body) if fields or body else {}


def from_query(fields: tuple[Field, ...], items: Iterable[tuple[str, str]]) -> Fields:
    """Returns the given parameters of a query or path, each checked. Raises BadRequest."""
    kinds = {field.name: field.kind for field in fields}
    given = Fields()
    for name, text in items:
        if name in given and name in kinds:
            raise BadRequest(f"{name} is given twice")
        kind = kinds.get(name, "text")
        is_literal = kind in _LITERALS and _LITERALS[kind].fullmatch(text)
        given[name] = text if not is_literal else int(text) if kind == "whole" else text == "true"
    return from_body(fields, given)


@contextmanager
def validating() -> Iterator[None]:
    """Reports a ValueError in the block to the caller of the API, as a BadRequest with the same text."""
    try:
        yield
    except ValueError as error:
        raise BadRequest(str(error)) from None


def _read(model: type[Resource], given: Fields) -> Fields:
    with validating():
        return model.read(given)


@cache
def _model(fields: tuple[Field, ...]) -> type[Resource]:
    definitions: Fields = {
        f"the {field.name}": (
            _annotation(field.shape),
            pydantic.Field(... if field.required else None, alias=field.name),
        )
        for field in fields
    }
    return pydantic.create_model("Request", __base__=Resource, **definitions)


@cache
def _schema(shape: Shape) -> Fields:
    return pydantic.TypeAdapter(_annotation(shape)).json_schema()


def _annotation(shape: Shape) -> Any:
    text: Any = Literal[shape.choices] if shape.choices else Annotated[str, pydantic.Field(max_length=shape.most)]
    an_object: Any = Annotated[dict[str, Any], pydantic.AfterValidator(_encodable)]
    return {
        "text": text,
        "texts": Annotated[list[text], pydantic.Field(max_length=MAX_TEXTS)],
        "whole": Annotated[int, pydantic.Field(ge=shape.low, le=shape.high)],
        "flag": bool,
        "time": Annotated[
            str,
            pydantic.AfterValidator(milliseconds_of),
            pydantic.WithJsonSchema({"type": "string", "format": "date-time"}),
        ],
        "object": an_object,
        "objects": Annotated[list[an_object], pydantic.Field(max_length=MAX_TEXTS)],
    }[shape.kind]


def milliseconds_of(text: str) -> int:
    """Parses an ISO 8601 time, which is in UTC unless it has an offset. Raises ValueError."""
    try:
        moment = datetime.fromisoformat(text)
        return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)
    except ValueError, OverflowError:
        raise ValueError(f"it must be a time like 2026-01-31T08:00:00Z, not '{clipped(text, 64)}'") from None


def _encodable(value: Fields) -> Fields:
    try:
        for piece in json.JSONEncoder(ensure_ascii=False, allow_nan=False).iterencode(value):  # dumps keeps the GIL
            piece.encode()
    except ValueError, RecursionError:
        raise ValueError("it is nested too deeply, or is not valid Unicode text") from None
    return value
