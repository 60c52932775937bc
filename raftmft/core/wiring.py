"""What the domains need to construct their components and to collect the handlers of those components."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.option_store import Options
from raftmft.core.settings import Settings
from raftmft.core.state import State


class Context(NamedTuple):
    """The parts of the state machine that all domains share."""

    state: State
    settings: Settings
    options: Options
    audit: AuditWriter


class Component(Protocol):
    """A part of the state machine that applies commands."""

    handlers: Handlers


def combine(*components: Component) -> Handlers:
    """Returns the handlers of all `components`. Raises TypeError if two of them handle the same command."""
    combined: Handlers = {}
    for component in components:
        if shared := combined.keys() & component.handlers.keys():
            raise TypeError(f"more than one component handles {', '.join(sorted(cls.__name__ for cls in shared))}")
        combined |= component.handlers
    return combined
