"""Commands for administrator accounts, their sign-ins and API tokens.

The value of an outcome is {} unless a docstring says otherwise. `invitation` and `ticket` are SHA-256 hashes of secrets
that only a browser has.
"""

from __future__ import annotations

from raftmft.core.command import ADMIN_PANEL, BASELINE, Command, InPlan, command


@command(63, BASELINE)
class AdminTokenAdd(Command):
    """Creates an admin API token with a role. `token_hash` is the hex SHA-256 of its secret."""

    name: str
    role: str
    token_hash: str
    actor: str = ""


@command(64, BASELINE)
class AdminTokenRemove(Command):
    """Revokes the admin API token with this name."""

    name: str
    actor: str = ""


@command(100, ADMIN_PANEL)
class AdminAdd(Command):
    """Creates an account. Nobody can sign in to it until an invitation has been accepted."""

    name: str
    role: str
    actor: str = ""


@command(101, ADMIN_PANEL)
class AdminSet(Command):
    """Changes the fields that are not None."""

    name: str
    role: str | None = None
    enabled: bool | None = None
    actor: str = ""


@command(102, ADMIN_PANEL)
class AdminRemove(Command):
    """Removes an account."""

    name: str
    actor: str = ""


@command(103, ADMIN_PANEL)
class AdminInvite(Command):
    """Creates a single-use invitation to set the account's password and seed for one-time codes.

    If the account already has a password, the command is rejected with CONFLICT unless `resets` is set, which clears
    the password and the seed. Value: {"until_ms": int}.
    """

    name: str
    invitation: str
    ttl_ms: int
    resets: bool = False
    actor: str = ""


@command(104, ADMIN_PANEL)
class AdminTry(Command):
    """Uses up one attempt at a one-time code. The node checks the code only after this has been applied.

    The password or invitation was verified against `credential`. Value: {"time_ms": the cluster's current time}.
    """

    name: str
    credential: int


@command(105, ADMIN_PANEL)
class AdminSignIn(Command):
    """Signs in with the one-time code of `step`. Accepting an invitation also sets `password_hash` and `sealed`."""

    name: str
    credential: int
    step: int
    ticket: str
    address: str
    password_hash: str = ""
    sealed: bytes = b""


@command(106, ADMIN_PANEL)
class AdminVouched(Command):
    """Signs in `subject` with a role, as confirmed by the provider that was configured at Raft index `provider`."""

    provider: int
    subject: str
    name: str
    role: str
    ticket: str
    address: str


@command(107, ADMIN_PANEL)
class AdminStay(Command):
    """Extends a sign-in that is in use."""

    ticket: str


@command(108, ADMIN_PANEL)
class AdminSignOut(Command):
    """Ends a sign-in."""

    ticket: str


@command(109, ADMIN_PANEL)
class AdminDid(Command):
    """Writes an audit record for an action that does not change the state, such as a backup."""

    what: str
    actor: str


@command(110, ADMIN_PANEL, in_plan=InPlan.ALONE)
class ProviderSet(Command):
    """Sets the OpenID Connect provider, or removes it if `issuer` is "". `grants` lists (claim value, role) pairs."""

    issuer: str = ""
    client_id: str = ""
    sealed_secret: bytes = b""
    scope: str = ""
    claim: str = ""
    grants: tuple[tuple[str, str], ...] = ()
    actor: str = ""
