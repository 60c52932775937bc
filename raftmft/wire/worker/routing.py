"""Finds the method that handles a message by the message's class."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import cache
from inspect import getmembers_static
from typing import TypeVar, get_type_hints

from raftmft.wire.worker.message import Message, UnknownOperation

Handler = Callable[..., Awaitable[object]]
_Handler = TypeVar("_Handler", bound=Handler)
_MARK = "is_message_handler"


def handles(method: _Handler) -> _Handler:
    """Marks an async method as the handler of the message class with which its last parameter is annotated."""
    setattr(method, _MARK, True)
    return method


class Routes:
    """The methods of some objects that are marked with `@handles`.

    Raises TypeError if a message has two handlers, or if a handler does not declare its message's reply type.
    """

    def __init__(self, *services: object) -> None:
        self._handlers: dict[type[Message], Handler] = {}
        for service in services:
            service_class: type = type(service)
            for kind, name in _marked_methods(service_class):
                handler = getattr(service, name)
                if self._handlers.setdefault(kind, handler) != handler:
                    raise TypeError(f"{kind.NAME} has two handlers")

    def __contains__(self, message: Message) -> bool:
        return type(message) in self._handlers

    def handler_of(self, message: Message) -> Handler:
        """Returns the bound method that handles the message. Raises UnknownOperation."""
        handler = self._handlers.get(type(message))
        if handler is None:
            raise UnknownOperation(message.NAME)
        return handler


@cache
def _marked_methods(service: type) -> list[tuple[type[Message], str]]:
    found = []
    for name, method in getmembers_static(service, lambda member: hasattr(member, _MARK)):
        *_, kind, reply = get_type_hints(method).values()
        if reply != kind.REPLY:
            raise TypeError(f"{service.__name__}.{name} must return {kind.REPLY}, the reply to {kind.NAME}")
        found.append((kind, name))
    return found
