"""Assembles the OpenAPI document from the routes, and helps them to describe themselves."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from raftmft import __version__
from raftmft.protocols.https.http.fields import schema_of
from raftmft.protocols.https.http.routing import REST, HttpRoute

Json = dict[str, Any]

TEXT: Json = {"type": "string"}
INTEGER: Json = {"type": "integer"}
BOOLEAN: Json = {"type": "boolean"}
BINARY: Json = {"type": "string", "contentMediaType": "application/octet-stream"}
TIME: Json = {"type": "string", "format": "date-time"}
_ERROR = {"$ref": "#/components/schemas/Error"}
_COMMON_ERRORS = {
    400: "The request is not valid.",
    401: "The credentials are missing or wrong.",
    403: "The user may not do this.",
    404: "There is nothing at this address.",
    429: "A limit is reached. Try again later.",
    503: "The cluster is unavailable. Try again later.",
}


def nullable(schema: Json) -> Json:
    """Returns the schema of a value that may also be null."""
    return {**schema, "type": [schema["type"], "null"]}


def object_of(**properties: Json) -> Json:
    """Returns the schema of an object that has all these properties."""
    return {"type": "object", "properties": properties, "required": list(properties)}


def array_of(item: Json) -> Json:
    """Returns the schema of a list."""
    return {"type": "array", "items": item}


def parameter(name: str, where: str, description: str, schema: Json = TEXT, *, is_required: bool = False) -> Json:
    """Describes a parameter in the "query", "header" or "path"."""
    return {
        "name": name,
        "in": where,
        "description": description,
        "schema": schema,
        "required": is_required or where == "path",
    }


def answer(description: str, schema: Json | None = None, media_type: str = "application/json") -> Json:
    """Describes a response."""
    return {"description": description, **({} if schema is None else {"content": {media_type: {"schema": schema}}})}


def operation(
    summary: str,
    responses: Mapping[int, Json | str],
    *,
    parameters: Sequence[Json] = (),
    body: type | Json | None = None,
    **more: Any,
) -> Json:
    """Describes a route. The errors that every route can have are added.

    A text in `responses` describes an error, or a success without a body. `body` is the dataclass of a JSON body, or a
    request body object. `more` has further keys of the operation, such as `description`, `tags` or `security`.
    """
    described = {
        str(status): answer(value, _ERROR if status >= 400 else None) if isinstance(value, str) else value
        for status, value in sorted({**_COMMON_ERRORS, **responses}.items())
    }
    if isinstance(body, type):
        body = {"required": True, "content": {"application/json": {"schema": schema_of(body)}}}
    return {
        "summary": summary,
        "parameters": list(parameters),
        **({"requestBody": body} if body else {}),
        "responses": described,
        **more,
    }


def document(routes: Iterable[HttpRoute]) -> Json:
    """Returns the OpenAPI document of the routes that have an operation."""
    paths: dict[str, Json] = {}
    for route in routes:
        if route.operation is not None:
            paths.setdefault(route.pattern.replace(REST, "/" + REST), {})[route.method.lower()] = route.operation
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "raftmft file API",
            "version": __version__,
            "description": "Transfers and manages a user's files. A {path} may contain slashes.",
        },
        "security": [{"basic": []}, {"apiKey": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic", "description": "A user's password or API key."},
                "apiKey": {"type": "http", "scheme": "bearer", "description": "A user's API key."},
            },
            "schemas": {
                "Error": object_of(
                    error={**TEXT, "description": "The cause, in one line."},
                    code={**TEXT, "description": "The kind of error, for programs."},
                )
            },
        },
    }
