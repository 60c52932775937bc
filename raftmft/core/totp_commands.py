"""Commands about one-time codes (totp.py) and the key that their seeds are sealed with (see commands.py)."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Command


@dataclass(frozen=True, slots=True)
class UserTotp(Command):
    """The user needs one-time codes of this seed from now on, which is sealed with the vault's key; b"" asks for none
    any more. Value: {}.
    """

    name: str
    sealed: bytes
    actor: str = ""


@dataclass(frozen=True, slots=True)
class TotpTry(Command):
    """A client that proved the first factor against `credential` gives a code, which is looked at after this. Rejected
    as the Login would be, and LIMIT beyond the number of wrong codes that a user has. Value: {"time_ms": the cluster's
    present time, "step": that of the last code used}.
    """

    member: str
    epoch: int
    user: str
    address: str
    credential: int


@dataclass(frozen=True, slots=True)
class VaultMake(Command):
    """The vault's first key, sealed with the cluster key `base`. CONFLICT if that is not in force any more; if there is
    a vault already, that one stays. Value: {}.
    """

    base: str
    sealed: bytes
