"""The answer to a tus request whose upload has lost the bytes that it had received."""

import asyncio
from types import SimpleNamespace

from raftmft.errors import FailureCondition, RaftmftError
from raftmft.protocols.https.tus.routes import mount


def test_the_client_is_told_how_to_get_past_missing_content():
    async def serve(request, handler):
        raise RaftmftError("no member has an intact copy").due_to(FailureCondition.CONTENT_MISSING)

    (route,) = (route for route in mount("", serve) if route.method == "PATCH")
    response = asyncio.run(route.handler(SimpleNamespace(method="PATCH")))
    assert response.status == 500 and b"cancel the upload" in response.body and b"content_missing" in response.body
