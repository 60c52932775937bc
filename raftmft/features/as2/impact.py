"""Previews of removing an identity, a partner or a certificate."""

from __future__ import annotations

from functools import partial

from raftmft.core.as2.profiles import ENCRYPTION, IDENTITY, TABLES, Profile, ProfileCertificate, active_of
from raftmft.core.as2.registry import in_use
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.features.as2 import certificates
from raftmft.node.api.fields import validating
from raftmft.node.api.operations import ADMIN, ApiOperation, Call
from raftmft.node.api.previews import FINGERPRINT, Previews, name_field
from raftmft.node.config.impact import Impact
from raftmft.node.host.clock import now_ms


class ProfilePreviews(Previews):
    """The previews of `raftmft as2 identity` and `raftmft as2 partner`."""

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            self._route(f"as2 {kind} {words}", ADMIN, partial(self._removal, kind), name_field(kind), *more)
            for kind in TABLES
            for words, more in (("remove", []), ("certificate remove", [FINGERPRINT]))
        ]

    async def _removal(self, kind: str, call: Call) -> Impact:
        profiles = self._machine.as2.profiles
        profile = profiles.require(kind, composed(call.query["name"]))
        if "fingerprint" not in call.query:
            names = profiles.used_by(kind, profile.name)
            return Impact(refusal=in_use(profile, names)) if names else Impact(warnings=[of_removal(profile)])
        with validating():
            chosen = certificates.find(profile, call.query["fingerprint"])
        try:
            afterwards = certificates.removed(profile, chosen, now_ms())
        except ValueError as error:
            return Impact(refusal=str(error))
        return Impact(warnings=of_certificate_removal(afterwards, chosen))


def of_removal(profile: Profile) -> str:
    """Says what removing a profile does."""
    if profile.kind == IDENTITY:
        return f"Deletes the private keys of {profile.as2_id}, which no export contains."
    return f"Messages and receipts (MDNs) from {profile.as2_id} will be refused. Its files and evidence are kept."


def of_certificate_removal(afterwards: Profile, removed: ProfileCertificate) -> list[str]:
    """Says what removing a certificate does."""
    subject = f"the certificate {removed.fingerprint[:16]}"
    if afterwards.kind == IDENTITY:
        return [
            f"Deletes the private key of {subject}, which no export contains. Messages that partners still "
            "encrypt to it will be refused."
        ]
    lines = [] if removed.usage == ENCRYPTION else [f"Messages and receipts signed with {subject} will be refused."]
    if active_of(afterwards.certificates, now_ms()) is None:
        lines.append("Messages to this partner cannot be encrypted until another certificate is active.")
    return lines
