"""Commands for the cluster itself: members, join tokens, certificates, the cluster key and the feature level."""

from __future__ import annotations

from raftmft.core.command import FIFTH, FIRST, SECOND, Command, MemberSpec, command


@command(2, FIRST)
class Bootstrap(Command):
    """Makes the cluster; Rejected(EXISTS) if there is one. Secrets are sealed with the cluster key. Value: {}."""

    cluster: str
    cluster_id: str
    members: tuple[MemberSpec, ...]
    host_public_key: str
    sealed_host_key: bytes
    sealed_ca_key: bytes = b""
    replicas: int = 3


@command(70, FIRST)
class Refound(Command):
    """`member` alone makes up the cluster, under another `cluster_id`: by `how` "recover" or "restore", which is for
    the audit log. Never proposed: stopped members' journals are made to hold it (raft/offline.py). The cluster key
    `key` takes the place of `base`, and seals the secrets that come with it; an empty host key line stays as it was.
    Value: {"gone": [names of those that were members]}.
    """

    how: str
    member: MemberSpec
    not_after_ms: int
    cluster_id: str
    base: str
    key: str
    sealed_host_key: bytes
    sealed_ca_key: bytes
    host_public_key: str = ""
    sealed_vault: bytes = b""


@command(3, FIRST)
class MemberBoot(Command):
    """A member's process began. Ends its sessions of earlier epochs. The same `nonce` twice gives the same epoch.

    `supports`: the highest feature level that its program knows; CONFLICT if that is below the level in force.
    Proposed without an id. Value: {"epoch": int}.
    """

    member: str
    nonce: bytes
    version: str
    supports: int = FIRST


@command(15, FIRST)
class FeatureRaise(Command):
    """The feature level (features.py) is `level` from the next entry on; CONFLICT unless all listed members know it. A
    level that is in force already changes nothing. Value: {"level": int}, the one in force.
    """

    level: int


@command(4, FIRST)
class ExpireMember(Command):
    """The leader found `member` dead: its sessions of `epoch` end ("finish unknown"), its epoch is raised."""

    member: str
    epoch: int


@command(5, FIRST)
class MemberAdmit(Command):
    """A host that showed a join token becomes a member, as a learner without chunks. `token` is the hash of the token's
    secret; `key` names the host's public key, so that the same host asking twice is admitted once. `member.mode` is
    ignored: the token decides. `version` and `supports` as in MemberBoot. `replaces`: the id of a dead member of this
    name, which goes with this entry. Value: {"member": id, "mode": str}.
    """

    token: str
    key: str
    member: MemberSpec
    not_after_ms: int
    version: str = ""
    supports: int = FIRST
    replaces: str = ""


@command(17, SECOND)
class MemberReturn(Command):
    """`member`, which shows its listed `certificate` (fingerprint), lost its log: it goes, and `spec` takes its place
    and name as a learner. Of `spec` only id, certificate, host and ports count. Asked twice it is done once. `version`
    and `supports` as in MemberBoot. Value: {"member": id, "mode": str}.
    """

    member: str
    certificate: str
    spec: MemberSpec
    not_after_ms: int
    version: str
    supports: int


@command(6, FIRST)
class MemberReady(Command):
    """The leader made `member` a voter: it counts in the placement from here on. Value: {}."""

    member: str


@command(7, FIRST)
class MemberSet(Command):
    """Changes the fields that are not None. mode "undrain" goes back to the mode before draining. Value: {}."""

    member: str
    host: str | None = None
    peer_port: int | None = None
    gossip_port: int | None = None
    sftp_port: int | None = None
    mode: str | None = None
    weight: int | None = None
    actor: str = ""


@command(16, SECOND)
class MemberZone(Command):
    """`member` stands in `zone`; "": in none. With `is_first` only if that was never said of it: the host's own word
    counts until somebody says otherwise. Value: {"zone": str}, as it is now. From feature level 2 on.
    """

    member: str
    zone: str
    is_first: bool = False
    actor: str = ""


@command(8, FIRST)
class MemberRemove(Command):
    """Takes `member` and its certificates off the list; its sessions end; a rotation of keys is owed. Value: {}."""

    member: str
    actor: str = ""


@command(140, FIFTH)
class MemberWrites(Command):
    """The member is a writer (writers.py) in its present epoch. Value: {}."""

    member: str


@command(9, FIRST)
class KeyRotate(Command):
    """The cluster key `key` takes the place of `base`; the sealed secrets come with it. CONFLICT if `base` is not the
    present one, if anybody was cut off since `owed` (settings.owes_rotation): he may have been given `key`, or if the
    host keys were changed since `host_keys` (settings.host_keys_at). Value: {}.
    """

    base: str
    key: str
    sealed_host_key: bytes
    sealed_ca_key: bytes
    owed: int
    host_keys: int = 0
    sealed_vault: bytes = b""


@command(50, FIRST)
class TokenCreate(Command):
    """A join token, good once and for `ttl_ms` of the state's time. `token` is the hash of its secret. Value:
    {"expires_ms": int}.
    """

    token: str
    mode: str
    ttl_ms: int
    actor: str = ""


@command(52, FIRST)
class CertAdd(Command):
    """Lists another certificate of a member, beside those it has. Twice changes nothing. Value: {}."""

    member: str
    fingerprint: str
    not_after_ms: int


@command(53, FIRST)
class CertRetire(Command):
    """A member does not use this certificate of its own any more. Value: {}."""

    member: str
    fingerprint: str


@command(54, FIRST)
class CertRevoke(Command):
    """A certificate is no longer listed; a rotation of keys is owed. Value: {"member": id}."""

    fingerprint: str
    actor: str = ""
