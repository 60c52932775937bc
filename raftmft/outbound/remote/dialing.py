"""Opens the connections to a partner's server, and explains what went wrong in each step."""

from __future__ import annotations

import hashlib
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from raftmft.memory_file import memory_file
from raftmft.outbound import dialer, network, tls
from raftmft.outbound.client_usage import missing_usage
from raftmft.outbound.remote.base import ConnectionStep, OnPassed, RemoteError
from raftmft.outbound.remote.endpoint import AS2, BUCKETS, Endpoint
from raftmft.text.addresses import address_text

MAX_HANDSHAKE_S = 20.0
SSH_GREETING = b"SSH-"
FTP_GREETING = b"220"

# OpenSSL's X509_V_ERR codes.
_NOT_YET_VALID = 9
_EXPIRED = 10
_WRONG_NAME = 62
_WRONG_ADDRESS = 64
_WEAK_CERTIFICATE = (66, 67, 68)  # a small key, a small key of a CA, a weak digest
_REFUSED_AS_OLD = (
    "UNSUPPORTED_PROTOCOL",
    "DH_KEY_TOO_SMALL",
    "UNSAFE_LEGACY_RENEGOTIATION_DISABLED",
    "WRONG_SIGNATURE_TYPE",
    "LEGACY_SIGALG_DISALLOWED_OR_UNSUPPORTED",
)
_REFUSED_BY_SERVER = ("ALERT_HANDSHAKE_FAILURE", "ALERT_PROTOCOL_VERSION", "ALERT_INSUFFICIENT_SECURITY")
ALLOW_LEGACY = "give the connection --legacy-algorithms"
NO_FINGERPRINT = "0" * 64
"""As a pin, it ends a connection after the handshake, before any credentials are sent."""
Connect = Callable[[Endpoint, OnPassed], object]


def server_of(endpoint: Endpoint) -> str:
    """Returns HOST:PORT for a message."""
    return address_text(endpoint.host, endpoint.port)


def dial(endpoint: Endpoint, on_passed: OnPassed) -> socket.socket:
    """Connects to the first of the endpoint's addresses that answers. Raises RemoteError."""

    def report(sock: socket.socket, address: str) -> socket.socket:
        on_passed(ConnectionStep.CONNECT, address_text(address, endpoint.port))
        return sock

    if not endpoint.addresses:
        raise RemoteError(ConnectionStep.RESOLVE, f"{endpoint.host} has no address; check the host name")
    try:
        return dialer.reach(dialer.DialRoute(endpoint.addresses, endpoint.proxy), endpoint.host, endpoint.port, report)
    except OSError as error:
        raise RemoteError(ConnectionStep.CONNECT, dialer.why_unreachable(server_of(endpoint), error)) from None


def peek_greeting(endpoint: Endpoint, sock: socket.socket) -> bytes:
    """Returns the first bytes that the server sends by itself, or b"". They remain unread."""
    sock.settimeout(endpoint.peek_limit_s)
    with suppress(OSError):
        return sock.recv(len(SSH_GREETING), socket.MSG_PEEK)
    return b""


def other_protocol(endpoint: Endpoint, greeting: bytes, otherwise: str) -> RemoteError:
    """Returns the error for a server that does not speak the endpoint's protocol."""
    if greeting.startswith(SSH_GREETING):
        otherwise = "is an SSH server; use sftp://, or check the port"
    elif greeting.startswith(FTP_GREETING) and endpoint.is_implicit_tls:
        otherwise = "does not use implicit TLS; use explicit TLS, or the port for implicit TLS (usually 990)"
    elif greeting.startswith(FTP_GREETING):
        otherwise = "is an FTP server; use ftps://, or check the port"
    return RemoteError(ConnectionStep.HANDSHAKE, f"{server_of(endpoint)} {otherwise}")


