"""Messages about users' sign-ins to the web client, and about changes to their own accounts.

A `cookie` is the secret of a sign-in, and an `address` is the client's host and port.
"""

from dataclasses import field

from raftmft.immutable import unchanging
from raftmft.wire.worker.lanes import LOGINS
from raftmft.wire.worker.message import WorkerRequest, message

OIDC_CALLBACK = "/api/oidc/callback"
OIDC_LIMIT_S = 600
"""How long a user has to sign in at the identity provider, and again to enter a one-time code."""

# The codes of rejections for a user who is already signed in.
WRONG_PASSWORD = "wrong_password"
WRONG_CODE = "wrong_code"

MUST_ENROLL = "must_enroll"
"""The code of the rejection of a sign-in that lacks only the second factor that a group requires."""


@message("account.sign_in", LOGINS)
class SignInByPassword(WorkerRequest[str]):
    """Verifies a password and a one-time code, and returns the cookie of a new sign-in."""

    user: str
    address: str
    password: str = field(repr=False)
    code: str = field(repr=False)
    new_password: str | None = field(repr=False)


@message("account.sign_out", LOGINS)
class SignOut(WorkerRequest[None]):
    """Ends a sign-in and its sessions, if it exists."""

    cookie: str = field(repr=False)


@message("account.has_provider", LOGINS)
class HasProvider(WorkerRequest[bool]):
    """Returns whether users can use single sign-on. It is rejected for a ban, which the sign-in page then shows."""

    address: str


@unchanging
class OidcStep:
    """The result of a step of single sign-on: a `cookie` if the user is signed in, and otherwise `sealed`."""

    url: str = ""
    """Where to send the browser, after the first step."""
    sealed: str = field(default="", repr=False)
    """The encrypted state, which the browser presents at the next step."""
    cookie: str = field(default="", repr=False)
    must_enroll: bool = False
    """Whether the next step is EnrollByOidc instead of EnterOidcCode."""


@message("account.oidc_begin", LOGINS)
class BeginOidc(WorkerRequest[OidcStep]):
    """Starts single sign-on. The browser returns to `origin`, unless the cluster has a public URL."""

    address: str
    origin: str


@message("account.oidc_finish", LOGINS)
class FinishOidc(WorkerRequest[OidcStep]):
    """Verifies the provider's response, which is in `query`. Signs in, unless the user also needs a one-time code."""

    address: str
    sealed: str = field(repr=False)
    query: dict[str, str] = field(repr=False)


@message("account.oidc_code", LOGINS)
class EnterOidcCode(WorkerRequest[OidcStep]):
    """Completes single sign-on with a one-time code."""

    address: str
    sealed: str = field(repr=False)
    code: str = field(repr=False)


@unchanging
class Account:
    """A session's user, and what that session may change."""

    user: str
    display_name: str
    email: str
    method: str
    has_password: bool
    """Whether the user has a password, here or in a directory."""
    has_second_factor: bool
    is_second_factor_required: bool
    has_self_service: bool
    can_change_password: bool
    can_change_keys: bool
    has_trash: bool
    links: list[str]
    password_requirements: str
    recovery_codes: int = 0
    """How many are left."""
    start_directory: str = "/"
    password_expires: str | None = None


@message("account.show")
class ShowAccount(WorkerRequest[Account]):
    """Returns the account of a session."""

    session: int


@message("account.confirm")
class ConfirmPassword(WorkerRequest[None]):
    """Verifies the password of a signed-in user, which permits changes for a while."""

    session: int
    password: str = field(repr=False)


@message("account.password")
class ChangePassword(WorkerRequest[str]):
    """Changes the user's password. Returns the cookie that replaces the session's sign-in, or "" if it has none."""

    session: int
    password: str = field(repr=False)
    new_password: str = field(repr=False)


@message("account.keys")
class ListOwnKeys(WorkerRequest[str]):
    """Returns the user's SSH keys as a JSON list, in the admin API's format."""

    session: int


@message("account.key_add")
class AddOwnKey(WorkerRequest[str]):
    """Adds an SSH public key in any supported format, and returns its fingerprint."""

    session: int
    key: str


@message("account.key_remove")
class RemoveOwnKey(WorkerRequest[None]):
    """Removes an SSH key."""

    session: int
    fingerprint: str


@unchanging
class OfferedSeed:
    """A new seed for one-time codes: in base32, as an otpauth:// URI, and as the data: URI of a QR code."""

    secret: str = field(repr=False)
    uri: str = field(repr=False)
    picture: str = field(repr=False)


@message("account.seed")
class OfferSeed(WorkerRequest[OfferedSeed]):
    """Returns a new seed, without storing it."""

    session: int


@message("account.totp_set")
class SetSecondFactor(WorkerRequest[None]):
    """Stores a seed if `code` is a current one-time code for it."""

    session: int
    secret: str = field(repr=False)
    code: str = field(repr=False)


@message("account.totp_remove")
class RemoveSecondFactor(WorkerRequest[None]):
    """Turns the user's one-time codes off."""

    session: int


@message("account.recovery_codes")
class CreateRecoveryCodes(WorkerRequest[list[str]]):
    """Replaces the user's recovery codes, and returns the new ones."""

    session: int


@message("account.first_seed", LOGINS)
class OfferFirstSeed(WorkerRequest[OfferedSeed]):
    """Like OfferSeed, after a sign-in was rejected with MUST_ENROLL. `user` is only the label in the app."""

    user: str


@message("account.oidc_seed", LOGINS)
class OfferOidcSeed(WorkerRequest[OfferedSeed]):
    """Like OfferSeed, after single sign-on has returned `must_enroll`."""

    sealed: str = field(repr=False)


@unchanging
class Enrolled:
    """A new sign-in. It has no `recovery_codes` if the user turned out not to need an enrollment."""

    cookie: str = field(repr=False)
    recovery_codes: list[str] = field(repr=False)


@message("account.enroll", LOGINS)
class EnrollByPassword(WorkerRequest[Enrolled]):
    """Signs in, and stores the seed `secret` as the user's first second factor. The sign-in's code must be for it."""

    sign_in: SignInByPassword
    secret: str = field(repr=False)


@message("account.oidc_enroll", LOGINS)
class EnrollByOidc(WorkerRequest[Enrolled]):
    """Like EnrollByPassword, for single sign-on."""

    sign_in: EnterOidcCode
    secret: str = field(repr=False)
