"""Describes the fields of resources for the control panel, which builds its forms from them (web/actions/fields.js)."""

from __future__ import annotations

from dataclasses import asdict

from pydantic.fields import FieldInfo

from raftmft.core.identity.access import rights
from raftmft.node.auth.directory.model import NOT_IN_TEMPLATE
from raftmft.node.config.common.form import Form
from raftmft.node.config.common.model import Fields, Resource, Shape
from raftmft.node.config.tenants import User
from raftmft.server.features import FEATURES

RESOURCES = {kind: model for feature in FEATURES for kind, model in feature.forms.items()}
_CONTROLS = {"text": "text", "whole": "number", "flag": "flag", "texts": "list"}


def definitions() -> Fields:
    """Returns the fields of each resource, the fields of an account template, and the rights with their presets."""
    return {
        "fields": {kind: form_of(model) for kind, model in RESOURCES.items()},
        "template": [name for name in User.fields() if name not in NOT_IN_TEMPLATE],
        "rights": list(rights.WORDS),
        "presets": {name: rights.words_of(bits) for name, bits in rights.SETS.items()},
    }


def form_of(model: type[Resource]) -> list[Fields]:
    """Describes each field that is not hidden, with `name`, `help`, `multiple` and the attributes of Form."""
    described = (_described(name, field) for name, field in model.fields().items())
    return [one for one in described if not one.get("hidden")]


def _described(name: str, field: FieldInfo) -> Fields:
    shape = Shape.of(field)
    word = name.replace("_", "-")
    form: Fields = {
        "name": name,
        "help": field.description or "",
        "multiple": shape.kind == "texts",
        "choices": shape.choices,
        "control": "choices" if shape.choices else _CONTROLS.get(shape.kind),
        "required": field.is_required(),
        "option": f"--{word} {{}}",
    }
    if shape.kind == "flag":
        form |= {"option": f"--{word}", "otherwise": f"--no-{word}"}
    for annotation in field.metadata:
        if isinstance(annotation, Form):
            form |= {key: value for key, value in asdict(annotation).items() if value}
    assert form["control"] or form.get("hidden"), f"annotate {name} with a Form that has a control, or with HIDDEN"
    return {key: value for key, value in form.items() if value}
