"""Everything that raftmft imports from pysyncobj. The library has no types, so library.pyi declares them."""

from pysyncobj import SyncObj, SyncObjConf, journal, pickle, serializer, syncobj, tcp_connection
from pysyncobj.journal import Journal as PysyncobjJournal
from pysyncobj.node import Node
from pysyncobj.syncobj import _RAFT_STATE
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

__all__ = [
    "VERSION",
    "_RAFT_STATE",
    "Node",
    "PysyncobjJournal",
    "SyncObj",
    "SyncObjConf",
    "Transport",
    "journal",
    "pickle",
    "serializer",
    "syncobj",
    "tcp_connection",
]
