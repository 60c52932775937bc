"""The message with which a worker asks for the operator's name and logo."""

from dataclasses import field

from raftmft.immutable import unchanging
from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.message import WorkerRequest, message


@unchanging
class Branding:
    """The name, and the logo's SHA-256 and media type. Each is "" if it is not set."""

    name: str = ""
    logo_sha256: str = ""
    logo_type: str = ""
    logo: bytes = field(default=b"", repr=False)
    """The image, unless the worker has it already."""
    has_password_reset: bool = False
    """Whether the sign-in page offers to reset a password."""
    notice: str = ""
    """The value of `login.notice`."""


@message("https.branding", LOGINS)
class GetBranding(WorkerRequest[Branding]):
    """Reads the node's own copy of the state, without a barrier, so it also works without a quorum."""

    known_sha256: str
