"""The fields of core/tenants/terms.py in requests and answers."""

from __future__ import annotations

from collections.abc import Container
from typing import Any

from raftmft.core.tenants.terms import DEFAULTS, GRANT, TERMS, Fields
from raftmft.node.admin.fields import Field
from raftmft.node.errors import BadRequest
from raftmft.node.tenants.forms import tidy

_KINDS = {bool: "flag", int: "whole", str: "text", list: "texts"}


def body_of(kind: str, without: Container[str] = ()) -> tuple[Field, ...]:
    """What a request may set. Grants have routes of their own."""
    return tuple(Field(name, _KINDS[type(default)], TERMS[name].help) for name, default in DEFAULTS[kind].items()
                 if name != "grants" and name not in without)


def shape_of(kind: str) -> dict[str, Any]:
    """What an answer tells."""
    return {name: [dict.fromkeys(GRANT, str)] if name == "grants" else [str] if default == [] else type(default)
            for name, default in DEFAULTS[kind].items() if name != "password_hash"}


def tidied(kind: str, body: Fields) -> Fields:
    """Those of a request's fields that the kind has. BadRequest."""
    try:
        return tidy(kind, {name: value for name, value in body.items() if name in DEFAULTS[kind]})
    except ValueError as error:
        raise BadRequest(str(error)) from None
