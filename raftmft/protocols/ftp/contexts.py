"""The TLS context of a control connection and its data connections.

Each control connection has a context of its own, and so its own session cache and ticket keys. A data connection that
resumes a session has therefore proved that it belongs to this login. Creating one costs about as much as a handshake.
The context keeps its certificate when the node gets a new one.
"""

from __future__ import annotations

import ssl
import time
from functools import cached_property

from raftmft.protocols import tls_client_usage, tls_failures, tls_tickets
from raftmft.protocols.ftp import limits
from raftmft.protocols.tls import ConnectionLost, TlsStream
from raftmft.protocols.tls_contexts import Offers, base_context


class SessionTls:
    """The TLS settings of the client at `address`. Creating it or a context raises OSError.

    With `client_cas`, which are concatenated DER certificates, it asks the client for a certificate. The handshake
    fails if the client presents one that none of them has issued, unless it lacks the clientAuth usage.
    """

    def __init__(self, offers: Offers, client_cas: bytes, address: str) -> None:
        self._offers = offers
        self._client_cas = client_cas
        self._address = address
        self.offer = offers.usual
        self.is_resuming = False
        """Whether any data connection has resumed a session."""
        self._use_offer()

    @property
    def has_expired(self) -> bool:
        """Whether the session of the control connection's handshake is too old to be resumed."""
        return time.time() >= self._expiry_s

    @cached_property
    def unrelated_context(self) -> ssl.SSLContext:
        """Answers data connections that do not resume the login's session. Resuming theirs proves nothing."""
        return self.new_context()

    def new_context(self) -> ssl.SSLContext:
        """Returns a context that is like `context`, but shares no sessions with it."""
        context = base_context(self.offer)
        if self._client_cas:
            context.load_verify_locations(cadata=self._client_cas)
            context.verify_mode = ssl.CERT_OPTIONAL
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an issuing CA can be trusted without its root
            tls_client_usage.defer_to_login(context)
        return context

    async def handshake(self, stream: TlsStream, deadline: float) -> None:
        """Performs the handshake of the control connection. It logs a failure, and raises ConnectionLost."""
        began_s = time.monotonic()
        try:
            await stream.handshake(deadline, on_mismatch=self._widen)
        except ConnectionLost as error:
            if stream.first_byte is None and time.monotonic() - began_s >= limits.HEALTH_CHECK_S:
                self.log("not_begun", "the client did not begin it; if it uses explicit TLS, it must dial ftp_port")
            tls_failures.log_handshake(tls_failures.CONTROL, self._address, stream, error, self.offer)
            raise

    def log(self, reason: str, text: str) -> None:
        """Logs, at a limited rate, why the control connection has no TLS."""
        tls_failures.log_failure(tls_failures.CONTROL, self._address, reason, text)

    async def _widen(self) -> ssl.SSLContext:
        self.offer = await self._offers.widen()
        self._use_offer()
        return self.context

    def _use_offer(self) -> None:
        self.context = self.new_context()
        lifetime_s = tls_tickets.set_lifetime(self.context, limits.TLS_SESSION_S)
        self._expiry_s = int(time.time()) + lifetime_s
        self.is_renewable = lifetime_s == limits.TLS_SESSION_S
        """Whether tls_tickets.py works, so that a client that uses each ticket only once gets enough of them."""
