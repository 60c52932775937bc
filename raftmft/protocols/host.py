"""What a protocol server needs from the worker that runs it. worker/connections.py and worker/login.py implement it."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from raftmft.core.identity.commands import FtpTransport
from raftmft.files.session import FileSession
from raftmft.files.user_session import UserSession
from raftmft.files.write.buffers import WorkerBudget
from raftmft.wire.worker.logins import Proof, Verdict
from raftmft.wire.worker.message import WorkerRequest


@dataclass(frozen=True, slots=True)
class ProtocolTimings:
    """The time limits that a worker hands to its protocol servers. Only tests use other values."""

    ssh_offer_wait_s: float = 0.1
    """The longest wait for an OpenSSH client's list of ciphers (ssh/cipher_offer.py)."""
    ssh_nearby_round_trip_s: float = 0.03
    https_idle_s: float = 30.0
    ftp_idle_commands_period_s: float = 10.0
    ftp_reply_limit_s: float = 60.0
    """How long a client may leave replies unread once the kernel's buffers are full."""
    ftp_parallel_login_s: float = 5.0
    """How long a data connection that has stopped reusing its TLS session waits for a login that explains that."""
    ftp_active_s: float = 5.0
    """A draining worker ends sessions that have no open file and were silent this long."""


class AcceptedClient(NamedTuple):
    """A connection that the node has handed over.

    `number` identifies it to the node, and `limit_s` is the time that it has left to log in. `software` is what the
    client says it is, once the protocol server knows that. For FTP, `server_host` is the address that the client has
    dialed, and `is_proxied` says whether the connection came through a trusted load balancer.
    """

    address: str
    number: int
    limit_s: float
    software: str = ""
    server_host: str = ""
    is_proxied: bool = False
    identification: bytes = b""
    """The SSH identification line, if the node has already sent it."""
    gateway: str = ""
    """The name of the gateway through which it has connected, if any."""


class ClientConnection(Protocol):
    """What the worker needs from each connection of a protocol server."""

    session: UserSession | None
    """None until the client has logged in."""

    @property
    def client(self) -> AcceptedClient:
        """The client at the other end."""

    def is_busy(self) -> bool:
        """Returns whether the client has a file open or was active recently. A drain waits for such a connection."""

    def disconnect(self, reason: str) -> None:
        """Ends the connection."""


class Pooled:
    """Marks a ClientConnection that has no socket, but is a session that the requests of many connections share."""


class Host(Protocol):
    """Keeps track of connections, and gives them access to files."""

    memory: WorkerBudget

    @property
    def timings(self) -> ProtocolTimings:
        """The time limits for connections."""

    def connected(self, connection: ClientConnection) -> None:
        """Registers a new connection."""

    def logged_in(self, connection: ClientConnection) -> None:
        """Registers the session of a connection."""

    def disconnected(self, connection: ClientConnection, channels: list[asyncio.Task[None]]) -> None:
        """Forgets a connection. Its session ends when the tasks that serve its channels have finished."""

    def ended_without_login(self, client: AcceptedClient) -> None:
        """Reports to the node that a connection has ended before it had a session."""

    def left_during_login(self, client: AcceptedClient) -> None:
        """Takes the requests of a client that has disconnected out of the node's login queue."""

    def file_session(self, session: UserSession) -> FileSession:
        """Returns the file operations for a new channel."""

    async def ask[Result](self, message: WorkerRequest[Result]) -> Result:
        """Returns the node's reply to a request that does not concern files. Raises RaftmftError."""

    def spawn[Result](self, work: Coroutine[object, object, Result]) -> asyncio.Task[Result]:
        """Runs work in a task that is independent of the caller."""


class Authenticator(Protocol):
    """Asks the node about credentials. Methods raise Refused for wrong ones, and RaftmftError if it cannot decide."""

    async def check_key(self, client: AcceptedClient, user: str, key: bytes) -> Verdict:
        """Returns whether the user may log in with this public key or certificate, without logging in."""

    async def check_password(self, client: AcceptedClient, user: str, password: str) -> Verdict:
        """Checks a password without logging in."""

    async def log_in(self, client: AcceptedClient, user: str, proof: Proof) -> UserSession:
        """Commits a login. If the call is cancelled, the session is ended as soon as it exists."""

    async def log_in_by_password(
        self, client: AcceptedClient, user: str, password: str, new_password: str | None = None
    ) -> UserSession:
        """Checks a password and then works like `log_in`."""

    async def log_in_by_ftp(
        self, client: AcceptedClient, user: str, password: str, transport: FtpTransport
    ) -> UserSession:
        """Like `log_in_by_password`. The text of Refused may be shown to the client."""

    def report_refusal(self, client: AcceptedClient, user: str, reason: str, keys: str) -> None:
        """Reports a client that left after its keys were refused. `keys` is a digest of what it offered."""
