"""The declaration of a feature, and the parts of a node that a feature may use.

docs/internals/adding-a-feature.md has an example. The class attributes and static methods of a Feature describe it
without a running node, for the configuration document, the previews and the reference pages.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, ClassVar, NamedTuple, Protocol, cast

import trio

from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.repairer import Repairer
from raftmft.core.command import Command
from raftmft.core.identity.access.fields import Fields
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.core.validity import Validity
from raftmft.node.api.attention import AttentionEntry
from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.expiries import ExpirySearch
from raftmft.node.api.finding import Finding
from raftmft.node.api.operations import ApiOperation
from raftmft.node.api.outages import Outages
from raftmft.node.api.tls import AdminTls
from raftmft.node.auth.logins import Logins
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.chunks.presence import Presence
from raftmft.node.chunks.space import DiskMonitor
from raftmft.node.config.common.model import Resource
from raftmft.node.config.impact import Impact
from raftmft.node.config.plan import ConfigPlan
from raftmft.node.config.saved_state import Revocation, SavedState
from raftmft.node.config.sections import Export, Omission, Section
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.keys.authority import Authority
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.keys.hostkeys import HostKeys
from raftmft.node.keys.vault import Vault
from raftmft.node.listener.ports import ClientPorts
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.failover import Failover
from raftmft.node.runtime.reserve_keeper import ReserveKeeper
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task
from raftmft.node.services.bandwidth import Bandwidth
from raftmft.node.services.https.services import HttpsServices
from raftmft.node.services.inline_uploads import InlineUploads
from raftmft.node.services.inspector import Inspector
from raftmft.node.services.staged_uploads import StagedUploads
from raftmft.node.workers.workers import Workers
from raftmft.raft.driver import RaftDriver

Lookup = Callable[[str, str], Fields | None]
"""Returns the fields of a user, group or folder by its kind and name, or None if it does not exist."""

MAX_SERIES = 100
OTHERS = "(others)"
WORST_NAMED = f"the worst {MAX_SERIES} are named, and the rest is summed as {OTHERS}"


class Node(Protocol):
    """The parts of a node (server/components.py) that features use.

    `workers`, `ports`, `host_keys` and `admin_tls` may be created after the features; a constructor must not read them.
    """

    me: str
    settings: Settings
    data_dir: DataDir
    had_crashed: bool
    stop: trio.Event
    state: ReplicatedState
    driver: RaftDriver
    epoch: Epoch
    view: ClusterView
    links: PeerLinks
    outages: Outages
    failover: Failover
    keys: ClusterKeys
    vault: Vault
    space: DiskMonitor
    fetcher: ChunkFetcher
    repairer: Repairer
    contents: ContentStore
    reserve: ReserveKeeper
    presence: Presence
    logins: Logins
    bandwidth: Bandwidth
    https_services: HttpsServices
    inline_uploads: InlineUploads
    staged_uploads: StagedUploads
    inspector: Inspector
    workers: Workers
    ports: ClientPorts
    host_keys: HostKeys
    authority: Authority
    admin_tls: AdminTls
    features: FeatureSet

    def is_leader(self) -> bool:
        """Returns whether this member is the Raft leader."""

    def is_witness(self) -> bool:
        """Returns whether this member is a witness, even a drained or leaving one."""

    def certificate_expiries(self) -> dict[str, Validity]:
        """Returns the validity of the certificates of this node's ports and of the CA, by description."""


class Labeled(NamedTuple):
    """Metrics that have one sample for each item, with the item's name as the value of `label`."""

    label: str
    gauges: Mapping[str, str]
    counters: Mapping[str, str]


def worst_named(items: Iterable[tuple[str, Mapping[str, float]]]) -> list[tuple[str, Mapping[str, float]]]:
    """Returns the MAX_SERIES items with the highest values, compared in their order, and the sums of the others."""
    ranked = sorted(items, key=lambda item: tuple(item[1].values()), reverse=True)
    if others := [values for _, values in ranked[MAX_SERIES:]]:
        ranked[MAX_SERIES:] = [(OTHERS, {name: sum(values[name] for values in others) for name in others[0]})]
    return ranked


