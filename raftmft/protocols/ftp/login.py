"""Logs an FTP client in. The node decides (node/services/ftp_logins.py); this module prepares the question."""

from __future__ import annotations

import logging

from cryptography import x509

from raftmft.core.identity.commands import FtpTransport
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.outcome import Code
from raftmft.errors import FailureCondition, RaftmftError
from raftmft.files.errors import Refused
from raftmft.files.user_session import UserSession
from raftmft.logs.lines import fields
from raftmft.protocols.host import AcceptedClient, Authenticator
from raftmft.text.certificate_lists import fingerprint_of, id_of

log = logging.getLogger(__name__)

MAX_NAME_CHARS = 256


class LoginFailed(Exception):
    """The client is not logged in, and may see the text. If `is_temporary`, the same login may succeed later."""

    def __init__(self, text: str, *, is_temporary: bool = False) -> None:
        super().__init__(text)
        self.is_temporary = is_temporary


async def log_in(
    authenticator: Authenticator,
    client: AcceptedClient,
    user: str | bytes,
    password: str | bytes,
    *,
    is_tls: bool,
    certificate: bytes | None,
    is_verified: bool,
) -> UserSession:
    """Commits a login. Raises LoginFailed. If the call is cancelled, the session is ended as soon as it exists.

    `certificate` is the client's certificate in DER format. A text may have undecodable bytes as surrogates.
    """
    transport = _transport_with(certificate, is_verified=is_verified) if certificate else FtpTransport(is_tls)
    name = composed(_decoded(user)[:MAX_NAME_CHARS])
    try:
        return await authenticator.log_in_by_ftp(
            client._replace(software=_decoded(client.software)), name, _decoded(password), transport
        )
    except Refused as refusal:
        raise LoginFailed(str(refusal), is_temporary=refusal.code in (Code.LIMIT, Code.STALE_EPOCH)) from None
    except RaftmftError as error:
        if error.condition != FailureCondition.OVERLOADED:  # the node logs overload, at a limited rate
            log.info(
                "the FTP login from %s could not be decided: %s",
                client.address,
                error,
                extra=fields(address=client.address),
            )
        raise LoginFailed("This server cannot accept logins at the moment; try again.", is_temporary=True) from None


def _decoded(text: str | bytes) -> str:
    """Clients that predate UTF-8 in FTP usually send Latin-1."""
    data = text if isinstance(text, bytes) else text.encode("utf-8", "surrogateescape")
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")


def _transport_with(certificate: bytes, *, is_verified: bool) -> FtpTransport:
    """The common name is "" unless the subject has exactly one."""
    fingerprint = fingerprint_of(certificate)
    try:
        parsed = x509.load_der_x509_certificate(certificate)
        names = parsed.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        known_as = fingerprint if is_verified else id_of(fingerprint, parsed.not_valid_after_utc)
    except ValueError, TypeError, KeyError, x509.InvalidVersion:
        return FtpTransport(True, fingerprint if is_verified else "")
    return FtpTransport(True, known_as, composed(str(names[0].value))[:MAX_NAME_CHARS] if len(names) == 1 else "")
