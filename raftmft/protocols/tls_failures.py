"""Logs failed TLS handshakes with their cause and the next step.

Each kind of connection and cause has its own rate limit, so that a scanner does not hide a partner's different problem.
Health checks are not logged: they send nothing, reset the connection, or identify themselves.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from functools import cache, lru_cache

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey

from raftmft.core.options import TLS_CIPHERS_KEY
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.tls import NOTHING_IN_COMMON, ConnectionLost, HandshakeFailed, NotTls, TlsStream, TooSlow
from raftmft.protocols.tls_contexts import COMPAT_CIPHERS, Offer, base_context
from raftmft.text.display import clipped

HTTPS = "HTTPS"
CONTROL = "FTPS"
DATA = "FTPS data"
MAX_CHARS = 600
"""Limits the logged list of a client's ciphers."""
_HAPROXY_CHECK = b"HAPROXYSSLCHK"
_SSL_2_HELLO = 0x80
_SESSION_ID_OFFSET = 43
_ALL_CIPHERS = "ALL:@SECLEVEL=0"

_TRUST = "it must trust the issuer (see raftmft https show), and dial a name that the certificate contains"
_OLD_VERSION = "old_version", "the client supports neither TLS 1.2 nor TLS 1.3; enable one in the client, or update it"
_USE_TLS = {
    HTTPS: "it must use an address that begins with https://",
    CONTROL: "for explicit TLS, it must dial ftp_port, and begin the handshake after AUTH TLS",
    DATA: "it must encrypt its data connections too",
}
_VERSION_ERRORS = ("UNSUPPORTED_PROTOCOL", "VERSION_TOO_LOW", "UNKNOWN_PROTOCOL", "TLSV1_ALERT_PROTOCOL_VERSION")

_logs: defaultdict[tuple[str, str], LimitedLog] = defaultdict(lambda: LimitedLog(logging.getLogger(__name__)))


def log_failure(kind: str, address: str, reason: str, text: str, user: str = "") -> None:
    """Logs at a limited rate. `kind` is HTTPS, CONTROL or DATA, and `reason` is a constant that names the cause."""
    about = fields(address=address, reason=reason, user=user)
    _logs[kind, reason].say(
        "the TLS handshake of an %s connection from %s failed: %s",
        kind,
        f"{address} (user {user})" if user else address,
        text,
        extra=about,
    )


def log_handshake(kind: str, address: str, stream: TlsStream, error: ConnectionLost, offer: Offer) -> None:
    """Logs an error of `stream.handshake`, unless the client may be a health check. Call it before `stream.abort`."""
    if cause := cause_of(kind, stream, error, offer):
        log_failure(kind, address, *cause)


def cause_of(kind: str, stream: TlsStream, error: ConnectionLost, offer: Offer) -> tuple[str, str] | None:
    """Returns the reason and the text for `log_failure`, or None if the client may be a health check."""
    if isinstance(error, NotTls):
        if stream.first_byte == _SSL_2_HELLO:
            return "old_version", "the client sent a hello in the format of SSL 2; disable SSLv2Hello, or update it"
        return "plain_text", f"the client sent plain text; {_USE_TLS[kind]}"
    if isinstance(error, HandshakeFailed):
        return None if _HAPROXY_CHECK in error.hello else _explain(error, offer)
    if stream.first_byte is None or stream.is_lost:
        return None
    if isinstance(error, TooSlow):
        return "timed_out", "the client did not finish it in time; check for a firewall that inspects the connection"
    return "abandoned", f"the client closed the connection, as some do that reject the server's certificate; {_TRUST}"


def _explain(error: HandshakeFailed, offer: Offer) -> tuple[str, str]:
    reason = error.reason
    if reason in _VERSION_ERRORS:
        return _OLD_VERSION
    if reason in NOTHING_IN_COMMON:
        suites = _suites_in(error.hello)
        known = _suites_of(_ALL_CIPHERS)
        names = ",".join(known[suite][0] if suite in known else f"0x{suite:04x}" for suite in suites)
        return "no_common_cipher", (
            f"the client has no cipher, curve or signature algorithm in common with this "
            f"server; {_remedy(suites, offer)}. It offers {clipped(names, MAX_CHARS)}"
        )
    if error.lacks_client_usage:
        return "client_certificate", (
            "the client's certificate or its issuer lacks the clientAuth usage, and this "
            "node cannot make exceptions; replace the certificate, or see raftmft doctor"
        )
    if reason == "CERTIFICATE_VERIFY_FAILED":
        return "client_certificate", (
            f"the client's certificate is not accepted ({error.detail}); replace it, or "
            "trust its issuer with raftmft ftp client-ca add"
        )
    if "ALERT" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason):
        return "server_certificate", f"the client rejected the server's certificate ({error.detail}); {_TRUST}"
    return "other", f"OpenSSL reports '{error.detail}'; see the client's log, and check that it trusts the certificate"


def _remedy(suites: list[int], offer: Offer) -> str:
    def matches(ciphers: str, keys: set[str]) -> bool:
        return any(key in keys and suite in suites for suite, (_, key) in _suites_of(ciphers).items())

    present = set(map(_key_type, offer.certificates))
    add_rsa = "set https_rsa_certificate"
    allow_old = f"run: raftmft config set {TLS_CIPHERS_KEY} compat"
    if not matches(offer.ciphers, present):
        for ciphers, keys, step in (
            (offer.ciphers, {"auth-rsa"}, add_rsa),
            (COMPAT_CIPHERS, present, allow_old),
            (COMPAT_CIPHERS, {"auth-rsa"}, f"{add_rsa} and {allow_old}"),
            (offer.ciphers, {"auth-ecdsa"}, "set https_certificate to an ECDSA certificate"),
        ):
            if matches(ciphers, keys):
                return f"to allow it, {step}"
    return "no cipher setting would allow it, so update the client"


@lru_cache(4)
def _key_type(certificate: bytes) -> str:
    is_rsa = isinstance(x509.load_pem_x509_certificate(certificate).public_key(), RSAPublicKey)
    return "auth-rsa" if is_rsa else "auth-ecdsa"


@cache
def _suites_of(ciphers: str) -> dict[int, tuple[str, str]]:
    """Returns the name and the certificate's key type for the number of each cipher suite."""
    return {one["id"] & 0xFFFF: (one["name"], one["auth"]) for one in base_context(Offer((), ciphers)).get_ciphers()}


def _suites_in(hello: bytes) -> list[int]:
    """Returns the first cipher suites in the record of a ClientHello (RFC 8446, 4.1.2). It accepts any bytes."""
    rest = hello[_SESSION_ID_OFFSET:]
    rest = rest[1 + int.from_bytes(rest[:1]) :]
    listed = rest[2 : 2 + min(int.from_bytes(rest[:2]), MAX_CHARS)]
    return [int.from_bytes(listed[start : start + 2]) for start in range(0, len(listed), 2)]
