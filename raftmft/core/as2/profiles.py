"""Reads the profiles of AS2: our identities, and the partners.

A profile's spec is the JSON of its fields. A partner's user is stored by uid instead, so that it follows a new name,
and a later user of the same name does not inherit the partner.

Certificates overlap during a rollover. All of them verify or decrypt what arrives. Only the *active* one signs or
encrypts what is sent, which is the one whose time of activation has passed most recently. If that has expired, a valid
one takes over. Neither switch needs a timer or a log entry.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Collection, Iterator
from dataclasses import asdict
from typing import Any, ClassVar

from raftmft.core.command import RELEASE_0_5
from raftmft.core.identity.access.views import View
from raftmft.core.paging import names_in
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

IDENTITY = "identity"
PARTNER = "partner"
TABLES = {IDENTITY: "as2_identities", PARTNER: "as2_partners"}
BOTH = "both"
SIGNING = "signing"
ENCRYPTION = "encryption"
DEFAULT_MAX_SIZE = 4 << 30


@immutable
class ProfileCertificate:
    """A certificate of a profile. `encoded` is its DER, and `sealed_key` an identity's private key, both in base64.

    `active_ms` is the time from which it is used for sending, or None until an administrator decides that.
    `begin_ms` and `end_ms` repeat its validity, so that choosing a certificate parses none.
    """

    encoded: str
    usage: str = BOTH
    active_ms: int | None = None
    sealed_key: str = ""
    begin_ms: int = 0
    end_ms: int = 1 << 53

    @property
    def der(self) -> bytes:
        """The certificate itself."""
        return base64.b64decode(self.encoded)

    @property
    def fingerprint(self) -> str:
        """The SHA-256 of the certificate, in hexadecimal."""
        return hashlib.sha256(self.der).hexdigest()


@immutable
class Profile:
    """One side of an exchange. `version` is the Raft index at which it was last set."""

    kind: ClassVar[str]
    name: str
    version: int
    as2_id: str
    certificates: tuple[ProfileCertificate, ...] = ()
    note: str = ""

    def spec(self) -> str:
        """Returns the profile as As2ProfileSet carries it. An unset `requested_mic` is omitted, as at level 14."""
        omitted = ["name", "version", "uid"] + ([] if getattr(self, "requested_mic", False) else ["requested_mic"])
        return json.dumps({key: value for key, value in asdict(self).items() if key not in omitted})


@immutable
class Identity(Profile):
    """Our AS2 ID, with its key pairs."""

    kind: ClassVar[str] = IDENTITY


@immutable
class Partner(Profile):
    """A partner of one identity. Its messages are uploads of `user`, and are refused if that is "".

    If the user was removed, `user` is "" but `uid` is not 0. `mdn_ca` has the CAs of `mdn_url`, in PEM.
    """

    kind: ClassVar[str] = PARTNER
    identity: str = ""
    user: str = ""
    uid: int = 0
    directory: str = "/"
    mdn_url: str = ""
    mdn_ca: str = ""
    allow_unsigned: bool = False
    allow_unencrypted: bool = False
    allow_expired: bool = False
    legacy_algorithms: bool = False
    max_size: int = DEFAULT_MAX_SIZE
    if_exists: str = "rename"
    requested_mic: bool = False

    @property
    def path(self) -> tuple[bytes, ...]:
        """The names of which `directory` consists."""
        return tuple(filter(None, self.directory.encode().split(b"/")))

    def accepts(self, certificate: ProfileCertificate, now_ms: int) -> bool:
        """Returns whether one of the partner's certificates may still be used."""
        return self.allow_expired or now_ms < certificate.end_ms

    def verifiers(self, now_ms: int) -> tuple[bytes, ...]:
        """Returns the certificates that verify the partner's signatures, in DER."""
        return tuple(one.der for one in self.certificates if one.usage != ENCRYPTION and self.accepts(one, now_ms))


def active_of(certificates: Collection[ProfileCertificate], now_ms: int) -> ProfileCertificate | None:
    """Returns the certificate for sending. It is an expired one only if no scheduled or other one is valid."""
    begun = [one for one in certificates if one.active_ms is not None and one.active_ms <= now_ms]
    chosen = max(begun, key=lambda one: one.active_ms or 0, default=None)
    if chosen is None or now_ms < chosen.end_ms:
        return chosen
    valid = [one for one in certificates if one.usage != SIGNING and one.begin_ms <= now_ms < one.end_ms]
    return max(valid, key=lambda one: ((one.active_ms or 0) > now_ms, one.begin_ms), default=chosen)


