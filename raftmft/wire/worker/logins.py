"""Messages about logins and the end of connections and sessions.

An `address` is the client's host and port. A `connection` is the number under which the node handed it over. A
`client` is the software that the client says it is, such as its SSH version string.
"""

from dataclasses import field

from raftmft.immutable import unchanging
from raftmft.wire.worker.lanes import KILLS, LOGINS, LOGOUTS, REVOCATIONS
from raftmft.wire.worker.message import Notification, WorkerRequest, message


@unchanging
class Verdict:
    """The node's judgment of a password or a key, before any login is committed."""

    credential: int
    """The version of the user's credentials against which it was checked, or 0 if there is no such user or the password
    is wrong.
    """
    needs_code: bool
    """The client must be asked for a one-time code."""
    problem: str = ""
    """The reason why a key is not accepted, or ""."""


@message("auth.key", LOGINS)
class CheckKey(WorkerRequest[Verdict]):
    """Checks whether a public key or certificate is accepted for the user. The worker verifies the signatures."""

    user: str
    key: bytes
    address: str


@message("auth.check", LOGINS)
class CheckPassword(WorkerRequest[Verdict]):
    """Checks a password without logging in."""

    user: str
    password: str = field(repr=False)
    address: str


@unchanging
class Proof:
    """What a client has proven so far. `credential` comes from the Verdict on its password or key."""

    method: str
    credential: int
    key: bytes | None = None
    code: str | None = field(default=None, repr=False)
    new_password: str | None = field(default=None, repr=False)


@unchanging
class LoggedIn:
    """A session whose login is committed."""

    session: int
    uid: int
    start_directory: str = ""
    """Empty for the root."""


@message("auth.login", LOGINS)
class LogIn(WorkerRequest[LoggedIn]):
    """Commits a login whose password or key has been checked."""

    user: str
    address: str
    connection: int
    proof: Proof
    client: str = ""


@message("auth.password", LOGINS)
class LogInByPassword(WorkerRequest[LoggedIn]):
    """Checks a password and commits the login. A one-time code, if the user needs one, is appended to the password."""

    user: str
    address: str
    connection: int
    password: str = field(repr=False)
    new_password: str | None = field(default=None, repr=False)
    client: str = ""


@message("auth.refused")
class LoginRefused(Notification):
    """Reports that a connection ended after its keys were refused."""

    user: str
    address: str
    reason: str
    keys: str = ""
    """A digest of all names and keys that the client offered."""


@message("auth.left")
class ClientLeft(Notification):
    """Reports that a client no longer awaits the result of its login, which therefore leaves the login queue."""

    address: str


@message("conn.end")
class ConnectionEnded(Notification):
    """Reports that a connection ended without a login."""

    connection: int


@message("session.end", LOGOUTS)
class EndSession(WorkerRequest[None]):
    """Commits the logout of a session whose files are all closed."""

    session: int
    reason: str


@message("conn.kill", REVOCATIONS)
class KillConnections(WorkerRequest[None]):
    """Asks a worker to close those of these connections that have not logged in."""

    connections: list[int]
    reason: str


@message("gateway.cut", REVOCATIONS)
class CutGateway(WorkerRequest[None]):
    """Asks a worker to close a gateway's connections up to this number, including those that it has yet to receive."""

    gateway: str
    last_connection: int
    reason: str


@message("session.kill", KILLS)
class KillSession(WorkerRequest[None]):
    """Asks a worker to disconnect a session."""

    session: int
    reason: str = ""
    only_if_idle: bool = False
