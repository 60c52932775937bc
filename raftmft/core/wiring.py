"""What the domains need to construct their components and to collect the handlers of those components."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple, Protocol

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Command, Handlers
from raftmft.core.option_store import Options
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State


class Context(NamedTuple):
    """The parts of the state machine that all domains share."""

    state: State
    settings: ClusterSettings
    options: Options
    audit: AuditWriter


class Component(Protocol):
    """A part of the state machine that applies commands."""

    handlers: Handlers


class Layer(NamedTuple):
    """Wrappers around the handlers of `commands`. `wrap` gets the handlers below the layer and returns the wrappers."""

    wrap: Callable[[Handlers], Handlers]
    commands: Iterable[type[Command]]


def combine(*components: Component) -> Handlers:
    """Returns the handlers of all `components`. Raises TypeError if two of them handle the same command."""
    combined: Handlers = {}
    for component in components:
        if shared := combined.keys() & component.handlers.keys():
            raise TypeError(f"more than one component handles {_names(shared)}")
        combined |= component.handlers
    return combined


def add_layers(handlers: Handlers, layers: Iterable[Layer]) -> None:
    """Wraps `handlers` in place, innermost layer first. Raises TypeError if a layer differs from its declaration."""
    for layer in layers:
        wrappers = layer.wrap(dict(handlers))
        if differing := wrappers.keys() ^ set(layer.commands):
            raise TypeError(f"a layer differs from its declaration in {_names(differing)}")
        handlers |= wrappers


def _names(commands: Iterable[type[Command]]) -> str:
    return ", ".join(sorted(kind.__name__ for kind in commands))
