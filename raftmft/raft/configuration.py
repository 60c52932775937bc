"""The voters and learners, stored as a log entry and changed one member at a time (Ongaro's dissertation, chapter 4).

A member uses the latest configuration in its log, whether or not it is committed. If that entry is truncated, the
previous configuration applies again. Two configurations that are in use at the same time differ by one voter, so their
majorities always overlap. A leader appends a new configuration only after the previous one and an entry of its own term
are committed. The second condition fixes a known bug in the dissertation, published on raft-dev in 2015.

A *learner* receives the log but does not count toward any majority. The state machine's member list decides which hosts
are members, and the leader moves the configuration toward that list with `next_step`. voters.py decides which of them
vote. A learner that has joined the cluster and stays without a vote is shown as a *non-voter*.
"""

from __future__ import annotations

from collections.abc import Collection

import msgpack

from raftmft.immutable import immutable
from raftmft.wire.frames import FrameError, unpack

KIND = b"\x02"
"""The first byte of a configuration's command in the log."""
FORMAT = 1
MAX_MEMBERS = 128
MAX_ID_CHARS = 64


@immutable
class Configuration:
    """The sorted member ids of the voters and the learners."""

    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()

    def encode(self) -> bytes:
        """Returns the log command for this configuration."""
        return KIND + bytes(msgpack.packb([FORMAT, self.voters, self.learners]))

    def with_voter(self, member: str) -> Configuration:
        """Returns a copy in which `member` is a voter."""
        return Configuration(tuple(sorted({*self.voters, member})), tuple(m for m in self.learners if m != member))

    def with_learner(self, member: str) -> Configuration:
        """Returns a copy in which `member` is a learner."""
        return Configuration(tuple(m for m in self.voters if m != member), tuple(sorted({*self.learners, member})))

    def without(self, member: str) -> Configuration:
        """Returns a copy without `member`."""
        return Configuration(
            tuple(m for m in self.voters if m != member), tuple(m for m in self.learners if m != member)
        )


def decode(command: bytes) -> Configuration:
    """Decodes a command that begins with KIND. Raises FrameError for anything that `encode` does not produce."""
    value = unpack(command[1:])
    if type(value) is not list or len(value) != 3 or value[0] != FORMAT:
        raise FrameError("a configuration of an unknown format")
    for ids in value[1:]:
        if (
            type(ids) is not list
            or len(ids) > MAX_MEMBERS
            or not all(type(member) is str and 0 < len(member) <= MAX_ID_CHARS for member in ids)
            or ids != sorted(set(ids))
        ):
            raise FrameError("a configuration with malformed member ids")
    voters = tuple(value[1])
    learners = tuple(value[2])
    if not voters or set(voters) & set(learners):
        raise FrameError("a configuration without voters, or with a member that is both")
    return Configuration(voters, learners)


def next_step(
    present: Configuration, leader: str, listed: Collection[str], ready: Collection[str], surplus: Collection[str] = ()
) -> Configuration | None:
    """Returns the next configuration, or None if no change is needed. The goal is that exactly those in `listed` are
    members, that those in `ready` vote, and that those in `surplus` do not.

    Unlisted members are removed first, because they may prevent a majority. The leader is never removed or demoted: it
    must transfer its leadership first.
    """
    for member in present.learners + present.voters:
        if member not in listed and member != leader:
            return present.without(member)
    for member in present.learners:
        if member in ready:
            return present.with_voter(member)
    for member in present.voters:
        if member in surplus and member != leader:
            return present.with_learner(member)
    for member in sorted(listed):
        if member not in present.voters and member not in present.learners:
            return present.with_learner(member)
    return None
