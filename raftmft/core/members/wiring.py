"""Constructs the components for cluster membership."""

from __future__ import annotations

from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.levels import Features
from raftmft.core.members.admission import Admission
from raftmft.core.members.authorities import Authorities
from raftmft.core.members.certificates import Certificates
from raftmft.core.members.key_exports import KeyExports
from raftmft.core.members.recovery import ClusterRecovery
from raftmft.core.members.registry import Members
from raftmft.core.members.rejoin import MemberRejoin
from raftmft.core.members.rsa_keys import RsaKeys
from raftmft.core.members.upgrade import FeatureUpgrade
from raftmft.core.members.writers import Writers
from raftmft.core.wiring import Context, combine


class MembersDomain:
    """The components for cluster membership, and their handlers. `known` lists this program's feature levels."""

    def __init__(self, context: Context, known: Features, fs: FsDomain, identity: IdentityDomain) -> None:
        state, settings, options, audit = context
        self.certificates = Certificates(state, settings, audit)
        self.authorities = Authorities(state, settings, self.certificates, audit)
        self.registry = Members(state, settings, identity.sessions, self.certificates, audit)
        self.writers = Writers(state, settings)
        self.admission = Admission(state, self.registry, self.certificates, audit)
        recovery = ClusterRecovery(state, settings, self.registry, audit)
        rejoin = MemberRejoin(state, settings, self.registry, self.certificates, audit)
        self.upgrade = FeatureUpgrade(state, settings, self.registry, known, options, fs.namespace, audit)
        self.handlers = combine(
            self.certificates,
            self.registry,
            self.writers,
            self.admission,
            recovery,
            rejoin,
            self.upgrade,
            KeyExports(settings, audit),
            self.authorities,
            RsaKeys(settings, audit),
        )
