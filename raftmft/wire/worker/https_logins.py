"""Messages about the pooled sessions of the HTTPS port (protocols/https/access/)."""

from dataclasses import field

from raftmft.immutable import unchanging
from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.message import WorkerRequest, message

# The kinds of credential. Except for a password, the kind is also the prefix of a session's `source`.
PASSWORD = "password"
API_KEY = "api-key"
SIGN_IN = "sign-in"
LINK = "link"

UNAUTHENTICATED = "unauthenticated"
"""The code of the rejection for a credential that is not valid."""
UNAVAILABLE = "unavailable"
"""The code of the rejection for a request that cannot be answered now."""


@unchanging
class HttpsLogin:
    """A session whose login is committed."""

    session: int
    uid: int
    user: str
    method: str
    source: str
    """The revocable credential, as KIND:ID, or "" for a password."""
    credential: int
    """The user's credential number if the session depends on it, or 0."""
    valid_s: float
    """How long the session may accept new requests before the credential must be verified again."""


@message("https.login", LOGINS)
class LogInByCredential(WorkerRequest[HttpsLogin]):
    """Verifies a credential and commits a login. `user` may be "" if the secret identifies the user."""

    kind: str
    user: str
    secret: str = field(repr=False)
    address: str
    client: str = ""


@message("https.confirm")
class ConfirmLogin(WorkerRequest[bool]):
    """Returns, after a read barrier, whether a session may serve another request. See HttpsLogin for `credential`."""

    session: int
    credential: int
