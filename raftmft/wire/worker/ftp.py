"""Messages about the FTP ports."""

from dataclasses import field

from raftmft.core.identity.commands import FtpTransport
from raftmft.immutable import unchanging
from raftmft.text.passive import DEFAULT_PORTS
from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.logins import LoggedIn
from raftmft.wire.worker.message import Notification, WorkerRequest, message

EXHAUSTED, STRANGER, BAD_HEADER, TIMED_OUT, BOUNCE = DATA_PROBLEMS = (
    "no_free_port",
    "other_address",
    "proxy_header",
    "timed_out",
    "active_refused",
)
"""The reasons for which a data connection was not made."""
ARRIVED = "arrived"


@unchanging
class FtpConfig:
    """The node's FTP settings and the cluster's FTP options, as a part of `Settings`. Networks are in CIDR notation."""

    listen: str = "127.0.0.1"
    """The IP address to which passive ports are bound."""
    passive_ports: str = DEFAULT_PORTS
    advertise: str = ""
    own_ports: list[int] = field(default_factory=list)
    trusted_proxies: list[str] = field(default_factory=list)
    plain_networks: list[str] = field(default_factory=list)
    allows_active: bool = False
    requires_session_reuse: bool = False
    client_cas: bytes = b""
    """Concatenated DER certificates."""
    keepalive_s: float = 0
    ascii_allows_nul: bool = False
    lenient_gateways: list[str] = field(default_factory=list)
    """The gateways without a requirement of session reuse."""
    notice: str = ""


@message("ftp.login", LOGINS)
class LogInByFtp(WorkerRequest[LoggedIn]):
    """Checks a password and commits the login. The text of a rejection may be shown to the client."""

    user: str
    address: str
    connection: int
    password: str = field(repr=False)
    transport: FtpTransport
    client: str = ""


@message("ftp.client")
class NameClient(WorkerRequest[None]):
    """Records the software that a client has named after its login."""

    session: int
    client: str


@message("ftp.unclean_close")
class AllowsUncleanClose(WorkerRequest[bool]):
    """Asks whether the user's uploads may end without a TLS close_notify."""

    user: str


@message("ftp.session_reuse")
class WaivesSessionReuse(WorkerRequest[str]):
    """Asks why a session may continue without TLS session reuse. "" refuses it, which is recorded if it `is_final`."""

    session: int
    is_required: bool
    is_tls_1_3: bool
    is_final: bool


@message("ftp.raw_names")
class WantsRawNames(WorkerRequest[bool]):
    """Asks whether the user's listings have names that are not UTF-8 unchanged."""

    user: str


@message("ftp.problems")
class DataProblems(Notification):
    """Reports how often each of DATA_PROBLEMS has occurred since the last report."""

    counts: dict[str, int]
