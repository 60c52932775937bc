"""Messages of the pages at which people choose a password with a mailed link, or ask for such a link."""

from dataclasses import field

from raftmft.immutable import unchanging
from raftmft.wire.worker.accounts import OfferedSeed
from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.message import WorkerRequest, message


@message("account.reset_request", LOGINS)
class RequestReset(WorkerRequest[None]):
    """Asks for a password reset for a user name or an email address. The reply is the same for any text."""

    user: str
    address: str


@unchanging
class PasswordLink:
    """The account that a valid token belongs to, and the rules for its new password.

    Only a user without the web client has `choices` (core/web_accounts/acceptance.py) and `protocols`, and a `seed` if
    a second factor must be set up.
    """

    user: str
    has_password: bool
    needs_code: bool
    min_length: int
    kinds: int
    password_requirements: str
    choices: list[str] = field(default_factory=list)
    protocols: list[str] = field(default_factory=list)
    seed: OfferedSeed | None = None


@message("account.link_show", LOGINS)
class ShowPasswordLink(WorkerRequest[PasswordLink]):
    """Describes a token, without using it up."""

    token: str = field(repr=False)
    address: str


@unchanging
class PasswordChosen:
    """`cookie` is that of a new sign-in if the user has a second factor. `access` counts what still gives access."""

    cookie: str = field(repr=False)
    access: dict[str, int]


@message("account.link_redeem", LOGINS)
class RedeemPasswordLink(WorkerRequest[PasswordChosen]):
    """Uses up a token, and sets the password. `code` is needed if the user has a second factor."""

    token: str = field(repr=False)
    address: str
    new_password: str = field(repr=False)
    code: str = field(repr=False)


@message("account.invitation_accept", LOGINS)
class AcceptInvitation(WorkerRequest[str]):
    """Uses up the invitation of a user without the web client. The reply has the details for connecting, as JSON.

    `code` belongs to the offered `secret`, or else to the user's second factor.
    """

    token: str = field(repr=False)
    address: str
    key: str = field(default="", repr=False)
    new_password: str = field(default="", repr=False)
    code: str = field(default="", repr=False)
    secret: str = field(default="", repr=False)
