"""The parts of pysyncobj that raftmft uses, with the types that they have when the nodes are Peers and the transport is
a RaftOutbox. A name such as `_SyncObj__raftState` is Python's mangled form of the library's private `__raftState`.
"""

from collections.abc import Callable, Iterable
from typing import Final, Protocol, overload

from raftmft.raft.messages import LogEntry
from raftmft.raft.transport import LibraryMessage, RaftOutbox, RaftPeer

VERSION: Final[str]

class _RAFT_STATE:
    FOLLOWER: Final[int]
    CANDIDATE: Final[int]
    LEADER: Final[int]

class Node:
    @property
    def id(self) -> str: ...

class Transport:
    def __init__(self, syncObj: object, selfNode: RaftPeer, otherNodes: set[RaftPeer]) -> None: ...
    @property
    def ready(self) -> bool: ...
    def send(self, node: RaftPeer, message: LibraryMessage) -> bool: ...
    def _onNodeConnected(self, node: RaftPeer) -> None: ...
    def _onNodeDisconnected(self, node: RaftPeer) -> None: ...

class PysyncobjJournal:
    def add(self, command: bytes, idx: int, term: int) -> None: ...
    @overload
    def __getitem__(self, item: int) -> LogEntry: ...
    @overload
    def __getitem__(self, item: slice) -> list[LogEntry]: ...
    def __len__(self) -> int: ...
    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None: ...
    def getCurrentTerm(self) -> int: ...
    def getVotedForNodeId(self) -> str | None: ...
    def setRaftCommitIndex(self, raftCommitIndex: int) -> None: ...
    def getRaftCommitIndex(self) -> int: ...
    def onOneSecondTimer(self) -> None: ...
    def _destroy(self) -> None: ...

class SyncObjConf:
    leaderFallbackTimeout: float
    def __init__(
        self,
        *,
        autoTick: bool,
        autoTickPeriod: float,
        appendEntriesUseBatch: bool,
        commandsWaitLeader: bool,
        appendEntriesPeriod: float,
        raftMinTimeout: float,
        raftMaxTimeout: float,
        leaderFallbackTimeout: float,
        connectionTimeout: float,
        dynamicMembershipChange: bool,
        useFork: bool,
        appendEntriesBatchSizeBytes: int,
        journalFile: PysyncobjJournal,  # a path, until patches.py has replaced createJournal
        fullDumpFile: str | None,
    ) -> None: ...

class _SocketPoller(Protocol):
    def poll(self, timeout: float) -> None: ...

class SyncObj:
    _SyncObj__connectedNodes: set[RaftPeer]
    _SyncObj__lastResponseTime: dict[str, float]
    _SyncObj__leaderCommitIndex: int | None
    _SyncObj__otherNodes: set[RaftPeer]  # the other voters, without learners
    _SyncObj__raftCommitIndex: int
    _SyncObj__raftCurrentTerm: int
    _SyncObj__raftElectionDeadline: float
    _SyncObj__raftLastApplied: int
    _SyncObj__raftLeader: RaftPeer | None
    _SyncObj__raftMatchIndex: dict[str, int]
    _SyncObj__raftState: int
    _SyncObj__transferInProgress: bool
    _SyncObj__transport: RaftOutbox
    _SyncObj__votedForNodeId: str | None
    _SyncObj__votesCount: int
    _poller: _SocketPoller
    def __init__(
        self,
        selfNode: RaftPeer,
        otherNodes: Iterable[RaftPeer],
        conf: SyncObjConf,
        *,
        nodeClass: type[RaftPeer],
        transportClass: type[RaftOutbox],
    ) -> None: ...
    @property
    def conf(self) -> SyncObjConf: ...
    def _SyncObj__applyLogEntries(self) -> bool: ...
    def _SyncObj__generateRaftTimeout(self) -> float: ...
    def _SyncObj__onBecomeLeader(self) -> None: ...
    def _SyncObj__onLeaderChanged(self) -> None: ...
    def _SyncObj__onMessageReceived(self, node: RaftPeer, message: object) -> None: ...
    def _SyncObj__onNodeConnected(self, node: RaftPeer) -> None: ...
    def _SyncObj__onNodeDisconnected(self, node: RaftPeer) -> None: ...
    def _SyncObj__sendAppendEntries(self) -> None: ...
    def _SyncObj__setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None: ...
    def _SyncObj__setState(self, newState: int, /) -> None: ...
    def _SyncObj__tryLogCompaction(self) -> None: ...
    def _checkCommandsToApply(self) -> None: ...
    def _onTick(self, timeToWait: float = 0.0) -> None: ...

# The modules in which patches.py replaces names.

class _PicklingModule(Protocol):
    __name__: str
    pickle: object

class _SyncObjModule(_PicklingModule, Protocol):
    createJournal: Callable[[object], PysyncobjJournal]
    monotonicTime: Callable[[], float]

journal: object
pickle: _PicklingModule
serializer: _PicklingModule
syncobj: _SyncObjModule
tcp_connection: _PicklingModule
