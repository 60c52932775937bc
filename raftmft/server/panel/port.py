"""Assembles the admin port from the API and the panel. Routes below /panel/ are private to the panel."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import trio
from starlette.requests import HTTPConnection
from starlette.responses import JSONResponse

from raftmft.cluster.wrapping import read_key_file
from raftmft.core.options import NOTICE_KEY
from raftmft.node.api import server
from raftmft.node.api.fields import Field, validating
from raftmft.node.api.guard import Guard
from raftmft.node.api.operations import ANYBODY, MANAGER, ApiOperation, Call, Caller, build
from raftmft.node.api.tokens import Tokens
from raftmft.node.auth.sign_in_attempts import SignInAttempts
from raftmft.node.config.common.spelling import period_of, trash_of
from raftmft.node.egress.proxies import optional_proxy
from raftmft.node.members.faults import Faults
from raftmft.server.admin.app import admin_api
from raftmft.server.admin.waiting import gated
from raftmft.server.components import Components
from raftmft.server.panel import pages
from raftmft.server.panel.downloads import Downloads
from raftmft.server.panel.history import LoadHistory
from raftmft.server.panel.live import Live
from raftmft.server.panel.names import Names
from raftmft.server.panel.oidc import Oidc
from raftmft.server.panel.onboarding import Onboarding
from raftmft.server.panel.passwords import Passwords
from raftmft.server.panel.search import Search
from raftmft.server.panel.tickets import Tickets
from raftmft.server.panel.uploads import Uploads
from raftmft.text.addresses import address_text, is_private_way
from raftmft.text.amounts import duration_of, size_of


class AdminPort:
    """The server of the admin port. It must be created before the node's peer links start."""

    def __init__(self, node: Components, faults: Faults) -> None:
        self._node = node
        state = node.state
        epoch = node.epoch
        url = node.admin_tls.url
        self._tokens = Tokens(read_key_file(node.data_dir.admin_token).strip(), state, epoch.barrier)
        tickets = self._tickets = Tickets(state, epoch, self._tokens, node.seed.cluster_id, url.startswith("https"))
        all_on_one_host = is_private_way(f"http://{address_text(node.settings.advertise, 80)}")
        self._history = LoadHistory(
            node.seed.me,
            node.links,
            lambda: (*node.workers.moved, node.dispatch.operations, node.workers.sessions),
            url if tickets.is_secure or all_on_one_host else "",
        )
        # Counted separately, so that an unresponsive provider cannot lock out administrators who have a password.
        attempts = SignInAttempts(node.logins.record_refusal)
        at_provider = SignInAttempts(node.logins.record_refusal)
        oidc = Oidc(
            state,
            epoch,
            node.vault,
            node.keys.present,
            tickets,
            at_provider,
            node.settings.admin_url,
            optional_proxy(node.settings),
        )
        api, open_routes = admin_api(node, faults)
        self._operations = [
            *api,
            *oidc.operations(),
            *Downloads(api).operations(),
            *Live(node, self._history, tickets).operations(),
            *Passwords(state, epoch, node.vault, self._tokens, tickets, attempts).operations(),
            *Names(state, epoch).operations(),
            *Onboarding(state, epoch, node.ports.is_served).operations(),
            *Uploads(state, epoch).operations(),
            *Search(state, epoch).operations(),
            ApiOperation("GET", "/panel/me", "Show the current sign-in and sign-in methods", self._me, role=ANYBODY),
            ApiOperation("POST", "/panel/sign-out", "Sign out", self._sign_out, role=MANAGER),
            ApiOperation(
                "GET",
                "/panel/amount",
                "Parse a size, duration or retention period",
                _amount,
                role=MANAGER,
                query=(
                    Field("kind", "text", "", required=True, choices=("size", "duration", "period", "trash")),
                    Field("text", "text", "", required=True),
                ),
            ),
        ]
        self._open_routes = [*open_routes, *oidc.open_routes()]

    async def run(self) -> None:
        """Serves the Unix socket and the TCP port until cancelled."""
        # Compiling the routes and reading the panel's files takes too long for the event loop.
        routed = await trio.to_thread.run_sync(
            lambda: build(self._operations, [*self._open_routes, *pages.open_routes()])
        )
        app = gated(routed, self._node.level_gate)
        guarded = Guard(app, self._tokens.authenticate, self._recognise)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.run, Guard(app, None), self._node.listeners.admin_unix)
            nursery.start_soon(server.run, guarded, self._node.listeners.admin, self._node.admin_tls)
            nursery.start_soon(self._node.admin_tls.run)
            await self._node.level_gate.opened.wait()
            nursery.start_soon(self._history.run)

    async def _recognise(self, request: HTTPConnection) -> Caller | None:
        return await self._tickets.recognise(request) if self._node.level_gate.is_open else None

    async def _me(self, call: Call) -> Any:
        node = self._node
        person = self._tickets.find(call.caller.ticket)
        return {
            "name": person and person.name,
            "role": person and person.role,
            "cluster": node.seed.cluster,
            "has_provider": node.state.machine.admins.provider() is not None,
            "notice": node.state.machine.options.get(NOTICE_KEY),
            "has_quorum": node.view.has_quorum(),
        }

    async def _sign_out(self, call: Call) -> Any:
        return await self._tickets.end(call.caller, JSONResponse({}))


async def _amount(call: Call) -> Any:
    readers: dict[str, Callable[[str], Any]] = {
        "size": size_of,
        "duration": duration_of,
        "period": period_of,
        "trash": trash_of,
    }
    with validating():
        return readers[call.query["kind"]](call.query["text"])
