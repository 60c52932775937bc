"""Creates the services that answer the workers' messages about the HTTPS port."""

from __future__ import annotations

from collections.abc import Callable

import trio

from raftmft.node.epoch import Epoch
from raftmft.node.host.settings import Settings
from raftmft.node.https.api_keys import ApiKeyService
from raftmft.node.https.branding import BrandingService
from raftmft.node.https.logins import HttpsLogins
from raftmft.node.keys.vault import Vault
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.logins import Logins
from raftmft.node.share_links.owners import LinkOwners
from raftmft.node.share_links.proofs import Proofs
from raftmft.node.share_links.visitors import LinkVisitors
from raftmft.node.state import ReplicatedState
from raftmft.wire.worker.https_logins import API_KEY, LINK


class HttpsServices:
    """The services of the HTTPS port. `handlers` are the objects whose `@handles` methods Dispatch routes to."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, member: str, logins: Logins, bandwidth: Bandwidth,
                 cluster_key: Callable[[], bytes], settings: Settings) -> None:
        self.logins = HttpsLogins(state, epoch, member, logins, bandwidth)
        self.handlers: list[object] = [self.logins, BrandingService(state)]
        api_keys = ApiKeyService(state, epoch, logins)
        self.logins.verifiers[API_KEY] = api_keys.verify
        self.handlers.append(api_keys)
        vault = Vault(state, epoch, cluster_key)
        hashing = trio.CapacityLimiter(1)  # apart from the threads of logins, which visitors must not delay
        self.link_visitors = LinkVisitors(state.machine, epoch, member, Proofs(cluster_key), vault, settings, hashing)
        self.logins.verifiers[LINK] = self.link_visitors.verify
        self.handlers += [self.link_visitors, LinkOwners(state.machine, epoch, hashing)]
