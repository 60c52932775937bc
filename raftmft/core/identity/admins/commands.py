"""Commands for administrator accounts, their sign-ins and API tokens.

The value of an outcome is {} unless a docstring says otherwise. `invitation` and `ticket` are SHA-256 hashes of secrets
that only a browser has.
"""

from __future__ import annotations

from raftmft.core.command import FIRST, THIRD, Command, command


@command(63, FIRST)
class AdminTokenAdd(Command):
    """A token for the admin API, in a role; `token_hash` is the SHA-256 (hex) of its secret. Value: {}."""

    name: str
    role: str
    token_hash: str
    actor: str = ""


@command(64, FIRST)
class AdminTokenRemove(Command):
    """The admin token of this name is worth nothing from now on. Value: {}."""

    name: str
    actor: str = ""


@command(100, THIRD)
class AdminAdd(Command):
    """An account that nobody can sign in to yet."""

    name: str
    role: str
    actor: str = ""


@command(101, THIRD)
class AdminSet(Command):
    """Changes what is not None."""

    name: str
    role: str | None = None
    enabled: bool | None = None
    actor: str = ""


@command(102, THIRD)
class AdminRemove(Command):
    """Removes an account."""

    name: str
    actor: str = ""


@command(103, THIRD)
class AdminInvite(Command):
    """Whoever has this invitation may choose password and seed, once. An account that has them loses them, and is
    CONFLICT without `resets`. Value: {"until_ms": int}.
    """

    name: str
    invitation: str
    ttl_ms: int
    resets: bool = False
    actor: str = ""


@command(104, THIRD)
class AdminTry(Command):
    """Somebody who proved password or invitation against `credential` gives a code, which is looked at after this.
    Value: {"time_ms": the cluster's present time}.
    """

    name: str
    credential: int


@command(105, THIRD)
class AdminSignIn(Command):
    """By the code of `step`. With an invitation the password's hash and the sealed seed come, too."""

    name: str
    credential: int
    step: int
    ticket: str
    address: str
    password_hash: str = ""
    sealed: bytes = b""


@command(106, THIRD)
class AdminVouched(Command):
    """The identity provider that was set at Raft index `provider` says that `subject` is here, and has this role."""

    provider: int
    subject: str
    name: str
    role: str
    ticket: str
    address: str


@command(107, THIRD)
class AdminStay(Command):
    """A sign-in is in use, and lasts longer."""

    ticket: str


@command(108, THIRD)
class AdminSignOut(Command):
    """A sign-in ends."""

    ticket: str


@command(109, THIRD)
class AdminDid(Command):
    """Records something that changes nothing in the state, as a backup does."""

    what: str
    actor: str


@command(110, THIRD)
class ProviderSet(Command):
    """The OpenID Connect provider; none if `issuer` is "". `grants`: (value of the claim, role)."""

    issuer: str = ""
    client_id: str = ""
    sealed_secret: bytes = b""
    scope: str = ""
    claim: str = ""
    grants: tuple[tuple[str, str], ...] = ()
    actor: str = ""
