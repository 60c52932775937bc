"""What an FTP login needs besides the password: TLS, and a client certificate that belongs to the user.

A worker's TLS library has verified that a certificate comes from a trusted CA. That does not say whose it is. It
belongs to a user if the user lists its fingerprint, or, for a user who lists none, if its common name is the user's
name. A certificate never replaces the password.
"""

from __future__ import annotations

from raftmft.core.identity.access.fields import CERTIFICATE_REQUIRED, CERTIFICATES
from raftmft.core.identity.access.profiles import Profile
from raftmft.core.identity.commands import FtpTransport
from raftmft.core.identity.credentials.bans import covers, parse_host
from raftmft.core.options import FTP_CERTIFICATES_KEY, FTP_PLAIN_KEY, ON, Options

NO_TLS = "plain FTP not allowed"
NO_CERTIFICATE, FOREIGN_CERTIFICATE = "no client certificate", "client certificate of someone else"


def transport_problem(options: Options, profile: Profile, user: str, address: str, transport: FtpTransport) -> str:
    """Returns why the user may not log in over this connection, or ""."""
    if not transport.is_tls and not any(covers(network, parse_host(address)) for network in options.get(FTP_PLAIN_KEY)):
        return NO_TLS
    listed = profile.own.get(CERTIFICATES)
    if not transport.fingerprint:
        is_required = listed or profile.each(CERTIFICATE_REQUIRED) or options.get(FTP_CERTIFICATES_KEY) == ON
        return NO_CERTIFICATE if is_required else ""
    is_own = transport.fingerprint in listed.split(",") if listed else transport.common_name == user
    return "" if is_own else FOREIGN_CERTIFICATE
