"""The certificates with which members may connect to each other, and the rotation of the cluster key.

Only a *listed* certificate of a current member is accepted. A member normally has one, and briefly two during a
renewal. A revoked certificate is remembered so that it cannot be listed again and administrators can still see it.

When a host that knew the cluster key loses its access, a rotation of that key is *owed*. The leader then proposes
KeyRotate, which replaces the key and the secrets that are sealed with it.
"""

from __future__ import annotations

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import PULL_JOBS, Handlers
from raftmft.core.members.commands import CertAdd, CertRetire, CertRevoke, KeyRotate
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import MemberValue, NoValue
from raftmft.immutable import immutable
from raftmft.text.display import clipped

LISTED = "listed"
RETIRED = "retired"
REVOKED = "revoked"
FINGERPRINT_CHARS = 64
MAX_LISTED = 4
MAX_EARLIER = MAX_LISTED - 2
"""The certificates that a repeated join keeps. This leaves space for its own, and for a renewal."""
MAX_KEPT = 1000
"""How many retired and revoked certificates are remembered. Retired ones are dropped first, oldest first."""
MAX_TIME_MS = 1 << 53


@immutable
class CertificateRow:
    """A certificate, identified by the hex SHA-256 of its DER encoding. `not_after_ms` is 0 if it is not known yet."""

    fingerprint: str
    member: str
    name: str
    not_after_ms: int
    added_ms: int
    state: str


CertificateRows = list[CertificateRow]
_COLUMNS = "fingerprint, member, name, not_after_ms, added_ms, state"


