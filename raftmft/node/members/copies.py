"""How many copies of each file the cluster keeps, and how many it is configured to keep. Pure functions.

A value of `replicas` that was set is the configured number. The default is only an upper limit, because a cluster may
be built smaller: one or two members, or two members and a witness. But a cluster of several members is never meant to
keep a single copy unless `replicas` says so.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from raftmft.core.members.registry import MemberRow
from raftmft.text.display import counted

WITNESS = "witness"
MIN_DEFAULT_COPIES = 2


class Copies(NamedTuple):
    """`kept` is the number of members that each chunk is assigned to, whether or not they are alive."""

    kept: int
    configured: int

    @property
    def are_too_few(self) -> bool:
        """Whether too few members store files for the configured number of copies."""
        return self.kept < self.configured

    @property
    def text(self) -> str:
        """A human-readable description of both numbers."""
        text = f"each file has {counted(self.kept, 'copy', 'copies')}"
        if self.are_too_few:
            text += f" instead of the configured {self.configured}"
        return text

    @property
    def advice(self) -> str:
        """The next step for the administrator if there are too few copies."""
        return (
            "add a member, let a witness or leaving member store files again, or accept it with raftmft config set "
            f"replicas {self.kept}"
        )


def count_copies(members: Sequence[MemberRow], replicas: int, is_set: bool) -> Copies:
    """Counts the copies for these members. `is_set` is false while `replicas` has its default."""
    joined = [member for member in members if member.joined]
    kept = max(1, min(replicas, sum(member.stores for member in joined)))
    if is_set:
        return Copies(kept, replicas)
    meant_to_store = max(sum(not member.is_witness for member in joined), min(len(joined), MIN_DEFAULT_COPIES))
    return Copies(kept, min(replicas, meant_to_store))
