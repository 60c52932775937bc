"""The two steps of a sign-in at an OpenID Connect provider, for administrators and for users.

The state of a sign-in in progress is sealed into a cookie. The browser can therefore return to a different node, and
only the browser that started the sign-in can complete it.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Any

import trio

from raftmft.cluster.certificates import SealBroken, seal, unseal
from raftmft.core.identity.admins.accounts import StoredProvider
from raftmft.core.outcome import Code
from raftmft.node.host.clock import now_ms
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.errors import Rejected
from raftmft.outbound.optional_proxy import OptionalProxy
from raftmft.text.display import clipped
from raftmft.wire.worker.accounts import OIDC_LIMIT_S

STEP_LIMIT_S = 60
"""The time limit for all requests that one step of a sign-in sends to the provider."""
MAX_THREADS = 4


class Flow:
    """The client secret is sealed as `secret_name`. A cookie that is sealed for one `purpose` opens for no other."""

    def __init__(
        self, vault: Vault, cluster_key: Callable[[], bytes], secret_name: str, purpose: str, proxy: OptionalProxy
    ) -> None:
        self._vault = vault
        self._cluster_key = cluster_key
        self._secret_name = secret_name
        self._purpose = purpose
        self._threads = trio.CapacityLimiter(MAX_THREADS)
        self._proxy = proxy

    async def begin(self, provider: StoredProvider, redirect_uri: str) -> tuple[str, str]:
        """Returns the URL to send the browser to, and the value of the cookie. Raises Rejected."""
        begun = await self._ask("begin", provider, redirect_uri)
        url = begun.pop("url")
        return url, self.seal({**begun, "provider": provider.since})

    async def finish(self, provider: StoredProvider, cookie: str, query: Mapping[str, str]) -> dict[str, Any]:
        """Returns the verified claims, given the query of the callback. Raises Rejected."""
        begun = self.open(cookie)
        if (begun["state"], begun["provider"]) != (query.get("state"), provider.since):
            raise Rejected(Code.INVALID, "the response is for another sign-in, or has expired")
        if "code" not in query:
            raise Rejected(Code.INVALID, f"identity provider: {clipped(query.get('error', 'no code'), 64)}")
        return await self._ask("finish", provider, begun, query["code"])

    def seal(self, values: dict[str, Any], step: str = "") -> str:
        """Returns a cookie from which `open` gets the values back, for the same `step` and within OIDC_LIMIT_S."""
        kept = json.dumps({**values, "until_ms": now_ms() + 1000 * OIDC_LIMIT_S})
        return base64.b16encode(seal(self._cluster_key(), self._purpose + step, kept.encode())).decode()

    def open(self, cookie: str, step: str = "") -> dict[str, Any]:
        """Reverses `seal`. Raises Rejected."""
        try:
            values: dict[str, Any] = json.loads(
                unseal(self._cluster_key(), self._purpose + step, base64.b16decode(cookie))
            )
        except ValueError, SealBroken:
            raise Rejected(Code.INVALID, "the sign-in was not started in this browser") from None
        if values["until_ms"] < now_ms():
            raise Rejected(Code.INVALID, "the response is for another sign-in, or has expired")
        return values

    async def _ask(self, step: str, provider: StoredProvider, *args: Any) -> dict[str, Any]:
        """Calls a function of oidc_provider.py in a thread. The module is imported there too, because importing it
        takes as long as an election.
        """
        secret = self._vault.open(self._secret_name, provider.sealed_secret).decode()
        args = (*args, self._proxy)
        with trio.move_on_after(STEP_LIMIT_S):
            return await trio.to_thread.run_sync(
                lambda: getattr(import_module("raftmft.node.auth.oidc_provider"), step)(provider, secret, *args),
                limiter=self._threads,
                abandon_on_cancel=True,
            )
        raise Rejected(Code.INVALID, f"identity provider: no answer within {STEP_LIMIT_S} s; try again")
