"""Commands for host keys, address bans, user certificate authorities and one-time codes."""

from __future__ import annotations

from raftmft.core.command import FIRST, Command, command


@command(71, FIRST)
class HostKeyChange(Command):
    """Changes the SSH host keys (hostkeys.py) by `change`: add, rotate, lead or remove the keys with these public
    `lines`. `sealed_host_key` holds all private keys that are left, sealed with the cluster key `key`; CONFLICT if that
    is not in force, or if the host keys were changed since `base` (settings.host_keys_at). Value: {}.
    """

    change: str
    lines: tuple[str, ...]
    overlap_ms: int
    base: int
    key: str
    sealed_host_key: bytes
    actor: str = ""


@command(61, FIRST)
class BanAdd(Command):
    """Bans an address or network (bans.py) until a time, 0 for ever; its live sessions end. A ban of the same network
    is replaced. Value: {"network": str, "sessions": [ids]}.
    """

    network: str
    until_ms: int = 0
    reason: str = ""
    actor: str = ""


@command(62, FIRST)
class BanRemove(Command):
    """Lifts a ban. Value: {"network": str}."""

    network: str
    actor: str = ""


@command(85, FIRST)
class UserCaAdd(Command):
    """Certificates of this authority (an OpenSSH public key line) let users in. Value: {"fingerprint": str}."""

    name: str
    key: str
    actor: str = ""


@command(86, FIRST)
class UserCaRemove(Command):
    """They do no more. Value: {"fingerprint": str}."""

    name: str
    actor: str = ""


@command(87, FIRST)
class UserCaRevoke(Command):
    """Certificates of one authority no longer count; with `lift` they count again. `what` is "serial N", "id TEXT" (the
    key id, as names.text_of has it) or "key SHA256:...". Value: {}.
    """

    name: str
    what: str
    lift: bool = False
    actor: str = ""


@command(24, FIRST)
class UserTotp(Command):
    """The user needs one-time codes of this seed from now on, which is sealed with the vault's key; b"" asks for none
    any more. Value: {}.
    """

    name: str
    sealed: bytes
    actor: str = ""


@command(25, FIRST)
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


@command(26, FIRST)
class VaultMake(Command):
    """The vault's first key, sealed with the cluster key `base`. CONFLICT if that is not in force any more; if there is
    a vault already, that one stays. Value: {}.
    """

    base: str
    sealed: bytes