class Certificates:
    """The members' certificates, and the handlers that change them or rotate the cluster key."""

    def __init__(self, state: State, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._audit = audit
        self.handlers: Handlers = {
            KeyRotate: self.rotate,
            CertAdd: self.add_command,
            CertRetire: self.retire,
            CertRevoke: self.revoke,
        }

    def list(self) -> CertificateRows:
        """Returns all listed, retired and revoked certificates, oldest first."""
        return [
            CertificateRow(*row)
            for row in self._state.db.execute(f"SELECT {_COLUMNS} FROM certificates ORDER BY added_ms, fingerprint")
        ]

    def get(self, fingerprint: str) -> CertificateRow | None:
        """Returns the certificate with this fingerprint, or None."""
        row = self._state.db.execute(
            f"SELECT {_COLUMNS} FROM certificates WHERE fingerprint = ?", (fingerprint,)
        ).fetchone()
        return None if row is None else CertificateRow(*row)

    def listed(self) -> dict[str, str]:
        """Maps the fingerprint of each listed certificate to its member's id."""
        return dict(
            self._state.db.execute("SELECT fingerprint, member FROM certificates WHERE state = ?", (LISTED,)).fetchall()
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def add_command(self, command: CertAdd) -> NoValue:
        """Lists a member's renewed certificate, or updates the expiry of one that is already listed."""
        row = self._state.db.execute("SELECT name FROM members WHERE id = ?", (command.member,)).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"{clipped(command.member, 64)} is no member of this cluster")
        known = self.get(command.fingerprint)
        if known is not None and (known.member != command.member or known.state != LISTED):
            raise Refuse(Code.PERMISSION, "this certificate was retired or revoked, or is another member's")
        if known is not None and known.not_after_ms == command.not_after_ms:
            return {}
        self.add(command.member, row[0], command.fingerprint, command.not_after_ms)
        self._audit.admin(f"cert add {command.fingerprint[:16]}", member=command.member)
        return {}

    def retire(self, command: CertRetire) -> NoValue:
        """Retires a certificate after a renewal. Refuses to retire a member's only listed certificate."""
        known = self.get(command.fingerprint)
        if known is None or known.member != command.member:
            raise Refuse(Code.NOT_FOUND, "the member has no such certificate")
        if known.state != LISTED:
            return {}
        (count,) = self._state.db.execute(
            "SELECT count(*) FROM certificates WHERE member = ? AND state = ?", (command.member, LISTED)
        ).fetchone()
        if count < 2:
            raise Refuse(Code.INVALID, "the member's only certificate cannot be retired")
        self._mark(command.fingerprint, RETIRED)
        self._audit.admin(f"cert retire {command.fingerprint[:16]}", member=command.member)
        return {}

    def revoke(self, command: CertRevoke) -> MemberValue:
        """Revokes a certificate, so that no host can connect with it."""
        known = self.get(command.fingerprint)
        if known is None:
            raise Refuse(
                Code.NOT_FOUND, f"there is no certificate {clipped(command.fingerprint, 64)}; see raftmft cert list"
            )
        if known.state == LISTED:
            others = self._state.db.execute(
                "SELECT 1 FROM certificates WHERE state = ? AND member <> ? LIMIT 1", (LISTED, known.member)
            ).fetchone()
            if others is None:
                raise Refuse(Code.INVALID, "the last member's certificate cannot be revoked")
            self._settings.put("owes_rotation", self._state.index)
        self._mark(known.fingerprint, REVOKED)
        self._audit.admin(f"cert revoke {known.fingerprint[:16]}", actor=command.actor, member=known.member)
        return {"member": known.member}

    def rotate(self, command: KeyRotate) -> NoValue:
        """Switches to a new cluster key, and stores the secrets that are sealed with it."""
        if command.base != self._settings.key:
            raise Refuse(Code.CONFLICT, "the cluster key was changed meanwhile")
        if command.owed != self._settings.owes_rotation:
            raise Refuse(Code.CONFLICT, "another member was cut off meanwhile, who may know this key")
        if command.host_keys != self._settings.host_keys_at:
            raise Refuse(Code.CONFLICT, "the host keys were changed meanwhile; those sealed here are of before")
        if not command.key or command.key == command.base or not command.sealed_host_key:
            raise Refuse(Code.INVALID, "a rotation needs another key and the sealed secrets")
        if bool(command.sealed_vault) != bool(self._settings.sealed_vault):
            raise Refuse(Code.CONFLICT, "there are users' secrets since a moment ago; seal the vault, too")
        for key, value in (
            ("key", command.key),
            ("sealed_host_key", command.sealed_host_key),
            ("sealed_ca_key", command.sealed_ca_key),
            ("sealed_vault", command.sealed_vault),
            ("owes_rotation", 0),
        ):
            self._settings.put(key, value)
        self._audit.admin(f"cluster key {command.key}")
        return {}

    # --- for other handlers --------------------------------------------------------------------------------------
    def drop_earlier(self, member: str) -> None:
        """Makes space for the certificate of a repeated request to join or rejoin.

        The request of a process that was killed can be committed after that of its successor, so the host may be using
        an earlier certificate. They are all for the same key, and the member retires the unused ones once it runs.
        """
        kept = MAX_EARLIER if self._settings.level >= PULL_JOBS else 0
        self._state.db.execute(
            "DELETE FROM certificates WHERE member = ?1 AND fingerprint NOT IN (SELECT fingerprint FROM certificates "
            "WHERE member = ?1 ORDER BY added_ms DESC, fingerprint LIMIT ?2)",
            (member, kept),
        )

    def add(self, member: str, name: str, fingerprint: str, not_after_ms: int) -> None:
        """Lists a certificate. Raises Refuse if it was retired or revoked, or if the member has too many."""
        if len(fingerprint) > FINGERPRINT_CHARS or not 0 <= not_after_ms < MAX_TIME_MS:
            raise Refuse(Code.INVALID, "a certificate has a fingerprint of 64 hex digits and an end")
        known = self.get(fingerprint)
        if known is not None and known.state != LISTED:
            raise Refuse(Code.PERMISSION, "this certificate was retired or revoked")
        (count,) = self._state.db.execute(
            "SELECT count(*) FROM certificates WHERE member = ? AND state = ? AND fingerprint <> ?",
            (member, LISTED, fingerprint),
        ).fetchone()
        if count >= MAX_LISTED:
            raise Refuse(Code.LIMIT, f"a member has at most {MAX_LISTED} certificates at once; retire one first")
        self._state.db.execute(
            "INSERT OR REPLACE INTO certificates VALUES (?,?,?,?,?,?)",
            (fingerprint, member, name, not_after_ms, self._state.now_ms, LISTED),
        )

    def drop_all_of(self, member: str) -> None:
        """Permanently revokes all certificates of a removed member, and marks a key rotation as owed."""
        self._state.db.execute(
            "UPDATE certificates SET state = ? WHERE member = ? AND state = ?", (REVOKED, member, LISTED)
        )
        self._settings.put("owes_rotation", self._state.index)
        self._forget_oldest()

    def _mark(self, fingerprint: str, state: str) -> None:
        self._state.db.execute("UPDATE certificates SET state = ? WHERE fingerprint = ?", (state, fingerprint))
        self._forget_oldest()

    def _forget_oldest(self) -> None:
        self._state.db.execute(
            "DELETE FROM certificates WHERE fingerprint IN (SELECT fingerprint FROM certificates WHERE state <> ? "
            "ORDER BY state = ? DESC, added_ms DESC, fingerprint LIMIT -1 OFFSET ?)",
            (LISTED, REVOKED, MAX_KEPT),
        )
