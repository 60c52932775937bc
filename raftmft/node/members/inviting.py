"""Creates join tokens, for `raftmft token create` and for containers that present the join secret."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

import trio

from raftmft.cluster.certificates import fingerprint_of_pem
from raftmft.cluster.discovery import LIMIT_S, DiscoveryReply
from raftmft.core.commands import TokenCreate
from raftmft.errors import RaftmftError
from raftmft.node.host.datadir import Seed
from raftmft.node.keys.authority import Authority
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.text.addresses import address_text
from raftmft.wire.joining import proof_key
from raftmft.wire.token import MAX_ADDRESSES, SECRET_BYTES, JoinToken, encode_token, hash_of

BY_SECRET_TTL_S = 120


class Inviting:
    """Creates join tokens. `cluster_key` returns the current cluster key."""

    def __init__(
        self, seed: Seed, authority: Authority, epoch: Epoch, view: ClusterView, cluster_key: Callable[[], bytes]
    ) -> None:
        self._seed = seed
        self._epoch = epoch
        self._view = view
        self._cluster_key = cluster_key
        self._authority = authority

    async def token(self, mode: str, ttl_s: int, actor: str) -> JoinToken:
        """Creates and commits a token. It lists this member's address first, followed by those of live members."""
        secret = secrets.token_bytes(SECRET_BYTES)
        members = sorted(self._view.members(), key=lambda m: (m.id != self._seed.me, not self._view.alive(m.id)))
        addresses = tuple(address_text(m.host, m.peer_port) for m in members)[:MAX_ADDRESSES]
        token = JoinToken(
            cluster_id=self._seed.cluster_id,
            ca_fingerprint=fingerprint_of_pem(self._authority.rows()[0].certificate.encode()),
            secret=secret,
            expires_ms=0,  # known after the commit
            addresses=addresses,
            proof_key=proof_key(self._cluster_key(), hash_of(secret)),
        )
        made = await self._epoch.value(TokenCreate(token.hash, mode, ttl_s * 1000, actor))
        return replace(token, expires_ms=int(made["expires_ms"]))

    async def standing(self) -> DiscoveryReply:
        """Returns the reply for a host that has proved that it knows the join secret."""
        token = ""
        if self._view.has_quorum():
            with trio.move_on_after(LIMIT_S / 2), suppress(RaftmftError):
                token = encode_token(await self.token("active", BY_SECRET_TTL_S, "join secret"))
        return DiscoveryReply(self._seed.member(self._seed.me).name, is_blank=False, token=token)
