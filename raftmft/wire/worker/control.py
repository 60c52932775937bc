"""Messages that start, configure, monitor and stop a worker."""

from dataclasses import field

from raftmft.immutable import unchanging
from raftmft.wire.worker.ftp import FtpConfig
from raftmft.wire.worker.lanes import CONTROL, LOGINS
from raftmft.wire.worker.message import Notification, WorkerRequest, message

EXIT_DISK_FAILED = 3
"""The exit code of a worker after a failed write or sync."""


@message("settings", CONTROL)
class Settings(WorkerRequest[None]):
    """Gives a worker the settings for new connections and new chunks. Existing connections keep theirs."""

    algorithms: str
    """The name of a profile of SSH algorithms."""
    host_keys: list[bytes] = field(repr=False)
    """The private keys that identify this server."""
    next_host_keys: list[bytes] = field(repr=False)
    """The private keys that are only announced to clients."""
    keepalive_s: float
    """How long a client may be silent before it is probed, or 0 for no probes."""
    content_keys: list[bytes] = field(repr=False)
    """The keys of stored content, the newest last."""
    encrypts: bool
    has_inline_uploads: bool = False
    https_certificate: bytes = field(default=b"", repr=False)
    """The certificate chain and private key for HTTPS and FTPS in PEM format, or b"" if this node has none."""
    ftp: FtpConfig | None = None
    """None if this node has no FTP port."""
    deduplicates_copies: bool = False
    """Whether `dedup.scope` is cluster."""
    https_proxies: list[str] = field(default_factory=list)
    """The networks of `https.trusted_proxies`. They also apply to the next request of an existing connection."""
    allows_old_tls_ciphers: bool = False
    notice: str = ""
    """The value of `login.notice`."""


@message("tls.rsa_certificate", LOGINS)
class GetRsaCertificate(WorkerRequest[bytes]):
    """Returns the RSA counterpart of `Settings.https_certificate`, or b"". It is valid until the next `Settings`."""


@message("tls.acme_challenges", LOGINS)
class GetAcmeChallenges(WorkerRequest[dict[str, bytes]]):
    """Returns the SHA-256 of the key authorization for each name that a CA may be validating by TLS-ALPN-01."""


@unchanging
class Greeting:
    """Everything that a worker needs to start serving."""

    node_name: str
    settings: Settings
    store_dir: str
    writer: str
    """The name under which the worker writes segments."""
    segment_bytes: int
    window_chunks: int
    banner_version: str
    traces_endpoint: str = ""
    board_fd: int = -1
    """The inherited descriptor of the node's board (board.py), or -1 if there is none."""
    state_path: str = ""
    """The state's SQLite file, which the worker may read while the board says so."""
    traces_proxy: tuple[str, ...] = ("", "")
    """See `traces.start`."""


@message("hello", CONTROL)
class Hello(WorkerRequest[Greeting]):
    """A worker's first message."""

    pid: int


@message("worker.settle")
class AwaitSettings(WorkerRequest[None]):
    """Waits, for a limited time, until all workers have the settings that the node has applied."""


@message("load")
class Load(Notification):
    """Reports a worker's activity, at most once a second."""

    sessions: int
    bytes_in: int
    """File content received since the worker started."""
    bytes_out: int
    """File content sent since the worker started."""
    operations: int
    """Client requests other than reads and writes since the last report."""
    transfers: list[tuple[bool, str, float]]
    """For each transfer that ended since the last report: whether it was an upload, its result, and its seconds."""
    idle_sessions: int = 0
    cpu_percent: int = 0
    """The part of the last second for which the worker used or awaited a core."""
    lag_ms: int = 0


@message("tls.probe_tickets")
class ProbeTickets(WorkerRequest[list[str]]):
    """Asks a worker what it cannot do with the TLS sessions of FTPS (protocols/ftp/ticket_probe.py)."""


@message("drain", CONTROL)
class Drain(WorkerRequest[None]):
    """Asks a worker to take no more connections, checkpoint its uploads and end its sessions within the time."""

    timeout_s: float


@message("drill.delay_syncs", CONTROL)
class DelaySyncs(WorkerRequest[None]):
    """Makes a worker's syncs slow for this long, as part of a drill."""

    seconds: float


@message("end-idle", CONTROL)
class EndIdle(WorkerRequest[int]):
    """Asks a worker to end idle connections: all, or those from `addresses`. Returns how many of them it still has."""

    is_for_all: bool
    addresses: list[str]
