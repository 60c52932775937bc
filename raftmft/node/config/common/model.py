"""The base class of all resources, and the conversion of pydantic's errors into one line."""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Mapping
from typing import Annotated, Any, ClassVar, Literal, NamedTuple, get_args, get_origin, get_type_hints

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, ValidationError, create_model
from pydantic.fields import FieldInfo

from raftmft.node.config.common.references import in_field
from raftmft.text.display import clipped

Fields = dict[str, Any]
MAX_TEXT = 4096
MAX_TEXTS = 1024
MAX_WHOLE = (1 << 62) - 1
MAX_SHOWN_CHARS = 64
_KINDS: dict[Any, str] = {bool: "flag", int: "whole", str: "text", list: "texts", Literal: "text"}
_ASKED = {
    "text": "text",
    "flag": "true or false",
    "texts": "a list of texts",
    "list": "a list",
    "object": "an object",
    "objects": "a list of objects",
}


class Shape(NamedTuple):
    """The JSON type and bounds of a canonical value. `most` bounds the characters of a text, or of each in a list."""

    kind: str
    low: int = 0
    high: int = MAX_WHOLE
    most: int = MAX_TEXT
    choices: tuple[str, ...] = ()

    @classmethod
    def of(cls, field: FieldInfo) -> Shape:
        """Derives the shape from a model's field."""
        origin = get_origin(field.annotation) or field.annotation
        arguments = get_args(field.annotation)
        if origin is list:
            each = cls.of(FieldInfo.from_annotation(arguments[0]))
            return cls("texts", most=each.most) if each.kind == "text" else cls("list")
        bounds = {
            name: getattr(one, name)
            for one in field.metadata
            for name in ("ge", "le", "max_length")
            if hasattr(one, name)
        }
        return cls(
            _KINDS.get(origin, "object"),
            bounds.get("ge", 0),
            bounds.get("le", MAX_WHOLE),
            bounds.get("max_length", MAX_TEXT),
            arguments if origin is Literal else (),
        )

    def asked(self, between: str = " to ") -> str:
        """Completes the sentence "It must be ..."."""
        if self.choices:
            return f"one of {', '.join(self.choices)}"
        if self.kind != "whole":
            return _ASKED[self.kind]
        return f"a whole number, {self.low}" + (f"{between}{self.high}" if self.high < MAX_WHOLE else " or more")


class Resource(BaseModel):
    """The base class of resources. Types are strict: only a field's own reader converts other spellings.

    Validators are built on first use. `unknown` and `between` are the wording of the errors for an unknown field and
    for a range.
    """

    model_config = ConfigDict(strict=True, extra="forbid", frozen=True, defer_build=True)
    unknown: ClassVar[str] = "unknown field"
    between: ClassVar[str] = " to "

    @classmethod
    def fields(cls) -> dict[str, FieldInfo]:
        """Returns the fields by their public names."""
        return {field.alias or name: field for name, field in cls.model_fields.items()}

    @classmethod
    def defaults(cls) -> Fields:
        """Returns the default of each optional field."""
        return {
            name: field.get_default(call_default_factory=True)
            for name, field in cls.fields().items()
            if not field.is_required()
        }

    @classmethod
    def read(cls, given: Mapping[str, Any]) -> Fields:
        """Returns the given fields as canonical values. Raises ValueError with one line that names the field."""
        try:
            fields = cls.model_validate(given).canonical()
        except ValidationError as error:
            raise ValueError(_line(cls, error)) from None
        return {name: fields[name] for name in given if name in fields} | fields  # audit records keep the given order

    @classmethod
    def complete(cls, given: Mapping[str, Any]) -> Fields:
        """Like `read`, with the defaults of the fields that are not given."""
        return cls.defaults() | cls.read(given)

    def canonical(self) -> Fields:
        """Returns the fields that were given, as plain values."""
        return {
            field.alias or name: _plain(getattr(self, name))
            for name, field in type(self).model_fields.items()
            if name in self.model_fields_set
        }


def model_of(value_class: Any, base: type[Resource] = Resource) -> type[Resource]:
    """Derives a model from a dataclass, for a resource that the node also uses as a plain value.

    A field's `metadata` holds arguments of pydantic's Field, and optionally `read`, which converts a given value.
    """
    hints = get_type_hints(value_class, vars(sys.modules[value_class.__module__]), include_extras=True)
    fields: Fields = {}
    for field in dataclasses.fields(value_class):
        arguments = dict(field.metadata)
        annotation = hints[field.name]
        if "read" in arguments:
            annotation = Annotated[annotation, BeforeValidator(arguments.pop("read"))]
        arguments |= {
            name: value
            for name in ("default", "default_factory")
            if (value := getattr(field, name)) is not dataclasses.MISSING
        }
        fields[field.name] = annotation, Field(**arguments)
    return create_model(value_class.__name__, __base__=base, **fields)


def reference_hint(value: Any) -> str:
    """Returns the end of the error for a field that takes no reference, or "" if the value is not a reference."""
    return "; write the value itself, because only secrets take {file: PATH} or {env: NAME}" if in_field(value) else ""


def _plain(value: Any) -> Any:
    if isinstance(value, Resource):
        return value.canonical()
    return [_plain(item) for item in value] if type(value) is list else value


def _line(model: type[Resource], error: ValidationError) -> str:
    # A misspelt name also causes a missing field, so it is reported first.
    problem = min(
        error.errors(include_url=False), key=lambda one: {"extra_forbidden": 0, "missing": 2}.get(one["type"], 1)
    )
    names = [part for part in problem["loc"] if isinstance(part, str)]
    kind = problem["type"]
    context = problem.get("ctx", {})
    if kind == "value_error":
        return ": ".join([*names, str(context["error"])])
    if not names:
        return f"{model.unknown}: its name is not valid text"
    for name in names[:-1]:  # a list of resources, such as grants
        model = get_args(model.fields()[name].annotation)[0]
    where = ": ".join(names)
    known = model.fields()
    if kind == "extra_forbidden":
        allowed = f"known are {', '.join(sorted(known))}" if known else "no fields are accepted here"
        return ": ".join([*names[:-1], f"{model.unknown} '{clipped(names[-1], MAX_SHOWN_CHARS)}'; {allowed}"])
    asked = Shape.of(known[names[-1]]).asked(model.between)
    match kind:
        case "missing":
            return f"{where} is missing; it must be {asked}"
        case "string_too_short":
            return f"{where} is missing or empty; give it a value"
        case "string_too_long":
            return f"{where} must have at most {context['max_length']} characters"
        case "too_long":
            return f"{where} must be {asked}, at most {context['max_length']}"
        case "string_unicode":
            return f"{where} is not valid Unicode text"
        case "model_type":
            return f"{where}: each entry must have fields, like {{name: value}}"
    given = problem["input"]
    is_shown = isinstance(given, str | int | float)
    ending = f", not '{clipped(str(given), MAX_SHOWN_CHARS)}'" if is_shown else reference_hint(given)
    return f"{where} must be {asked}{ending}"
