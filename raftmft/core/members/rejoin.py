"""Lets a member that has lost its Raft state rejoin with a new identity. The same entry removes its old identity.

The host needs no join token, because its listed certificate proves which member it was. The certificate is checked
here, in log order, so a member that was removed or whose certificate was revoked can never rejoin in this way.
"""

from __future__ import annotations

from dataclasses import fields, replace

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers, MemberSpec
from raftmft.core.members.certificates import Certificates
from raftmft.core.members.commands import MemberRemove, MemberReturn, MemberSet
from raftmft.core.members.registry import Members
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import AdmitValue

NOT_LISTED = "this member was removed from its cluster, or its certificate revoked"
"""The rejection for a member that may not rejoin. Its host recognizes this text (server/offline/rejoin.py). Members of
other versions recognize this reply by its text, so it cannot be reworded.
"""


class MemberRejoin:
    """Applies MemberReturn."""

    def __init__(
        self, state: State, settings: ClusterSettings, members: Members, certificates: Certificates, audit: AuditWriter
    ) -> None:
        self._state = state
        self._settings = settings
        self._members = members
        self._certificates = certificates
        self._audit = audit
        self.handlers: Handlers = {MemberReturn: self.take_back}

    def take_back(self, command: MemberReturn) -> AdmitValue:
        """Replaces the damaged member with a learner that has the same name, mode, weight and zone."""
        spec = command.spec
        again = self._members.get(spec.id)
        if again is not None:
            if again.epoch:
                raise Refuse(Code.CONFLICT, "the member that is asked for runs already")
            self._certificates.drop_earlier(again.id)
            self._members.refresh(again.id, replace(spec, name=again.name), command.version, command.supports)
            self._certificates.add(again.id, again.name, spec.fingerprint, command.not_after_ms)
            return {"member": again.id, "mode": again.mode}
        old = self._members.get(command.member)
        if old is None or self._certificates.listed().get(command.certificate) != old.id:
            raise Refuse(Code.PERMISSION, NOT_LISTED)
        if old.mode == "leaving":
            raise Refuse(Code.CONFLICT, f"{old.name} is being removed from this cluster")
        kept = {field.name: getattr(old, field.name) for field in fields(MemberSpec)}
        owed = self._settings.owes_rotation
        self._members.remove(MemberRemove(old.id))
        # No host loses its access, so the cluster key need not be rotated. Join tokens and key exports stay valid.
        self._settings.put("owes_rotation", owed)
        self._members.add(
            replace(
                MemberSpec(**kept),
                id=spec.id,
                host=spec.host,
                peer_port=spec.peer_port,
                gossip_port=spec.gossip_port,
                sftp_port=spec.sftp_port,
                fingerprint=spec.fingerprint,
                mode=old.home_mode,
            ),
            command.not_after_ms,
            command.version,
            command.supports,
        )
        self._members.inherit_zone(old, spec.id)
        self._members.set(MemberSet(spec.id, mode=old.mode))
        self._audit.admin(f"member return {old.name}, damaged, in place of {old.id}", member=spec.id)
        return {"member": spec.id, "mode": old.mode}
