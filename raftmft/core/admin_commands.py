"""Commands about administrators (admins.py) and their sign-ins (sign_ins.py); see commands.py. Values are {} unless
a docstring says otherwise. `invitation` and `ticket` are SHA-256 hashes of secrets that only a browser has.
"""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Command


@dataclass(frozen=True, slots=True)
class AdminAdd(Command):
    """An account that nobody can sign in to yet."""

    name: str
    role: str
    actor: str = ""


@dataclass(frozen=True, slots=True)
class AdminSet(Command):
    """Changes what is not None."""

    name: str
    role: str | None = None
    enabled: bool | None = None
    actor: str = ""


@dataclass(frozen=True, slots=True)
class AdminRemove(Command):
    """Removes an account."""

    name: str
    actor: str = ""


@dataclass(frozen=True, slots=True)
class AdminInvite(Command):
    """Whoever has this invitation may choose password and seed, once. An account that has them loses them, and is
    CONFLICT without `resets`. Value: {"until_ms": int}.
    """

    name: str
    invitation: str
    ttl_ms: int
    resets: bool = False
    actor: str = ""


@dataclass(frozen=True, slots=True)
class AdminTry(Command):
    """Somebody who proved password or invitation against `credential` gives a code, which is looked at after this.
    Value: {"time_ms": the cluster's present time}.
    """

    name: str
    credential: int


@dataclass(frozen=True, slots=True)
class AdminSignIn(Command):
    """By the code of `step`. With an invitation the password's hash and the sealed seed come, too."""

    name: str
    credential: int
    step: int
    ticket: str
    address: str
    password_hash: str = ""
    sealed: bytes = b""


@dataclass(frozen=True, slots=True)
class AdminVouched(Command):
    """The identity provider that was set at Raft index `provider` says that `subject` is here, and has this role."""

    provider: int
    subject: str
    name: str
    role: str
    ticket: str
    address: str


@dataclass(frozen=True, slots=True)
class AdminStay(Command):
    """A sign-in is in use, and lasts longer."""

    ticket: str


@dataclass(frozen=True, slots=True)
class AdminSignOut(Command):
    """A sign-in ends."""

    ticket: str


@dataclass(frozen=True, slots=True)
class AdminDid(Command):
    """Records something that changes nothing in the state, as a backup does."""

    what: str
    actor: str


@dataclass(frozen=True, slots=True)
class ProviderSet(Command):
    """The OpenID Connect provider; none if `issuer` is "". `grants`: (value of the claim, role)."""

    issuer: str = ""
    client_id: str = ""
    sealed_secret: bytes = b""
    scope: str = ""
    claim: str = ""
    grants: tuple[tuple[str, str], ...] = ()
    actor: str = ""


ADMIN_COMMANDS: dict[int, type[Command]] = {
    100: AdminAdd, 101: AdminSet, 102: AdminRemove, 103: AdminInvite, 104: AdminTry, 105: AdminSignIn,
    106: AdminVouched, 107: AdminStay, 108: AdminSignOut, 109: AdminDid, 110: ProviderSet}
