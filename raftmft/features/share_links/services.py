"""Creates the services of share links."""

from __future__ import annotations

from collections.abc import Callable

import trio

from raftmft.features.share_links.owners import LinkOwners
from raftmft.features.share_links.proofs import Proofs
from raftmft.features.share_links.visitors import LinkVisitors
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.https.services import HttpsServices
from raftmft.wire.worker.https_logins import LINK


def add_share_links(https: HttpsServices, state: ReplicatedState, epoch: Epoch, member: str,
                    cluster_key: Callable[[], bytes], settings: Settings) -> LinkVisitors:
    """Adds the services to those of the HTTPS port, and returns the one that must be kept running."""
    hashing = trio.CapacityLimiter(1)  # apart from the threads of logins, which visitors must not delay
    visitors = LinkVisitors(state.machine, epoch, member, Proofs(cluster_key), Vault(state, epoch, cluster_key),
                            settings, hashing)
    https.logins.verifiers[LINK] = visitors.verify
    https.handlers += [visitors, LinkOwners(state.machine, epoch, settings, hashing)]
    return visitors
