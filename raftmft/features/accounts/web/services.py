"""Creates the services of the web client's accounts."""

from __future__ import annotations

from collections.abc import Callable

from raftmft.features.accounts.web.self_service import SelfService
from raftmft.features.accounts.web.sign_ins import SignIns
from raftmft.features.accounts.web.single_sign_on import SingleSignOn
from raftmft.node.auth.logins import Logins
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.https.services import HttpsServices
from raftmft.wire.worker.https_logins import SIGN_IN


def add_web_accounts(https: HttpsServices, state: ReplicatedState, epoch: Epoch, logins: Logins,
                     cluster_key: Callable[[], bytes]) -> SignIns:
    """Adds the services to those of the HTTPS port, and returns the one that must be kept running."""
    sign_ins, vault = SignIns(state, epoch, logins), Vault(state, epoch, cluster_key)
    https.logins.verifiers[SIGN_IN] = sign_ins.verify
    https.handlers += [sign_ins, SelfService(state, epoch, logins, sign_ins, vault),
                       SingleSignOn(state, epoch, logins, sign_ins, vault, cluster_key)]
    return sign_ins
