"""Checks what FTPS needs ctypes for. A handshake in memory shows whether clients see the effects of tls_tickets.py."""

from __future__ import annotations

import ssl
from contextlib import suppress

from raftmft.errors import RaftmftError
from raftmft.protocols import tls_client_usage, tls_tickets
from raftmft.protocols.ftp import limits
from raftmft.protocols.tls_contexts import Offer, base_context

_FLIGHTS = 3
"""One more than usual, in case the server asks for another key share."""


def ticket_faults(offer: Offer) -> list[str]:
    """Describes what does not work in this process. Raises RaftmftError if the check itself fails."""
    try:
        lifetime_s, has_new_ticket = _observe(base_context(offer))
    except OSError as error:
        raise RaftmftError(f"a test handshake failed: {error}") from None
    faults = []
    if lifetime_s < limits.TLS_SESSION_S:
        faults.append(f"sessions can be resumed for only {lifetime_s // 60} minutes")
    if not has_new_ticket:
        faults.append("TLS 1.3 clients get no new ticket before a transfer")
    if faults:
        faults.append("transfers that must reuse a session can therefore fail")
    if not tls_client_usage.is_available():
        faults.append("client certificates without the clientAuth usage are refused even if they are accepted")
    return faults


def _observe(context: ssl.SSLContext) -> tuple[int, bool]:
    """Returns the lifetime of a client's ticket, and whether it receives an additional one."""
    tls_tickets.set_lifetime(context, limits.TLS_SESSION_S)
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname = False
    trusting.verify_mode = ssl.CERT_NONE
    up = ssl.MemoryBIO()
    down = ssl.MemoryBIO()
    client = trusting.wrap_bio(down, up)
    server = context.wrap_bio(up, down, server_side=True)
    for side in (client, server) * _FLIGHTS:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()

    def next_session() -> ssl.SSLSession:
        server.write(b".")
        client.read()
        assert client.session is not None
        return client.session

    first = next_session()
    tls_tickets.add_ticket(server)
    return first.ticket_lifetime_hint, next_session().id != first.id
