"""Finds the handler of a request in a fixed table of routes."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from raftmft.immutable import immutable
from raftmft.protocols.https.http.heads import decode_path
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response

Handler = Callable[[HttpRequest], Awaitable[Response | None]]
REST = "{path}"
_SEGMENT = "[A-Za-z0-9_~=-][A-Za-z0-9_.~=-]{0,255}"


@immutable
class HttpRoute:
    """A method and a pattern, such as "/api/links/{id}" or "/files{path}".

    A {name} matches one segment of URL-safe characters. A final {path} matches nothing, or a slash and all that
    follows. `operation` describes the route in OpenAPI, and is None if the route is only for the web client.
    """

    method: str
    pattern: str
    handler: Handler
    operation: dict[str, Any] | None = None


class HttpRouter:
    """Matches the path as it was sent, before any decoding. The first pattern that matches decides."""

    def __init__(self, routes: Iterable[HttpRoute]) -> None:
        self._handlers: dict[str, dict[str, Handler]] = {}
        for route in routes:
            methods = self._handlers.setdefault(route.pattern, {})
            assert route.method not in methods, f"{route.method} {route.pattern} has two handlers"
            methods[route.method] = route.handler
        for methods in self._handlers.values():
            if "GET" in methods:
                methods.setdefault("HEAD", methods["GET"])
        self._patterns = [(pattern, _compile(pattern)) for pattern in self._handlers if "{" in pattern]

    def handler_of(self, request: HttpRequest) -> Handler:
        """Returns the handler, and stores the values of the pattern in the request. Raises HttpError."""
        request.route = self._match(request)
        methods = self._handlers[request.route]
        if request.method not in methods:
            allowed = ", ".join(methods)
            raise HttpError(405, f"the methods at this address are {allowed}", headers={"allow": allowed})
        return methods[request.method]

    def _match(self, request: HttpRequest) -> str:
        if request.path in self._handlers and "{" not in request.path:
            return request.path
        for pattern, expression in self._patterns:
            if match := expression.fullmatch(request.path):
                request.params = match.groupdict("")
                request.rest = decode_path(request.params.pop("path", ""))
                return pattern
        raise HttpError(404, "there is nothing at this address; files are below /files/, see /openapi.json")


def _compile(pattern: str) -> re.Pattern[str]:
    fixed = re.sub(r"\\{(\w+)\\}", lambda name: f"(?P<{name[1]}>{_SEGMENT})", re.escape(pattern.removesuffix(REST)))
    return re.compile(fixed + ("(?P<path>/.*)?" if pattern.endswith(REST) else ""))
