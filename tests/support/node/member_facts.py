"""The facts of a healthy cluster of three members, from which tests derive other situations."""

from raftmft.core.members.registry import MemberRow
from raftmft.node.members.facts import StatusFacts

THREE = [MemberRow(f"id{n}", f"n{n}", "h", 1, 1, 1, "f") for n in (1, 2, 3)]
ALIVE = {m.id: "alive" for m in THREE}
FACTS = StatusFacts(
    "c",
    THREE,
    ALIVE,
    {m.id: {"sessions": 2, "missing_chunks": 0} for m in THREE},
    {},
    "id2",
    4,
    99,
    True,
    3,
    50,
    ("id1", "id2", "id3"),
)
