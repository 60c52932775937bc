"""Refuses the empty body that a client sends after a Basic challenge if it cannot read its file a second time.

Python's urllib does that with a file object, and Node's request with a stream. Both would report success. The second
attempt, chunked or with a length of 0, looks like the upload of a file that really is empty, so the node remembers
whether the challenged request had content (node/services/https/challenges.py).
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from functools import partial

from raftmft.errors import RaftmftError
from raftmft.protocols.host import Host
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.routing import Handler
from raftmft.wire.client_guesses import Guess
from raftmft.wire.worker.https_clients import NoteChallenge, TakeChallenge

EXHAUSTED = (
    "the upload had content before the Basic challenge, but is empty now; the client cannot read its file "
    "twice, so send the Authorization header with the first request"
)


async def guarded(host: Host, handle: Handler, request: HttpRequest) -> Response | None:
    """Runs a handler. Reading a body that has lost its content raises HttpError in it."""
    if request.method != "PUT" or not (request.content_length == 0 or _may_be_stream(request)):
        return await handle(request)
    authorization = request.headers.get("authorization", "")
    is_basic = authorization.lower().startswith("basic ")
    if is_basic:
        request.on_empty_body = partial(_check, host, _key_of(request))
    try:
        response = await handle(request)
    except HttpError as error:
        if error.status == 401 and not authorization:
            with suppress(RaftmftError):
                await host.ask(NoteChallenge(_key_of(request), await request.may_have_content()))
        raise
    if is_basic and request.content_length != 0:  # the content has arrived, so the next file may be empty
        with suppress(RaftmftError):
            await host.ask(NoteChallenge(_key_of(request), False))
    return response


def _may_be_stream(request: HttpRequest) -> bool:
    """A stream is chunked, but a proxy may give it a length. Python and Node are then recognized by their headers."""
    headers = request.headers
    is_python_or_node = headers.get("accept-encoding") == "identity" or Guess.CANNOT_REPEAT_BODY.applies_to(
        request.client.software
    )
    may_be_proxied = "x-forwarded-for" in headers or request.is_last  # by default, nginx reuses no connection
    return request.content_length is None or (is_python_or_node and may_be_proxied)


def _key_of(request: HttpRequest) -> bytes:
    client_host = request.client.address.rpartition(":")[0]
    return hashlib.blake2b(f"{client_host} {request.path} {request.client.software}".encode(), digest_size=16).digest()


async def _check(host: Host, key: bytes) -> None:
    if await host.ask(TakeChallenge(key)):
        raise HttpError(400, EXHAUSTED, "invalid")
