"""A damaged member comes back as another one: it forgot what it had promised, so who it was goes with the same entry.

It needs no token, since a listed certificate proves whose host it is. Whether that certificate is listed is judged
here, in the order of the log: so a member that was removed, or whose certificate was revoked, never comes back so.
"""

from __future__ import annotations

from dataclasses import fields, replace
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers, MemberSpec
from raftmft.core.members.certificates import Certificates
from raftmft.core.members.commands import MemberRemove, MemberReturn, MemberSet
from raftmft.core.members.registry import Members
from raftmft.core.outcome import Code
from raftmft.core.settings import Settings
from raftmft.core.state import Refuse, State

NOT_LISTED = "this member was removed from its cluster, or its certificate revoked"
"""Why a member is not taken back, as its host is told."""


class MemberRejoin:
    """Applies MemberReturn."""

    def __init__(self, state: State, settings: Settings, members: Members, certificates: Certificates,
                 audit: AuditWriter) -> None:
        self._state, self._settings, self._members = state, settings, members
        self._certificates, self._audit = certificates, audit
        self.handlers: Handlers = {MemberReturn: self.take_back}

    def take_back(self, command: MemberReturn) -> dict[str, Any]:
        """A learner with the name, mode, weight and zone of the member that goes."""
        spec = command.spec
        again = self._members.get(spec.id)
        if again is not None:
            if again.epoch:
                raise Refuse(Code.CONFLICT, "the member that is asked for runs already")
            # Its first answer was lost: the certificate made for that one is replaced by the one made now.
            self._state.db.execute("DELETE FROM certificates WHERE member = ?", (again.id,))
            self._members.refresh(again.id, replace(spec, name=again.name), command.version, command.supports)
            self._certificates.add(again.id, again.name, spec.fingerprint, command.not_after_ms)
            return {"member": again.id, "mode": again.mode}
        old = self._members.get(command.member)
        if old is None or self._certificates.listed().get(command.certificate) != old.id:
            raise Refuse(Code.PERMISSION, NOT_LISTED)
        if old.mode == "leaving":
            raise Refuse(Code.CONFLICT, f"{old.name} is being removed from this cluster")
        (home_mode,) = self._state.db.execute("SELECT home_mode FROM members WHERE id = ?", (old.id,)).fetchone()
        kept = {field.name: getattr(old, field.name) for field in fields(MemberSpec)}
        owed = self._settings.owes_rotation
        self._members.remove(MemberRemove(old.id))
        # Nobody is cut off who may know the cluster key: so it stays, and with it join tokens and key exports.
        self._settings.put("owes_rotation", owed)
        self._members.add(replace(
            MemberSpec(**kept), id=spec.id, host=spec.host, peer_port=spec.peer_port, gossip_port=spec.gossip_port,
            sftp_port=spec.sftp_port, fingerprint=spec.fingerprint, mode=home_mode),
            command.not_after_ms, command.version, command.supports)
        self._members.inherit_zone(old, spec.id)
        self._members.set(MemberSet(spec.id, mode=old.mode))
        self._audit.admin(f"member return {old.name}, damaged, in place of {old.id}", member=spec.id)
        return {"member": spec.id, "mode": old.mode}