def fields_of(spec: str) -> dict[str, Any]:
    """Returns the arguments of Identity or Partner that a spec contains."""
    fields = json.loads(spec)
    return {**fields, "certificates": tuple(ProfileCertificate(**one) for one in fields.get("certificates", ()))}


def missing(kind: str, name: str) -> str:
    """Returns the error message for a profile that does not exist."""
    return f"there is no AS2 {kind} {clipped(name, 64)}; see raftmft as2 {kind} list"


class ProfileStore:
    """The stored identities and partners. Below feature level 14, there are none."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a query. Returns no rows if the tables of this package do not exist yet."""
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= RELEASE_0_5 else []

    def names(self, kind: str) -> Iterator[str]:
        """Yields the names of all profiles of a kind, sorted. The caller may pause between them."""
        return names_in(self.rows, TABLES[kind])

    def get(self, kind: str, name: str) -> Profile | None:
        """Returns a profile, or None if it does not exist."""
        return self.identity(name) if kind == IDENTITY else self.partner(name)

    def identity(self, name: str) -> Identity | None:
        """Returns an identity, or None if it does not exist."""
        rows = self.rows("SELECT version, spec FROM as2_identities WHERE name = ?", name)
        return Identity(name, rows[0][0], **fields_of(rows[0][1])) if rows else None

    def identity_of(self, partner: Partner) -> Identity:
        """Returns the identity of a partner that was read from the current state."""
        identity = self.identity(partner.identity)
        assert identity is not None, "an identity with partners cannot be removed"
        return identity

    def partner(self, name: str) -> Partner | None:
        """Returns a partner, or None if it does not exist."""
        for version, spec, uid, user in self.rows(
            "SELECT version, spec, uid, users.name FROM as2_partners p LEFT JOIN users USING (uid) WHERE p.name = ?",
            name,
        ):
            fields: dict[str, Any] = fields_of(spec) | {"uid": uid, "user": user or ""}
            return Partner(name, version, **fields)
        return None

    def find(self, our_id: str, their_id: str) -> Partner | None:
        """Returns the partner with this pair of AS2 IDs, which are case-sensitive."""
        rows = self.rows(
            "SELECT p.name FROM as2_partners p CROSS JOIN as2_identities i ON i.name = p.identity "
            "WHERE p.as2_id = ? AND i.as2_id = ?",
            their_id,
            our_id,
        )
        return self.partner(rows[0][0]) if rows else None

    def resembling(self, their_id: str) -> Partner | None:
        """Returns a partner of any identity that has this AS2 ID, or the same in upper or lower case."""
        rows = self.rows("SELECT name FROM as2_partners WHERE as2_id IN (?1, upper(?1), lower(?1)) LIMIT 1", their_id)
        return self.partner(rows[0][0]) if rows else None

    def note_folder(self, partner: Partner, view: View) -> None:
        """Records that a message was stored, if its directory is in a shared folder."""
        if view.rule(partner.path).mount.folder:
            self.rows("UPDATE as2_partners SET was_in_folder = 1 WHERE name = ? AND NOT was_in_folder", partner.name)

    def has_lost_folder(self, partner: Partner, view: View) -> bool:
        """Returns whether messages that went to a shared folder would now go to the home, where nobody looks."""
        return not view.rule(partner.path).mount.folder and self._was_in_folder(partner)

    def _was_in_folder(self, partner: Partner) -> bool:
        return bool(self.rows("SELECT 1 FROM as2_partners WHERE name = ? AND was_in_folder", partner.name))

    def partners_of(self, user: str) -> list[str]:
        """Returns the sorted names of the partners whose messages are uploads of a user."""
        return [
            name
            for (name,) in self.rows(
                "SELECT p.name FROM users JOIN as2_partners p USING (uid) WHERE users.name = ? ORDER BY 1", user
            )
        ]

    def used_by(self, kind: str, name: str) -> list[str]:
        """Returns the sorted names of an identity's partners, or of a partner's connections."""
        query = (
            "SELECT name FROM as2_partners WHERE identity = ? ORDER BY name"
            if kind == IDENTITY
            else "SELECT name FROM connections WHERE json_extract(spec, '$.as2_partner') = ? ORDER BY name"
        )
        return [found for (found,) in self.rows(query, name)]