def greeting_of(endpoint: Endpoint) -> bytes:
    """Opens another connection to learn which protocol the server speaks. Returns b"" if that is not possible."""
    with suppress(RemoteError), dial(endpoint, lambda step, detail: None) as sock:
        return peek_greeting(endpoint, sock)
    return b""


def _shake_hands(endpoint: Endpoint, on_passed: OnPassed) -> None:
    Trust(endpoint).secure(dial(endpoint, on_passed), on_passed).close()


class Trust:
    """The TLS settings of an endpoint. Raises RemoteError if they are unusable.

    A fingerprint identifies the server by itself: unless there is also a CA, the issuer, the name and the validity
    period of the certificate are not checked.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        if endpoint.fingerprints and not endpoint.ca:
            self.context = tls.untrusting_context()
            self.context.check_hostname = False
            self.context.verify_mode = ssl.CERT_NONE
        elif endpoint.trusts_system_cas and not (endpoint.client_certificate or endpoint.allows_legacy_algorithms):
            self.context = tls.system_context()
        else:
            try:
                self.context = tls.client_context(endpoint.ca or None)
            except ValueError as error:
                raise RemoteError(ConnectionStep.VERIFY, f"the CA is unusable ({error}); give it again") from None
        if endpoint.allows_legacy_algorithms:
            tls.allow_legacy(self.context)
        if endpoint.client_certificate:
            try:
                with memory_file(f"{endpoint.client_certificate}\n{endpoint.key}\n".encode()) as path:
                    self.context.load_cert_chain(path, password=lambda: endpoint.passphrase)
            except OSError, ValueError:
                raise RemoteError(
                    ConnectionStep.LOGIN,
                    "the client certificate cannot be loaded; check that its key and passphrase belong to it",
                ) from None

    def secure(self, sock: socket.socket, on_passed: OnPassed, connect: Connect = _shake_hands) -> ssl.SSLSocket:
        """Performs the handshake and verifies the server. Closes the socket if it raises RemoteError.

        After a failure, `connect` repeats the steps up to here, to learn whether legacy algorithms would help.
        """
        endpoint = self._endpoint
        sock.settimeout(MAX_HANDSHAKE_S)
        try:
            secured = self.context.wrap_socket(sock, server_hostname=endpoint.host)
        except ssl.SSLCertVerificationError as error:
            on_passed(ConnectionStep.HANDSHAKE, "the server uses TLS")
            raise RemoteError(ConnectionStep.VERIFY, self._why_untrusted(error)) from None
        except OSError as error:
            raise self._handshake_error(error, connect) from None
        try:
            on_passed(ConnectionStep.HANDSHAKE, f"{secured.version()}, {(secured.cipher() or [''])[0]}")
            fingerprint = self.check_fingerprint(secured.getpeercert(binary_form=True))
        except BaseException:
            secured.close()
            raise
        trusted = "pinned" if endpoint.fingerprints else f"valid for {endpoint.host}"
        until = (secured.getpeercert() or {}).get("notAfter")
        on_passed(
            ConnectionStep.VERIFY, f"the certificate {fingerprint} is {trusted}" + (f" until {until}" if until else "")
        )
        return secured

    def check_fingerprint(self, certificate: bytes | None) -> str:
        """Returns the fingerprint of a certificate in DER format. Raises RemoteError if another one is pinned."""
        fingerprint = hashlib.sha256(certificate or b"").hexdigest()
        if self._endpoint.fingerprints and fingerprint not in self._endpoint.fingerprints:
            raise RemoteError(
                ConnectionStep.VERIFY,
                f"the server's certificate is {fingerprint}, not the pinned one; ask the "
                "server's operator before you change the fingerprint",
                fingerprint,
            )
        return fingerprint

    def _why_untrusted(self, error: ssl.SSLCertVerificationError) -> str:
        host = self._endpoint.host
        if error.verify_code == _EXPIRED:
            return f"the certificate of {host} has expired; ask the server's operator to renew it"
        if error.verify_code == _NOT_YET_VALID:
            return f"the certificate of {host} is not valid yet; check the clock of this host"
        if error.verify_code in (_WRONG_NAME, _WRONG_ADDRESS):
            return f"the server's certificate is not issued for {host}; use a host name that it lists"
        if error.verify_code in _WEAK_CERTIFICATE:
            return (
                f"the certificate of {host} is too weak ({error.verify_message}); pin its fingerprint, or "
                f"{ALLOW_LEGACY} if a trusted CA has issued it"
            )
        return (
            f"the certificate of {host} is not trusted ({error.verify_message.rstrip('.')}); give the CA that "
            "issued it, or pin its fingerprint"
        )

    def _handshake_error(self, error: OSError, connect: Connect) -> RemoteError:
        endpoint = self._endpoint
        reason = str(getattr(error, "reason", None) or "")
        if reason in tls.NOT_TLS_REASONS:
            advice = ", or write http://" if endpoint.kind in (*BUCKETS, AS2) else ""
            is_first_message = endpoint.kind in (*BUCKETS, AS2) or endpoint.is_implicit_tls
            greeting = greeting_of(endpoint) if is_first_message else b""
            return other_protocol(endpoint, greeting, f"does not use TLS; check the port{advice}")
        cause = "no answer" if isinstance(error, TimeoutError) else reason_of(error)
        may_be_old = not endpoint.allows_legacy_algorithms and not isinstance(error, TimeoutError)
        if may_be_old and (offer := self._legacy_offer(reason, connect)):
            return RemoteError(
                ConnectionStep.HANDSHAKE,
                f"{server_of(endpoint)} needs old TLS settings; {ALLOW_LEGACY} to "
                f"accept them (it offers {offer}; the handshake failed: {cause})",
            )
        advice = "check that the server supports TLS 1.2, and whether it requires a client certificate"
        if not isinstance(error, TimeoutError):
            advice = missing_usage(endpoint.client_certificate) or advice
        return RemoteError(
            ConnectionStep.HANDSHAKE, f"the TLS handshake with {server_of(endpoint)} failed ({cause}); {advice}"
        )

    def _legacy_offer(self, reason: str, connect: Connect) -> str:
        """Returns what the server chooses with legacy algorithms, or "" unless their lack explains a failed handshake.

        A TLS server does not list what it supports, so this takes another handshake, in which no secret is used.
        """
        passed: dict[ConnectionStep, str] = {}
        with suppress(RemoteError):
            connect(
                replace(
                    self._endpoint,
                    allows_legacy_algorithms=True,
                    ca="",
                    fingerprints=[NO_FINGERPRINT],
                    user="",
                    password="",
                    client_certificate="",
                    key="",
                    passphrase="",
                ),
                passed.__setitem__,
            )
        if ConnectionStep.HANDSHAKE not in passed:  # the server may insist on the client certificate
            is_old = self._endpoint.client_certificate and reason in _REFUSED_AS_OLD
            return "only outdated versions or parameters" if is_old else ""
        version, _, cipher = passed[ConnectionStep.HANDSHAKE].partition(", ")
        is_current = version in ("TLSv1.2", "TLSv1.3") and any(
            cipher == one["name"] for one in self.context.get_ciphers()
        )
        was_refused = reason in _REFUSED_AS_OLD or (reason.endswith(_REFUSED_BY_SERVER) and version != "TLSv1.3")
        return f"{version} with {cipher}" if was_refused or not is_current else ""  # otherwise, the failure has passed


def reason_of(error: BaseException) -> str:
    """Returns a short description of a connection error, without OpenSSL's file names and line numbers."""
    if isinstance(error, TimeoutError):
        return "the server does not answer, or is too slow"
    if isinstance(error, EOFError | ssl.SSLEOFError | ssl.SSLZeroReturnError | ConnectionResetError | BrokenPipeError):
        return "the server closed the connection"
    if isinstance(error, ssl.SSLError) and getattr(error, "reason", None):
        return error.reason.lower().replace("_", " ")
    return network.reason_of(error)
