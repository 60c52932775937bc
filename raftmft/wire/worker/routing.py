"""Finds the method that handles a message by the message's class."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from inspect import getmembers_static, iscoroutinefunction
from typing import Any, NamedTuple, get_args, get_type_hints

from raftmft.wire.worker.message import UnknownOperation, WorkerMessage

Handler = Callable[..., Any]
_MARK = "is_message_handler"


def handles[Method: Handler](method: Method) -> Method:
    """Marks a method as the handler of the message class with which its last parameter is annotated.

    The method returns the reply, and may be async. In a node, a plain method may instead take a further parameter,
    `Responder[type of the reply]`, and reply through that later (node/workers/responder.py).
    """
    setattr(method, _MARK, True)
    return method


class HandlerRoute(NamedTuple):
    """A bound method that handles a message, and its form."""

    handler: Handler
    is_async: bool
    takes_responder: bool


class Routes:
    """The methods of some objects that are marked with `@handles`.

    Raises TypeError if a message has two handlers, or if a handler does not declare its message's reply type.
    """

    def __init__(self, *services: object) -> None:
        self._routes: dict[type[WorkerMessage], HandlerRoute] = {}
        for service in services:
            service_class: type = type(service)
            for kind, name, takes_responder in _marked_methods(service_class):
                handler = getattr(service, name)
                route = HandlerRoute(handler, iscoroutinefunction(handler), takes_responder)
                if self._routes.setdefault(kind, route) != route:
                    raise TypeError(f"{kind.NAME} has two handlers")

    def __contains__(self, message: WorkerMessage) -> bool:
        return type(message) in self._routes

    def route_of(self, message: WorkerMessage) -> HandlerRoute:
        """Returns the route of the message. Raises UnknownOperation."""
        try:
            return self._routes[type(message)]
        except KeyError:
            raise UnknownOperation(message.NAME) from None

    def handler_of(self, message: WorkerMessage) -> Handler:
        """Returns the bound method that handles the message. Raises UnknownOperation."""
        return self.route_of(message).handler


@cache
def _marked_methods(service: type) -> list[tuple[type[WorkerMessage], str, bool]]:
    found = []
    for name, method in getmembers_static(service, lambda member: hasattr(member, _MARK)):
        *parameters, reply = get_type_hints(method).values()
        takes_responder = bool(get_args(parameters[-1]))
        if takes_responder:
            (reply,) = get_args(parameters.pop())
        kind = parameters[-1]
        if reply != kind.REPLY:
            raise TypeError(f"{service.__name__}.{name} must return {kind.REPLY}, the reply to {kind.NAME}")
        found.append((kind, name, takes_responder))
    return found
