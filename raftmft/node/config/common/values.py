"""The value types that resources share. Each is a canonical type with a reader for other spellings."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, Any

from pydantic import Field, GetCoreSchemaHandler, GetJsonSchemaHandler, PlainValidator, WithJsonSchema
from pydantic_core import core_schema

from raftmft.core.identity.access.fields import MAX_WHOLE
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.node.config.common import spelling
from raftmft.node.config.common.form import Form
from raftmft.node.config.common.model import MAX_TEXT
from raftmft.node.config.common.references import ENV, FILE, SecretReference, in_field

STRING: dict[str, Any] = {"type": "string"}
STRINGS: dict[str, Any] = {"type": "array", "items": STRING}
# `apply` reads every YAML scalar as text, but an editor that checks the schema sees the user 007 as a number.
SCALAR: dict[str, Any] = {"type": ["string", "number", "boolean"]}
SCALARS: dict[str, Any] = {"type": "array", "items": SCALAR}


@dataclass(frozen=True, eq=False)
class Conversion:
    """Converts a value before its type is checked. `also`: JSON Schemas of the further forms that `read` accepts."""

    read: Callable[[Any], Any]
    also: tuple[dict[str, Any], ...] = ()

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> Any:
        return core_schema.no_info_before_validator_function(self.read, handler(source))

    def __get_pydantic_json_schema__(self, schema: Any, handler: GetJsonSchemaHandler) -> Any:
        return {"anyOf": [handler(schema), *self.also]} if self.also else handler(schema)


def from_text(read: Callable[[str], Any], *also: dict[str, Any]) -> Conversion:
    """Reads text, or a list of texts as if joined by commas. Other values are left for the type check."""

    def convert(value: Any) -> Any:
        texts = _texts(value)
        return value if texts is None else read(",".join(texts).strip())

    return Conversion(convert, also or (STRING,))


def from_texts(read: Callable[[list[str]], Any]) -> Conversion:
    """Reads a list of texts, or one text as a list. Other values are left for the type check."""

    def convert(value: Any) -> Any:
        texts = _texts(value)
        return value if texts is None else read(texts)

    return Conversion(convert, (SCALAR, SCALARS))


def limit_text(read: Callable[[str], str]) -> Conversion:
    """Reads a restriction that is kept as text, where words like "none" lift it."""
    return from_text(spelling.or_no_limit(read, ""), STRINGS)


def reference_of(value: Any) -> SecretReference:
    """Reads a reference to a secret. The error does not repeat the value."""
    if (reference := in_field(value)) is None:
        raise ValueError("a secret must not be in the file; write {file: PATH} or {env: NAME}")
    return reference


def _texts(value: Any) -> list[str] | None:
    if isinstance(value, str):
        return [value]
    return value if isinstance(value, list) and all(isinstance(text, str) for text in value) else None


REFERENCE: dict[str, Any] = {
    "type": "object",
    "minProperties": 1,
    "maxProperties": 1,
    "additionalProperties": False,
    "properties": {
        FILE: STRING | {"description": "the path of a file that contains the secret, relative to this file"},
        ENV: STRING | {"description": "the name of an environment variable that contains the secret"},
    },
}
_FLAG_WORDS = [spelt for word in spelling.FLAGS for spelt in dict.fromkeys((word, word.title(), word.upper()))]
FLAG_WORDS: dict[str, Any] = {"enum": [*_FLAG_WORDS, 0, 1]}
READ_WHOLE = from_text(spelling.whole_of)
READ_SECONDS = from_text(spelling.seconds_in)
READ_COUNT = from_text(spelling.or_no_limit(spelling.whole_of, 0))
_LIMIT = Form(emptied="none")

Text = Annotated[str, Field(max_length=MAX_TEXT)]
Line = Annotated[Text, from_text(str, SCALAR)]
Flag = Annotated[bool, from_text(spelling.flag_of, FLAG_WORDS)]
Count = Annotated[int, Field(ge=0, le=MAX_WHOLE), READ_COUNT]
Size = Annotated[int, Field(ge=0, le=MAX_WHOLE), from_text(spelling.or_no_limit(spelling.bytes_in, 0)), Form("size")]
Names = Annotated[list[str], from_texts(lambda texts: sorted({composed(text) for text in texts if text}))]
Patterns = Annotated[Text, limit_text(spelling.patterns_of), _LIMIT]
Networks = Annotated[Text, limit_text(spelling.networks_of), _LIMIT]
Hours = Annotated[Text, limit_text(spelling.hours_of), _LIMIT]
Protocols = Annotated[Text, from_text(spelling.protocols_of, STRINGS), Form(emptied="default")]
LinkKinds = Annotated[Text, from_text(spelling.links_of, STRINGS), Form(emptied="none")]
Expiry = Annotated[Text, limit_text(spelling.expiry_of), _LIMIT, Form("time")]
Secret = Annotated[Any, PlainValidator(reference_of), WithJsonSchema(REFERENCE)]
