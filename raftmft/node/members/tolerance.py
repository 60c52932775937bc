"""How many members may fail while the cluster still serves every file (docs/contract.md, promise 13). Pure functions.

There are two lower bounds for the copies of any chunk on working members, and the greater one applies:

- Each chunk has R owners. Subtract the members that are not known to store their whole share.
- Each chunk was acknowledged with W copies. Subtract the members that may have lost a copy. This bound is not affected
  by copies that are still in transit, so it keeps the result steady under load.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from raftmft.coordination.routing import SERVING
from raftmft.coordination.swim import Disk, Share
from raftmft.core.members.placement import least_holders, write_quorum
from raftmft.core.members.registry import MemberRow
from raftmft.node.members.facts import Facts
from raftmft.text.display import counted


class Tolerance(NamedTuple):
    """`note` explains why `members` is lower than the working voters would allow, and is otherwise empty."""

    members: int
    note: str = ""


def tolerance(facts: Facts) -> Tolerance:
    """Returns the number of arbitrary members that may fail now."""
    working = [member for member in facts.members if facts.is_working(member)]
    spare_voters = sum(member.id in facts.voters for member in working) - (len(facts.voters) // 2 + 1)
    if not facts.can_commit or spare_voters <= 0:
        return Tolerance(0)
    if any(facts.share_of(member) is Share.LOST for member in working):
        return Tolerance(0, "some content is on no member (raftmft file list --damaged lists the files)")
    with_space = sum(member.stores and Disk(facts.load_of(member).disk).has_space for member in working)
    serving = sum(bool(member.joined) and member.mode in SERVING for member in working)
    members, note = min(
        Tolerance(spare_voters),
        Tolerance(with_space - acknowledged_copies(facts), f"uploads can be stored on {counted(with_space, 'member')}"),
        Tolerance(serving - 1, f"sessions can be served by {counted(serving, 'member')}"),
        Tolerance(proven_copies(facts) - 1, _copies_note(facts, working)),
        key=lambda limit: limit.members,
    )
    if names := with_broken_links(facts, working):
        # Without all but one of them, the remaining members reach each other.
        members = members - max(1, len(names) - 1)
        note = f"links of {', '.join(names)} are down (raftmft doctor)"
    return Tolerance(max(0, members), note)


def with_broken_links(facts: Facts, members: Sequence[MemberRow]) -> list[str]:
    """Returns the sorted names of those working `members` that cannot reach some other working member."""
    return sorted(one.name for one in members if facts.is_working(one) and facts.load_of(one).has_broken_link)


def acknowledged_copies(facts: Facts) -> int:
    """Returns the fewest copies with which an upload is acknowledged (ClusterView.write_quorum)."""
    storing = sum(member.stores for member in facts.members)
    return min(write_quorum(facts.effective_replicas), least_holders(storing, len(facts.voters)))


def proven_copies(facts: Facts, without: str = "") -> int:
    """Returns how many copies every chunk is known to have on the working members, apart from the member `without`."""
    storing = [member for member in facts.members if member.stores]
    usable = [member for member in storing if member.id != without and facts.is_working(member)]
    incomplete = len(storing) - sum(map(facts.has_share, usable))
    doubtful = len(storing) - sum(facts.share_of(member) is not Share.UNCHECKED for member in usable)
    # Until the others have copied its content, a leaving member has some of the acknowledged copies.
    doubtful += any(member.id == without and member.mode == "leaving" for member in facts.members)
    acknowledged = acknowledged_copies(facts)
    on_owners = facts.effective_replicas - incomplete
    if any(facts.share_of(member) is Share.SHORT for member in usable):
        on_owners = min(on_owners, acknowledged)
    return max(0, on_owners, acknowledged - doubtful)


def _copies_note(facts: Facts, working: Sequence[MemberRow]) -> str:
    if names := sorted(member.name for member in working if member.stores and not facts.has_share(member)):
        return f"content is still being checked or copied on {', '.join(names)}"
    copies = proven_copies(facts)
    amount = f"only {counted(copies, 'copy', 'copies')}" if copies else "no copy"
    return f"some files may have {amount} on working members"
