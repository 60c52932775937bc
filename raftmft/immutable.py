"""Dataclasses that are quick to define.

`dataclass(frozen=True)` compiles six methods for each class. With hundreds of commands, messages and records, that
would be the largest part of a process's start. The classes that are defined here share the code of their methods.
"""

from collections.abc import Callable, Sequence
from dataclasses import MISSING, Field, FrozenInstanceError, dataclass, field, fields
from functools import cache
from operator import attrgetter
from types import CodeType, FunctionType
from typing import Any, NoReturn, dataclass_transform


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def immutable[T](cls: type[T]) -> type[T]:
    """Works like `dataclass(frozen=True, slots=True)`, for a class whose constructor only stores its arguments.

    Raises TypeError for a class that needs `dataclass`, such as one with a `default_factory` or `__post_init__`.
    """
    kind: Any = _define(cls, has_generated_init=False)
    names = kind.__match_args__
    setters = {f"set_{number}": getattr(kind, name).__set__ for number, name in enumerate(names)}
    _add_init(kind, _init_code("set_{0}(self, value_{0})", len(names)), setters)
    kind.__setattr__ = kind.__delattr__ = _refuse_change
    kind.__reduce__ = lambda self: (type(self), values_getter(names)(self))
    return kind


@dataclass_transform(field_specifiers=(field,))
def unchanging[T](cls: type[T]) -> type[T]:
    """Like `immutable`, but nothing prevents a change, which halves the cost of an instance. `field` is allowed."""
    has_field_options = any(isinstance(value, Field) for value in vars(cls).values())
    kind: Any = _define(cls, has_generated_init=has_field_options)
    if not has_field_options:
        names = kind.__match_args__
        _add_init(kind, _init_code("self.name_{0} = value_{0}", len(names)).replace(co_names=names), {})
    return kind


def values_getter(names: Sequence[str]) -> Callable[[Any], tuple[Any, ...]]:
    """Returns a function that reads these attributes. Unlike `attrgetter`, it returns a tuple for any number."""
    return attrgetter(*names) if len(names) > 1 else lambda self: (getattr(self, names[0]),) if names else ()


def _define(cls: type, *, has_generated_init: bool) -> type:
    kind: type = dataclass(slots=True, init=has_generated_init, repr=False, eq=False)(cls)
    key = values_getter([each.name for each in fields(kind) if each.compare])

    def equals(self: object, other: object) -> Any:
        return key(self) == key(other) if other.__class__ is self.__class__ else NotImplemented

    for name, method in (("__eq__", equals), ("__hash__", lambda self: hash(key(self))), ("__repr__", _describe)):
        if vars(kind).get(name) is None:
            setattr(kind, name, method)
    return kind


def _add_init(kind: Any, code: CodeType, namespace: dict[str, Any]) -> None:
    members = fields(kind)
    names = tuple([each.name for each in members if each.default_factory is MISSING])
    defaults = tuple([each.default for each in members if each.default is not MISSING])
    is_ordered = all(each.default is MISSING for each in members[: len(members) - len(defaults)])
    if len(names) < len(members) or names != kind.__match_args__ or not is_ordered or hasattr(kind, "__post_init__"):
        raise TypeError(f"{kind.__name__} must have only positional fields, with constant defaults at the end")
    code = code.replace(co_varnames=("self", *names), co_qualname=f"{kind.__qualname__}.__init__")
    kind.__init__ = FunctionType(code, namespace, argdefs=defaults)


@cache
def _init_code(statement: str, count: int) -> CodeType:
    """Returns the code of an `__init__` that runs `statement` with the number of each of its arguments `value_N`."""
    parameters = "".join(f", value_{number}" for number in range(count))
    body = "; ".join(map(statement.format, range(count))) or "pass"
    namespace: dict[str, FunctionType] = {}
    exec(f"def __init__(self{parameters}): {body}", {}, namespace)
    return namespace["__init__"].__code__


def _refuse_change(_: object, name: str, value: object = None) -> NoReturn:
    raise FrozenInstanceError(f"cannot change the field {name!r}")


def _describe(self: Any) -> str:
    shown = ", ".join(f"{each.name}={getattr(self, each.name)!r}" for each in fields(self) if each.repr)
    return f"{type(self).__qualname__}({shown})"