class Feature:
    """A feature overrides what it needs. Its constructor creates its services, and must not wait or do I/O."""

    sections: ClassVar[Mapping[str, Section]] = {}
    """Its sections of the configuration document."""
    exported_tables: ClassVar[tuple[str, ...]] = ()
    """The tables of the state that those sections contain."""
    omissions: ClassVar[tuple[Omission, ...]] = ()
    """The configuration that an export does not contain."""
    forms: ClassVar[Mapping[str, type[Resource]]] = {}
    """The models from which the panel builds forms."""
    panel: ClassVar[str] = ""
    """Its directory in web/features, which contains pages.js, actions.js, texts.js and optionally style.css."""
    status_keys: ClassVar[Mapping[str, Any]] = {}
    """The shapes of the keys that `extend_status` adds, in the notation of node/api/openapi.py."""
    gauges: ClassVar[Mapping[str, str]] = {}
    counters: ClassVar[Mapping[str, str]] = {}
    """The help text of each metric, by its name without the prefix `raftmft_`."""
    labeled: ClassVar[Labeled | None] = None
    checks: ItemChecks[Any] | None = None
    """The checks of its items. The node runs them, and reports when they are overdue."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._machine = node.state.machine

    def tasks(self) -> list[Task]:
        """Returns the background tasks, which start once the node can propose commands."""
        return []

    def operations(self) -> list[ApiOperation]:
        """Returns the operations of the admin API. All features and parts of the node exist by then."""
        return []

    def attention(self, now_ms: int) -> Iterable[AttentionEntry]:
        """Returns the problems that `raftmft status` reports. See node/api/attention.py for the limits."""
        return ()

    async def find_expiries(self, search: ExpirySearch) -> None:
        """Adds its keys, certificates and other items with an expiry, for `raftmft expiring`."""

    def extend_status(self, status: dict[str, Any], now_ms: int) -> None:
        """Adds keys or warnings to the status document."""

    async def live_status(self) -> dict[str, Any]:
        """Returns further keys of the events that open panels receive. It must not wait for a quorum."""
        return {}

    def findings(self, now_ms: int) -> list[Finding]:
        """Returns lines of `raftmft doctor`."""
        return []

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        """Returns the values of `gauges` and `counters`. The cost must not grow with the number of files."""
        return {}

    def measure_labeled(self) -> Iterable[tuple[str, Mapping[str, float]]]:
        """Yields the name of each item, with its values of the metrics in `labeled`."""
        return ()

    @staticmethod
    def plan(plan: ConfigPlan) -> None:
        """Adds the steps that make its sections match the document. It runs in a thread, and raises ValueError."""

    @staticmethod
    def omitted_secrets(export: Export) -> Iterable[str]:
        """Returns a line for each kind of secret that exists and that the export does not contain."""
        return ()

    @staticmethod
    def dependents(view: ConfigView, kind: str, name: str, is_manager: bool) -> list[str]:
        """Returns a warning for each item that names a user, group or folder that is being removed. A manager may
        learn only how many there are.
        """
        return []

    @staticmethod
    def stopped_by(view: ConfigView, users: Collection[str], afterwards: Lookup, is_manager: bool) -> list[str]:
        """Returns a warning for each item that acts as one of `users`, and cannot do so with the rights of
        `afterwards`.
        """
        return []

    @staticmethod
    def check_change(view: ConfigView, steps: Sequence[Command]) -> list[str]:
        """Checks its items with a rule or connection that these commands set. Returns warnings; raises ValueError."""
        return []

    @staticmethod
    def stored_placeholders(view: ConfigView) -> Iterable[tuple[str, str, str]]:
        """Returns the item's kind and name, and a line, for each placeholder of its items that is taken literally."""
        return ()

    @staticmethod
    def revocations(old: SavedState, new: SavedState, now_ms: int) -> Iterable[Revocation]:
        """Returns the access that the restored state `old` allows and that the newer backup `new` has withdrawn.

        `new` may be an attacker's, so the commands must never grant access.
        """
        return ()

    @staticmethod
    async def preview_resume(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
        """Adds what the feature starts to do when the pause of a restored cluster ends."""


FeatureKinds = Sequence[type[Feature]]


async def check_change(features: FeatureKinds, machine: Machine, command: Command) -> list[str]:
    """Returns the warnings of all features about a command. Raises ValueError if one of them refuses it."""
    if not features:
        return []
    return await read_view(
        machine.path, lambda view: [line for feature in features for line in feature.check_change(view, [command])]
    )


class FeatureSet:
    """The features of one node. Each is created when it is first needed, so that one can use another."""

    def __init__(self, node: Node, kinds: FeatureKinds) -> None:
        self._node = node
        self.kinds = kinds
        self._created: dict[type[Feature], Feature] = {}

    def get[F: Feature](self, kind: type[F]) -> F:
        """Returns one feature."""
        if kind not in self._created:
            self._created[kind] = kind(self._node)
        return cast(F, self._created[kind])

    def all(self) -> list[Feature]:
        """Returns all features, in the order of `kinds`."""
        return [self.get(kind) for kind in self.kinds]
