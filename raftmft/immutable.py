"""Frozen dataclasses that are quick to define.

`dataclass(frozen=True)` compiles six methods for each class. With hundreds of commands and records, that would be the
largest part of a process's start. The classes that are defined here share the code of their methods.
"""

from collections.abc import Callable, Sequence
from dataclasses import MISSING, FrozenInstanceError, dataclass, field, fields
from functools import cache
from operator import attrgetter
from types import CodeType, FunctionType
from typing import Any, NoReturn, TypeVar, dataclass_transform

_T = TypeVar("_T")


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def immutable(cls: type[_T]) -> type[_T]:
    """Works like `dataclass(frozen=True, slots=True)`, for a class whose constructor only stores its arguments.

    Raises TypeError for a class that needs `dataclass`, such as one with a `default_factory` or `__post_init__`.
    """
    kind: Any = dataclass(slots=True, init=False, repr=False, eq=False)(cls)
    members = fields(kind)
    names = tuple(each.name for each in members)
    defaults = tuple(each.default for each in members if each.default is not MISSING)
    if (
        names != kind.__match_args__
        or any(each.default_factory is not MISSING for each in members)
        or any(each.default is not MISSING for each in members[: len(members) - len(defaults)])
        or hasattr(kind, "__post_init__")
    ):
        raise TypeError(f"{kind.__name__} must have only positional fields, with constant defaults at the end")
    setters = {f"set_{number}": getattr(kind, name).__set__ for number, name in enumerate(names)}
    code = _constructor(len(names)).replace(co_varnames=("self", *names), co_qualname=f"{kind.__qualname__}.__init__")
    kind.__init__ = FunctionType(code, setters, argdefs=defaults)
    kind.__setattr__ = kind.__delattr__ = _refuse_change
    kind.__reduce__ = lambda self: (type(self), values_getter(names)(self))
    add_value_methods(kind)
    return kind  # type: ignore[no-any-return]


def add_value_methods(kind: Any) -> None:
    """Gives a dataclass with `eq=False, repr=False` its equality, hash and repr, apart from those that it defines."""
    key = values_getter([each.name for each in fields(kind) if each.compare])

    def equals(self: object, other: object) -> Any:
        return key(self) == key(other) if other.__class__ is self.__class__ else NotImplemented

    for name, method in (("__eq__", equals), ("__hash__", lambda self: hash(key(self))), ("__repr__", _describe)):
        if vars(kind).get(name) is None:
            setattr(kind, name, method)


def values_getter(names: Sequence[str]) -> Callable[[Any], tuple[Any, ...]]:
    """Returns a function that reads these attributes. Unlike `attrgetter`, it returns a tuple for any number."""
    return attrgetter(*names) if len(names) > 1 else lambda self: (getattr(self, names[0]),) if names else ()


@cache
def _constructor(count: int) -> CodeType:
    """Returns the code of an `__init__` that passes each of its `count` arguments to a global function `set_N`."""
    parameters = "".join(f", value_{number}" for number in range(count))
    body = "; ".join(f"set_{number}(self, value_{number})" for number in range(count))
    namespace: dict[str, FunctionType] = {}
    exec(f"def __init__(self{parameters}): {body or 'pass'}", {}, namespace)
    return namespace["__init__"].__code__


def _refuse_change(_: object, name: str, value: object = None) -> NoReturn:
    raise FrozenInstanceError(f"cannot change the field {name!r}")


def _describe(self: Any) -> str:
    shown = ", ".join(f"{each.name}={getattr(self, each.name)!r}" for each in fields(self) if each.repr)
    return f"{type(self).__qualname__}({shown})"
