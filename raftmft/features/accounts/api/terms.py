"""The fields of users, groups and folders in requests and answers."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from raftmft.core.identity.access.fields import DEFAULTS, GRANT, SUBDIRECTORY, Fields
from raftmft.node.api.fields import Field, fields_of, read_resource
from raftmft.node.config.tenants import MODELS

GRANT_SHAPE = {**dict.fromkeys(GRANT, str), f"{SUBDIRECTORY}?": str}


def body_of(kind: str, without: Collection[str] = ()) -> tuple[Field, ...]:
    """Returns what a request may set. Grants have routes of their own."""
    return fields_of(MODELS[kind], ("grants", *without))


def shape_of(kind: str) -> dict[str, Any]:
    """Returns the shape of an answer."""
    return {
        name: [GRANT_SHAPE] if name == "grants" else [str] if default == [] else type(default)
        for name, default in DEFAULTS[kind].items()
        if name != "password_hash"
    }


def tidied(kind: str, body: Fields) -> Fields:
    """Returns the canonical values of those fields of a request that the kind has. Raises BadRequest."""
    return read_resource(MODELS[kind], body)
