"""Commands for host keys, address bans, user certificate authorities and one-time codes."""

from __future__ import annotations

from raftmft.core.command import BASELINE, RELEASE_0_4, WEB_ACCESS, Command, Frees, InPlan, command


@command(71, BASELINE)
class HostKeyChange(Command):
    """Changes the SSH host keys (host_keys.py). `change` is add, rotate, lead or remove, and `lines` are public keys.

    `sealed_host_key` contains all remaining private keys, sealed with the cluster key `key`. Rejected with CONFLICT if
    that is not the current cluster key, or if `base` differs from `settings.host_keys_at`. Value: {}.
    """

    change: str
    lines: tuple[str, ...]
    overlap_ms: int
    base: int
    key: str
    sealed_host_key: bytes
    actor: str = ""


@command(61, BASELINE, in_plan=InPlan.BATCHED)
class BanAdd(Command):
    """Bans an address or network (bans.py) until `until_ms`, or permanently if that is 0, and ends its sessions.

    Replaces any ban of the same network. Value: {"network": str, "sessions": [ids]}.
    """

    network: str
    until_ms: int = 0
    reason: str = ""
    actor: str = ""


@command(62, BASELINE, in_plan=InPlan.BATCHED)
class BanRemove(Command):
    """Lifts a ban. Value: {"network": str}."""

    network: str
    actor: str = ""


@command(85, BASELINE, in_plan=InPlan.BATCHED)
class UserCaAdd(Command):
    """Trusts a user certificate authority, given as an OpenSSH public key line. Value: {"fingerprint": str}."""

    name: str
    key: str
    actor: str = ""


@command(86, BASELINE, in_plan=InPlan.BATCHED)
class UserCaRemove(Command):
    """Stops trusting a user certificate authority. Value: {"fingerprint": str}."""

    name: str
    actor: str = ""


@command(87, BASELINE, in_plan=InPlan.BATCHED)
class UserCaRevoke(Command):
    """Revokes certificates of one authority or, with `lift`, removes that revocation.

    `what` is "serial N", "key SHA256:..." or "id TEXT", with the key id as formatted by `names.text_of`. Value: {}.
    """

    name: str
    what: str
    lift: bool = False
    actor: str = ""


@command(24, BASELINE, in_plan=InPlan.BATCHED)
class UserTotp(Command):
    """Sets a user's seed for one-time codes, sealed with the vault's key. b"" turns codes off. Value: {}."""

    name: str
    sealed: bytes
    actor: str = ""


@command(547, RELEASE_0_4)
class RecoveryCodesDelete(Command):
    """Deletes a user's recovery codes, and keeps the second factor. Value: {}."""

    name: str
    actor: str = ""


@command(25, BASELINE, Frees.NEVER)
class TotpTry(Command):
    """Uses up one attempt at a one-time code. The member checks the code only after this has been applied.

    The first factor was verified against `credential`. The command is rejected if the user could not log in anyway, and
    with LIMIT if the user has no attempts left.

    Value: {"time_ms": the cluster's current time, "step": the time step of the last code used}.
    """

    member: str
    epoch: int
    user: str
    address: str
    credential: int


@command(26, BASELINE)
class VaultMake(Command):
    """Creates the vault with its first key, sealed with the cluster key `base`. An existing vault is kept.

    Rejected with CONFLICT if `base` is not the current cluster key. Value: {}.
    """

    base: str
    sealed: bytes


@command(261, WEB_ACCESS, Frees.NEVER)
class ApiKeyAdd(Command):
    """Creates an API key for the user `name`. `secret_hash` is a hex SHA-256, and an `expires_ms` of 0 means never.

    Value: {"id": int, "created_ms": int}.
    """

    name: str
    key_name: str
    secret_hash: str
    expires_ms: int = 0
    actor: str = ""


@command(262, WEB_ACCESS)
class ApiKeyRevoke(Command):
    """Deletes the API key with the id `key` of the user `name`, and ends its sessions. Value: {"sessions": [ids]}."""

    name: str
    key: int
    actor: str = ""


@command(263, WEB_ACCESS, Frees.NEVER)
class OwnApiKeyAdd(Command):
    """Like ApiKeyAdd, by the user of an HTTPS session that began with a password or a sign-in."""

    session: int
    key_name: str
    secret_hash: str
    expires_ms: int = 0


@command(264, WEB_ACCESS)
class OwnApiKeyRevoke(Command):
    """Like ApiKeyRevoke, by the user of an HTTPS session that began with a password or a sign-in."""

    session: int
    key: int
