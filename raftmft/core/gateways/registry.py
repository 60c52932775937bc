"""Stores the gateways, and decides on their enrollment.

Members dial a gateway with mutual TLS, and each side pins the other's self-signed certificate. The gateway learns the
members' certificate from its token. It proves itself once with the token's secret, which it gives only to a client that
has the members' key. That member then has the gateway's certificate pinned. The members' key is different for each
gateway and has no other use, so a gateway knows nothing that gives access to the cluster or to another gateway.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import field
from typing import Any

from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.gateways.commands import (
    GatewayAdd,
    GatewayConfigure,
    GatewayEnroll,
    GatewayRemove,
    GatewayReset,
    GatewaySet,
)
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.immutable import immutable
from raftmft.text.addresses import address_text
from raftmft.text.display import clipped

SEALED_AS = "members' key for a gateway"
MAX_GATEWAYS = 16
MAX_CERTIFICATE_BYTES = 4096
TOKEN_LIFETIME_MS = 24 * 3_600_000
_ENROLLMENT = "host, port, member_certificate, sealed_member_key, certificate, token_hash, token_expires_ms"
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")


@immutable
class Gateway:
    """A gateway, which members dial at `host` and `port`.

    Members identify themselves with `member_certificate`, whose key is in PKCS#8 PEM and sealed as SEALED_AS. The
    gateway's own `certificate` is empty until it has enrolled. From then on, `token_hash` is empty and
    `token_expires_ms` is 0. Both certificates are in DER.

    Gateways with the same `pool` pass FTPS data connections to each other. With `requires_session_reuse`, each data
    connection must resume the TLS session of its login (session_reuse.py).
    """

    name: str
    host: str
    port: int
    member_certificate: bytes = field(repr=False)
    sealed_member_key: bytes = field(repr=False)
    certificate: bytes = field(repr=False)
    token_hash: bytes = field(repr=False)
    token_expires_ms: int
    requires_session_reuse: int = 0
    pool: str = ""

    @property
    def address(self) -> str:
        """The address that members dial, as HOST:PORT."""
        return address_text(self.host, self.port)


def token_hash(secret: bytes) -> bytes:
    """Returns the form in which the state keeps the secret of a token."""
    return hashlib.sha256(secret).digest()


def fingerprint(certificate: bytes) -> str:
    """Returns the SHA-256 of a certificate in hex."""
    return hashlib.sha256(certificate).hexdigest()


def check_name(name: str, of: str) -> None:
    """Raises Refuse unless the name is valid. `of` is "gateway" or "pool"."""
    if not _NAME.fullmatch(name):
        raise Refuse(
            Code.BAD_NAME,
            f"a {of}'s name must have 1 to 63 letters, digits, dots, hyphens or underscores, "
            "and begin with a letter or digit",
        )


class Gateways:
    """The domain of gateways. Below feature level 13, there are none."""

    def __init__(self, context: Context) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self.handlers: Handlers = {
            GatewayAdd: self._add,
            GatewayEnroll: self._enroll,
            GatewayReset: self._reset,
            GatewaySet: self._set,
            GatewayRemove: self._remove,
            GatewayConfigure: self._configure,
        }

    def all(self) -> list[Gateway]:
        """Returns all gateways, sorted by name."""
        if self._settings.level < RELEASE_0_4:
            return []
        return [Gateway(*row) for row in self._state.db.execute("SELECT * FROM gateways ORDER BY name")]

    def get(self, name: str) -> Gateway | None:
        """Returns a gateway, or None if it does not exist."""
        return next((gateway for gateway in self.all() if gateway.name == name), None)

    def require(self, name: str) -> Gateway:
        """Returns a gateway. Raises Refuse if it does not exist."""
        if (gateway := self.get(name)) is None:
            raise Refuse(Code.NOT_FOUND, f"there is no gateway {clipped(name, 64)}; see raftmft gateway list")
        return gateway

    def _add(self, command: GatewayAdd) -> dict[str, Any]:
        name = command.name
        check_name(name, "gateway")
        if self.get(name) is not None:
            raise Refuse(
                Code.EXISTS, f"the gateway {name} already exists; for a new token, run raftmft gateway token {name}"
            )
        if len(self.all()) >= MAX_GATEWAYS:
            raise Refuse(Code.LIMIT, f"there are already {MAX_GATEWAYS} gateways; remove one first")
        address = self._free_address(command)
        self._await_enrollment(command.host, command.port, command)
        self._audit.admin(f"gateway add {name}: {address}", actor=command.actor)
        return {}

    def _reset(self, command: GatewayReset) -> dict[str, Any]:
        gateway = self.require(command.name)
        self._await_enrollment(gateway.host, gateway.port, command)
        self._audit.admin(f"gateway token {gateway.name}: {_revoked(gateway)}", actor=command.actor)
        return {}

    def _await_enrollment(self, host: str, port: int, command: GatewayAdd | GatewayReset) -> None:
        # The entry's own timestamp, because the state's time stands still after a clock was ahead.
        self._state.db.execute(
            f"INSERT INTO gateways (name, {_ENROLLMENT}) VALUES (?1,?2,?3,?4,?5,x'',?6,?7) "
            f"ON CONFLICT (name) DO UPDATE SET ({_ENROLLMENT}) = (?2,?3,?4,?5,x'',?6,?7)",
            (
                command.name,
                host,
                port,
                command.member_certificate,
                command.sealed_member_key,
                command.token_hash,
                self._state.stamp_ms + TOKEN_LIFETIME_MS,
            ),
        )

    def _enroll(self, command: GatewayEnroll) -> dict[str, Any]:
        gateway = self.require(command.name)
        if not 0 < len(command.certificate) <= MAX_CERTIFICATE_BYTES:
            raise Refuse(Code.INVALID, f"a gateway's certificate must have 1 to {MAX_CERTIFICATE_BYTES} bytes")
        if gateway.certificate == command.certificate:
            return {}
        problem = (
            "was already used by another host"
            if gateway.certificate
            else "is wrong or was replaced"
            if command.token_hash != gateway.token_hash
            else "has expired"
            if self._state.stamp_ms >= gateway.token_expires_ms
            else ""
        )
        if problem:
            raise Refuse(
                Code.PERMISSION,
                f"the token of the gateway {gateway.name} {problem}; create a new one with "
                f"raftmft gateway token {gateway.name}",
            )
        self._state.db.execute(
            "UPDATE gateways SET certificate = ?, token_hash = x'', token_expires_ms = 0 WHERE name = ?",
            (command.certificate, gateway.name),
        )
        self._audit.admin(
            f"gateway enroll {gateway.name}: {gateway.address}, certificate sha256:{fingerprint(command.certificate)}"
        )
        return {}

    def _set(self, command: GatewaySet) -> dict[str, Any]:
        gateway = self.require(command.name)
        address = self._free_address(command)
        self._state.db.execute(
            "UPDATE gateways SET host = ?, port = ? WHERE name = ?", (command.host, command.port, gateway.name)
        )
        self._audit.admin(f"gateway set {gateway.name}: {gateway.address} -> {address}", actor=command.actor)
        return {}

    def _configure(self, command: GatewayConfigure) -> dict[str, Any]:
        gateway = self.require(command.name)
        changes = []
        if command.pool:
            check_name(command.pool, "pool")
        if command.requires_session_reuse not in (None, gateway.requires_session_reuse):
            changes.append("session reuse " + ("required" if command.requires_session_reuse else "no longer required"))
        if command.pool not in (None, gateway.pool):
            changes.append(f"pool {gateway.pool or '(none)'} -> {command.pool or '(none)'}")
        if changes:
            self._state.db.execute(
                "UPDATE gateways SET requires_session_reuse = coalesce(?, requires_session_reuse), "
                "pool = coalesce(?, pool) WHERE name = ?",
                (command.requires_session_reuse, command.pool, gateway.name),
            )
            self._audit.admin(f"gateway set {gateway.name}: {', '.join(changes)}", actor=command.actor)
        return {}

    def _remove(self, command: GatewayRemove) -> dict[str, Any]:
        gateway = self.require(command.name)
        self._state.db.execute("DELETE FROM gateways WHERE name = ?", (gateway.name,))
        self._audit.admin(f"gateway remove {gateway.name}: {gateway.address}, {_revoked(gateway)}", actor=command.actor)
        return {}

    def _free_address(self, command: GatewayAdd | GatewaySet) -> str:
        address = address_text(command.host, command.port)
        for other in self.all():
            if other.address == address and other.name != command.name:
                raise Refuse(
                    Code.CONFLICT,
                    f"{address} is the address of the gateway {other.name}; each gateway needs "
                    "an address of its own, not one that several gateways share",
                )
        return address


def _revoked(gateway: Gateway) -> str:
    return f"revoked certificate sha256:{fingerprint(gateway.certificate)}" if gateway.certificate else "revoked token"
