"""Checks the value of an outcome against the type that its command declares, which mypy takes on trust."""

from functools import cache
from types import UnionType
from typing import get_args, get_origin, get_type_hints

from raftmft.core.command import TypedCommand


def declared_value(kind):
    """The TypedDict of a command's value, or None."""
    return get_args(kind.__orig_bases__[0])[0] if issubclass(kind, TypedCommand) else None


@cache
def _classes_by_key(declared) -> dict:
    hints = get_type_hints(declared).items()
    return {
        key: {get_origin(one) or one for one in (get_args(hint) if isinstance(hint, UnionType) else [hint])}
        for key, hint in hints
    }


def check_value(command, value: dict) -> None:
    if (declared := declared_value(type(command))) is None:
        return
    classes = _classes_by_key(declared)
    assert declared.__required_keys__ <= value.keys() <= classes.keys(), f"{value} is no {declared.__name__}"
    for key, item in value.items():
        assert type(item) in classes[key], f"{key} of {declared.__name__} is {item!r}"
