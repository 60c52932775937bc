"""Reduces the cluster to one member with a new cluster id, after a permanent loss of quorum or a restore from backup.

Everything that belonged to the former hosts and processes is removed: members, their certificates, sessions, uploads,
join tokens and stored outcomes. Users, names, content, partial uploads, bans and options are kept, and so is the audit
log, which records the recovery.

Former members cannot affect the recovered cluster. They are not listed, they use the old cluster id, and the cluster
key that they know is replaced.
"""

from __future__ import annotations

from raftmft.core.ancestors import add_ancestor
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.members.authorities import ADOPTED, AUTHORITIES
from raftmft.core.members.certificates import MAX_TIME_MS
from raftmft.core.members.commands import Refound
from raftmft.core.members.registry import Members, check_spec
from raftmft.core.members.rsa_keys import RSA_KEYS
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import RefoundValue
from raftmft.text.display import clipped

HOWS = ("recover", "restore")


class ClusterRecovery:
    """Applies Refound."""

    def __init__(self, state: State, settings: ClusterSettings, members: Members, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._members = members
        self._audit = audit
        self.handlers: Handlers = {Refound: self.refound}

    def refound(self, command: Refound) -> RefoundValue:
        """Makes `command.member` the only member and a voter. If it was already a member, it keeps its certificates."""
        settings = self._settings
        spec = command.member
        if not settings.is_bootstrapped:
            raise Refuse(Code.INVALID, "there is no cluster yet that could be made anew")
        check_spec(spec)
        if command.how not in HOWS or not command.cluster_id or command.cluster_id == settings.cluster_id:
            raise Refuse(Code.INVALID, "a cluster is made anew by recover or restore, under an id of its own")
        if command.key in ("", settings.key) or not (command.sealed_host_key and command.sealed_ca_key):
            raise Refuse(Code.INVALID, "another cluster key comes with the secrets that it seals")
        if not 0 <= command.not_after_ms < MAX_TIME_MS:
            raise Refuse(Code.INVALID, "a certificate has an end")
        before = settings.cluster_id
        gone = self._members.give_up_all_but(spec.id, f"cluster {command.how}")
        self._members.make_sole_member(spec, command.not_after_ms)
        self._state.db.execute("DELETE FROM tokens")
        self._state.db.execute("DELETE FROM outcomes")
        if command.how == "restore":  # The CA is new. These rows exist only from feature level 13.
            self._state.db.execute("DELETE FROM settings WHERE key IN (?, ?)", (AUTHORITIES, ADOPTED))
        elif settings.level >= RELEASE_0_4:  # A restore records this later, once it has raised the feature level.
            add_ancestor(settings, before, self._state.index - 2)  # The previous entry is the new configuration.
        if command.how == "restore" or not command.sealed_vault:  # This row exists only from level 14.
            self._state.db.execute("DELETE FROM settings WHERE key = ?", (RSA_KEYS,))
        values: dict[str, str | bytes] = {
            "cluster_id": command.cluster_id,
            "key": command.key,
            "sealed_host_key": command.sealed_host_key,
            "sealed_ca_key": command.sealed_ca_key,
        }
        for key, value in values.items():
            if value:
                settings.put(key, value)
        settings.put("sealed_vault", command.sealed_vault)  # b"" if it is unreadable; a new one is created later
        if command.host_public_key:
            settings.only_host_key(command.host_public_key)
            settings.host_keys_changed()
        settings.put("owes_rotation", 0)
        settings.move_placement()
        names = ", ".join(clipped(row.name, 64) for row in gone) or "none"
        self._audit.admin(
            f"cluster {command.how}: {clipped(spec.name, 64)} goes on alone, given up: {names}; cluster "
            f"id {before} is now {clipped(command.cluster_id, 64)}",
            member=spec.id,
        )
        return {"gone": [row.name for row in gone]}
