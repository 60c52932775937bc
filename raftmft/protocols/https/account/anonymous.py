"""Limits the requests about accounts that need no authentication."""

from __future__ import annotations

from collections import Counter

from raftmft.errors import RaftmftError
from raftmft.protocols.https.account.answers import ask
from raftmft.protocols.https.common.errors import RETRY_AFTER
from raftmft.protocols.https.common.site import Reply, Site
from raftmft.protocols.https.http.messages import HttpError, Request
from raftmft.wire.worker import message

MAX_WAITING_OF_HOST, MAX_WAITING, MAX_HOSTS_WAITING = 16, 48, 128
"""Limits the anonymous requests that wait for the node, because each occupies a slot on the link, which sessions need
too. Between the last two numbers, only a host with none waiting may add one, so that a few cannot lock others out.
"""
MAX_FIELD_CHARS = 1024


class AnonymousRequests:
    """Passes anonymous requests to the node. All routes of a worker share one instance."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._waiting: Counter[str] = Counter()

    async def ask(self, request: Request, question: message.Request[Reply]) -> Reply:
        """Returns the node's reply. Raises HttpError."""
        host = request.client.address.rpartition(":")[0]
        of_host, total = self._waiting[host], self._waiting.total()
        if of_host >= MAX_WAITING_OF_HOST or total >= (MAX_WAITING if of_host else MAX_HOSTS_WAITING):
            raise HttpError(429, "too many sign-ins at once; try again", "limit", RETRY_AFTER)
        self._waiting[host] += 1
        try:
            return await ask(self._site, question)
        except RaftmftError:  # its text may name a directory or its servers
            raise HttpError(503, "signing in is not possible at the moment; try again later", "unavailable",
                            RETRY_AFTER) from None
        finally:
            self._waiting -= Counter([host])


def check_lengths(*fields: str | None) -> None:
    """Raises HttpError if a field is too long."""
    if any(len(text or "") > MAX_FIELD_CHARS for text in fields):
        raise HttpError(400, f"a field may have at most {MAX_FIELD_CHARS} characters", "invalid")
