"""The configuration file of `raftmft apply` and `raftmft export`: its sections, its export and its JSON Schema."""

from __future__ import annotations

from functools import cache
from typing import Any

from pydantic import ConfigDict, Field, create_model

from raftmft.node.config.common.model import Fields, Resource
from raftmft.node.config.options import OptionValues
from raftmft.node.config.sections import Export, Section
from raftmft.server.features import FEATURES

LEFT_OUT = "left_out"
"""The key that lists omissions in an export whose format has no comments. `apply` ignores it."""


_OPTIONS = Section(
    OptionValues,
    "cluster-wide options",
    lambda export: export.stored.options | export.stored.inherited_options,
    needs_admin=True,
    is_named=False,
)
SECTIONS = {"options": _OPTIONS} | {name: one for feature in FEATURES for name, one in feature.sections.items()}


def export(request: Export) -> Fields:
    """Returns all sections, also empty ones, so that `apply --prune` makes another cluster equal."""
    return {name: one.export(request) for name, one in SECTIONS.items()}


@cache
def schema() -> Fields:
    """Returns the JSON Schema of the file. It describes fields and types; only `apply` checks every value."""
    nothing = create_model("Nothing", __base__=Resource)
    fields: Fields = {LEFT_OUT: (list[str], Field([], description="what the export does not contain; ignored"))}
    for name, section in SECTIONS.items():
        model: Any = section.model
        annotation = dict[str, model | None] if section.is_named else model | nothing
        fields[name] = annotation | None, Field(None, description=section.help)
    document = create_model("raftmft configuration", __config__=ConfigDict(extra="forbid"), **fields)
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **document.model_json_schema()}
