"""Creates a new cluster: its certificate authority, cluster key and host keys, and a data directory for each founder.

The private keys of the authority and the SSH host keys are stored only sealed with the cluster key, first in the seed
and later in the replicated state.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from raftmft.cluster.certificates import (
    CLUSTER_KEY_SIZE,
    IssuedCertificate,
    issue_member,
    make_authority,
    seal,
    write_file,
    write_key_file,
    write_member_files,
)
from raftmft.cluster.keyring import FIRST, KeyRing
from raftmft.core.commands import Bootstrap, MemberSpec
from raftmft.immutable import immutable
from raftmft.node.host.datadir import DataDir, Seed
from raftmft.node.host.settings import FILE_NAME, Settings, render_over
from raftmft.node.keys.sshkeys import join_keys, make_host_keys
from raftmft.node.keys.vault import AUTHORITY_KEY, HOST_KEY

DEFAULT_REPLICAS = 3


@immutable
class FirstMember:
    """The path and the settings of a founder's data directory."""

    data_dir: Path
    settings: Settings


def make_cluster(
    name: str,
    members: Sequence[FirstMember],
    *,
    replicas: int = DEFAULT_REPLICAS,
    admin_token: str | None = None,
    is_cleared: bool = False,
) -> tuple[str, ...]:
    """Creates the data directories of a new cluster, and returns the public host keys, Ed25519 first.

    Raises ConfigError if a directory is in use. `is_cleared` means that the caller has locked the directories and
    created their subdirectories.
    """
    authority = make_authority(name)
    cluster_key = secrets.token_bytes(CLUSTER_KEY_SIZE)
    private, lines = zip(*make_host_keys(), strict=True)
    sealed_host_keys = seal(cluster_key, HOST_KEY, join_keys(private)).hex()
    cluster_id = secrets.token_hex(8)
    issued = {m.settings.name: (secrets.token_hex(8), m) for m in members}
    certificates = {key: issue_member(authority, key) for key, _ in issued.values()}
    specs = tuple(
        MemberSpec(
            key,
            m.settings.name,
            m.settings.advertise,
            m.settings.peer_port,
            m.settings.gossip_port,
            m.settings.sftp_port,
            certificates[key].fingerprint,
        )
        for key, m in issued.values()
    )
    with ExitStack() as made:
        for key, member in issued.values():
            data_dir = DataDir(member.data_dir)
            if not is_cleared:
                made.enter_context(data_dir.made())
            write_member(
                data_dir,
                member.settings,
                authority.certificate,
                certificates[key],
                cluster_key,
                Seed(
                    name,
                    cluster_id,
                    key,
                    specs,
                    replicas,
                    lines[0],
                    sealed_host_keys,
                    seal(cluster_key, AUTHORITY_KEY, authority.key).hex(),
                ),
                admin_token,
            )
    return lines


def write_member(
    data_dir: DataDir,
    settings: Settings,
    authority_certificate: bytes,
    issued: IssuedCertificate,
    cluster_key: bytes,
    seed: Seed,
    admin_token: str | None = None,
    *,
    key_name: str = FIRST,
) -> None:
    """Fills a new data directory. The seed comes last, because it marks the directory as a member's. Raises OSError."""
    write_member_files(data_dir.certificates, authority_certificate, issued)
    KeyRing.make(data_dir.cluster_key, cluster_key, key_name)
    write_file(data_dir.path / FILE_NAME, render_over(data_dir.path, settings).encode())
    write_key_file(data_dir.admin_token, (admin_token or secrets.token_urlsafe(32)).encode() + b"\n")
    data_dir.write_seed(seed)


def bootstrap_command(seed: Seed) -> Bootstrap:
    """Returns the command with which the first leader initializes the cluster that the seed describes."""
    return Bootstrap(
        seed.cluster,
        seed.cluster_id,
        seed.members,
        seed.host_public_key,
        bytes.fromhex(seed.sealed_host_key),
        bytes.fromhex(seed.sealed_ca_key),
        seed.replicas,
    )
