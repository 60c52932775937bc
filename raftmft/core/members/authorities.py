"""The cluster's certificate authorities (CAs): the current one and those that it has replaced.

The list is empty until the first rotation, because the first CA's certificate is only in the members' data directories.
Certificates are opaque here. cluster/DESIGN.md describes the rotation.
"""

from __future__ import annotations

import json
from dataclasses import astuple, replace

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.members.certificates import MAX_TIME_MS, Certificates
from raftmft.core.members.commands import AuthorityAdopt, AuthorityFinish, AuthorityRotate
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import NoValue
from raftmft.immutable import immutable

MAX_AUTHORITIES = 8
MAX_CERTIFICATE_CHARS = 2048

# The keys in the `settings` table.
AUTHORITIES = "authorities"
ADOPTED = "authorities.adopted"


@immutable
class AuthorityRow:
    """A CA. `cross` is a certificate for its key from its predecessor. Both certificates are in PEM format.

    The oldest CA whose `until_ms` is in the future issues the certificates that clients see. `is_trusted` says whether
    links between members accept its certificates.
    """

    certificate: str
    cross: str = ""
    made_ms: int = 0
    until_ms: int = MAX_TIME_MS
    is_trusted: bool = True


class Authorities:
    """Applies the commands of a rotation."""

    def __init__(self, state: State, settings: ClusterSettings, certificates: Certificates, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._certificates = certificates
        self._audit = audit
        self.handlers: Handlers = {
            AuthorityRotate: self.rotate,
            AuthorityAdopt: self.adopt,
            AuthorityFinish: self.finish,
        }

    def rows(self) -> list[AuthorityRow]:
        """Returns the CAs, newest first, which is also the order of their keys in `settings.sealed_ca_key`."""
        return [AuthorityRow(*row) for row in json.loads(self._settings.get(AUTHORITIES, "[]"))]

    def trusts_former(self) -> bool:
        """Returns whether links still accept a CA that has been replaced."""
        return any(row.is_trusted for row in self.rows()[1:])

    def awaited(self) -> set[str]:
        """Returns the ids of the members that may still use a certificate of a former CA."""
        if not self.trusts_former():
            return set()
        return set(self._certificates.listed().values()) - set(self._settings.get(ADOPTED, "").split())

    def rotate(self, command: AuthorityRotate) -> NoValue:
        """Makes a new CA the current one."""
        settings = self._settings
        rows = self.rows() or [AuthorityRow(command.base)]
        if not (
            all(0 < len(text) <= MAX_CERTIFICATE_CHARS for text in (command.base, command.certificate, command.cross))
            and command.sealed_keys
            and 0 < command.made_ms < MAX_TIME_MS
            and 0 <= command.until_ms < MAX_TIME_MS
        ):
            raise Refuse(Code.INVALID, "a new CA needs its certificates, its sealed key and valid times")
        if settings.owes_rotation or command.key != settings.key:
            raise Refuse(
                Code.CONFLICT,
                "the cluster key is being rotated, and a removed host could still decrypt the "
                "new CA's key; try again in a moment",
            )
        if command.base != rows[0].certificate:
            raise Refuse(Code.CONFLICT, "the CA has just been rotated; see raftmft ca status")
        rows = [
            AuthorityRow(command.certificate, command.cross, command.made_ms),
            *(replace(row, until_ms=min(row.until_ms, command.until_ms)) for row in rows),
        ]
        if any(row.is_trusted or row.until_ms > command.made_ms for row in rows[MAX_AUTHORITIES:]):
            raise Refuse(
                Code.LIMIT,
                f"{MAX_AUTHORITIES} CAs are still in use; start or remove the members that are "
                "down, and run raftmft ca finish",
            )
        self._store(rows[:MAX_AUTHORITIES])
        settings.put("sealed_ca_key", command.sealed_keys)
        settings.put(ADOPTED, "")
        self._state.db.execute("DELETE FROM tokens")
        self._audit.admin(f"ca rotate {command.fingerprint[:16]}", actor=command.actor)
        return {}

    def adopt(self, command: AuthorityAdopt) -> NoValue:
        """Records that a member uses the current CA. After the last member, links accept no other CA."""
        rows = self.rows()
        if not self.trusts_former() or command.certificate != rows[0].certificate:
            return {}
        members = set(self._certificates.listed().values())
        awaited = self.awaited() - {command.member}
        self._settings.put(ADOPTED, " ".join(sorted(members - awaited)))
        if not awaited:
            self._store([rows[0], *(replace(row, is_trusted=False) for row in rows[1:])])
            self._audit.admin("ca adopted by all members", member=command.member)
        return {}

    def finish(self, command: AuthorityFinish) -> NoValue:
        """Ends the overlap for clients, if there is one."""
        rows = self.rows()
        if any(row.until_ms for row in rows[1:]):
            self._store([rows[0], *(replace(row, until_ms=0) for row in rows[1:])])
            self._audit.admin("ca finish", actor=command.actor)
        return {}

    def _store(self, rows: list[AuthorityRow]) -> None:
        self._settings.put(AUTHORITIES, json.dumps([astuple(row) for row in rows]))
