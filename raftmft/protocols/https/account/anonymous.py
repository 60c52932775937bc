"""Limits the requests about accounts that need no authentication."""

from __future__ import annotations

from raftmft.errors import RaftmftError
from raftmft.protocols.https.account.answers import ask
from raftmft.protocols.https.common.errors import RETRY_AFTER
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest
from raftmft.protocols.login_queue import turn
from raftmft.wire.fair_queue import FairQueue
from raftmft.wire.worker import message
from raftmft.wire.worker.accounts import SignInByPassword

# These limit the anonymous requests that the node works on. Passwords wait in the node's own queue instead.
PLACES = 128
PLACES_OF_ADDRESS = 16

MAX_FIELD_CHARS = 1024


class AnonymousRequests:
    """Passes anonymous requests to the node. All routes of a worker share one instance."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._queue = FairQueue(PLACES, PLACES_OF_ADDRESS)

    async def ask[Reply](self, request: HttpRequest, question: message.WorkerRequest[Reply]) -> Reply:
        """Returns the node's reply. Raises HttpError."""
        try:
            if question.NAME == SignInByPassword.NAME:
                return await ask(self._site, question)
            async with turn(self._queue, request.client.address):
                return await ask(self._site, question)
        except RaftmftError:  # its text may name a directory or its servers
            raise HttpError(
                503, "signing in is not possible at the moment; try again later", "unavailable", RETRY_AFTER
            ) from None


def check_lengths(*fields: str | None) -> None:
    """Raises HttpError if a field is too long."""
    if any(len(text or "") > MAX_FIELD_CHARS for text in fields):
        raise HttpError(400, f"a field may have at most {MAX_FIELD_CHARS} characters", "invalid")
