"""Creates the services that answer the workers' messages about the HTTPS port."""

from __future__ import annotations

from raftmft.cluster.links import PeerLinks
from raftmft.node.api.outages import Outages
from raftmft.node.auth.logins import Logins
from raftmft.node.listener.policy import ReplicatedPolicy
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.https.api_keys import ApiKeyService
from raftmft.node.services.https.branding import BrandingService
from raftmft.node.services.https.challenges import Challenges
from raftmft.node.services.https.clients import HttpsClients
from raftmft.node.services.https.logins import HttpsLogins
from raftmft.node.services.https.search import Searches
from raftmft.wire.worker.https_logins import API_KEY


class HttpsServices:
    """The services of the HTTPS port. `handlers` are the objects whose `@handles` methods Dispatch routes to."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        member: str,
        logins: Logins,
        bandwidth: Bandwidth,
        outages: Outages,
        links: PeerLinks,
    ) -> None:
        self.logins = HttpsLogins(state, epoch, member, logins, bandwidth)
        self.handlers: list[object] = [
            self.logins,
            BrandingService(state),
            Challenges(links),
            HttpsClients(ReplicatedPolicy(state), logins, outages),
            Searches(state.machine.search, epoch),
        ]
        api_keys = ApiKeyService(state, epoch, logins)
        self.logins.verifiers[API_KEY] = api_keys.verify
        self.handlers.append(api_keys)
