"""The members that may have a peer link to this node, and their addresses. It follows the replicated member list.

Decisions that need agreement (placement, routing, votes) use only the replicated list. But a member whose state is
outdated, or that has just joined and has no state, may not list the current leader yet. To make contact, it therefore
also uses these sources until its own state has caught up:

- The seed, while the local state does not list this member, because it was admitted after the last applied entry.
- *Introductions*: on each new link, the peer sends its member list and the Raft index of that list. An introduction
  applies while its index is ahead of the local state. It can only add members, never disconnect one.
- *Endorsements* (cluster/succession.py): an unlisted certificate is attributed to the member whose listed certificate
  endorses it, as long as that certificate stays listed and the local state does not contradict it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgpack

from raftmft.cluster.certificates import fingerprint as fingerprint_of
from raftmft.cluster.succession import WAS_REMOVED, objection
from raftmft.core import commands as c
from raftmft.core.commands import MemberSpec
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.members.certificates import LISTED
from raftmft.core.members.registry import MAX_MEMBERS, MemberRow
from raftmft.core.outcome import Outcome
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.host.datadir import Seed
from raftmft.node.members.spare import Other
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire.frames import FrameError, unpack
from raftmft.wire.peer import Chain

log = logging.getLogger(__name__)

FORMAT = 1
INTRODUCTION = "roster"
"""The kind of control message that carries an introduction."""
MAX_INTRODUCED = 2 * MAX_MEMBERS
FINGERPRINT_CHARS = 64
MAX_ID_CHARS = 64
MAX_HOST_CHARS = 253
MAX_PORT = 65535
_CHANGES = (
    c.Bootstrap,
    c.MemberAdmit,
    c.MemberReturn,
    c.MemberReady,
    c.MemberSet,
    c.MemberZone,
    c.MemberRemove,
    c.MemberRemoveChecked,
    c.CertAdd,
    c.CertRetire,
    c.CertRevoke,
    c.ConfigSet,
    c.Refound,
    c.FeatureRaise,
)


@immutable
class Contact:
    """A certificate that may open a link, the member that it belongs to, and that member's address."""

    fingerprint: str
    member: str
    host: str
    peer_port: int
    gossip_port: int


class _Introduction(NamedTuple):
    """Another member's contacts as of the Raft index `applied`."""

    applied: int
    contacts: tuple[Contact, ...]


_NO_INTRODUCTION = _Introduction(0, ())


class Roster:
    """Tracks the members and their contacts.

    `on_change(gone)` is called on the event loop after each change, with the ids of the members that had a certificate
    removed or replaced. It must not block.
    """

    def __init__(self, seed: Seed, state: ReplicatedState, on_change: Callable[[set[str]], None]) -> None:
        self._seed = seed
        self._state = state
        self._on_change = on_change
        self._introduced = _NO_INTRODUCTION
        self._endorsed: dict[str, tuple[bytes, Chain]] = {}
        self.is_cut_off = False
        """Simulates a partition in a drill: all peer ports are reported as 0, which cannot be reached."""
        self._rows: tuple[MemberRow, ...] | None = None
        self._contacts = self._gather()
        state.subscribe(self._end_introduction)
        state.subscribe(self._applied, (*_CHANGES, c.MemberBoot))
        state.on_installed(self._installed)

    # --- the replicated list ------------------------------------------------------------------------------------------
    def rows(self) -> tuple[MemberRow, ...]:
        """Returns the members in the replicated list, or those of the seed while that list is empty."""
        if self._rows is None:
            rows = tuple(self._state.machine.members.list())
            if not rows:
                return tuple(_row(spec) for spec in self._seed.members)
            self._rows = rows
        return self._rows

    def mine(self) -> MemberRow | None:
        """Returns this member's own row, or None before it is listed and after it is removed."""
        return next((row for row in self.rows() if row.id == self._seed.me), None)

    @property
    def is_removed(self) -> bool:
        """Whether this member was listed and has since been removed."""
        machine = self._state.machine
        listed_once = any(row.member == self._seed.me for row in machine.certificates.list())
        return machine.is_bootstrapped and listed_once and machine.members.get(self._seed.me) is None

    # --- contacts -----------------------------------------------------------------------------------------------------
    def directory(self) -> dict[str, str]:
        """Returns the certificates that may open a link, as a mapping from fingerprint to member id."""
        return {contact.fingerprint: contact.member for contact in self._contacts.values()}

    def peer_addresses(self) -> dict[str, tuple[str, int]]:
        """Returns each member's host and peer port, by member id."""
        return {
            contact.member: (contact.host, 0 if self.is_cut_off else contact.peer_port)
            for contact in self._contacts.values()
        }

    def gossip_addresses(self) -> dict[str, tuple[str, int]]:
        """Returns each member's host and gossip port, by member id."""
        return {contact.member: (contact.host, contact.gossip_port) for contact in self._contacts.values()}

    def others(self) -> tuple[Other, ...]:
        """Returns what this member needs to find and recognize the others after it has lost its state."""
        return tuple(
            Other(contact.fingerprint, contact.host, contact.peer_port)
            for contact in self._contacts.values()
            if contact.member != self._seed.me
        )

    def introduction(self) -> bytes:
        """Returns the introduction that this member sends on each new link."""
        known = [[k.fingerprint, k.member, k.host, k.peer_port, k.gossip_port] for k in self._listed()]
        return bytes(msgpack.packb([FORMAT, self._state.applied, known[:MAX_INTRODUCED]]))

    def introduced(self, member: str, body: bytes) -> None:
        """Handles a linked member's introduction. Raises FrameError if it is malformed, and ignores a later format."""
        index, contacts = _decode(body)
        if index <= self._state.applied or index <= self._introduced.applied:
            return
        if set(contacts) - set(self._contacts.values()):
            log.info(
                "member %s introduced members that are not listed here yet",
                member,
                extra=fields(member=member, index=index),
            )
        self._introduced = _Introduction(index, contacts)
        self._changed()

    def endorsed(self, member: str, certificate: bytes, chain: Chain) -> str:
        """Evaluates an unlisted DER certificate that a peer presents as that of `member`.

        Returns "" if it is accepted, and otherwise a one-line reason. An accepted certificate is added to the
        directory, where it replaces any earlier endorsed certificate of that member.
        """
        why_not = self._why_not_endorsed(member, certificate, chain, self._known_contacts())
        if why_not:
            return why_not
        log.info(
            "member %s presented a certificate that is not listed here yet; accepting it because its listed "
            "certificate endorses it",
            member,
            extra=fields(member=member),
        )
        self._endorsed[member] = certificate, chain
        self._changed()
        return ""

    def recognizes(self, member: str, certificate: bytes, chain: Chain, later_ids: Sequence[str]) -> bool:
        """Returns whether a DER certificate is the member's, even if it was renewed in one of these later clusters."""
        return not self._why_not_endorsed(member, certificate, chain, self._known_contacts(), later_ids)

    # --- internals ----------------------------------------------------------------------------------------------------
    def _why_not_endorsed(
        self, member: str, certificate: bytes, chain: Chain, known: dict[str, Contact], later_ids: Sequence[str] = ()
    ) -> str:
        machine = self._state.machine
        if machine.members.get(member) is None and any(row.member == member for row in machine.certificates.list()):
            return WAS_REMOVED

        def standing(fingerprint: str) -> bool | None:
            """Returns whether this is a valid certificate of the member, or None if it is unknown."""
            row = machine.certificates.get(fingerprint)
            if row is not None:
                return row.state == LISTED and row.member == member and machine.members.get(member) is not None
            contact = known.get(fingerprint)
            return None if contact is None else contact.member == member

        return objection(self._seed.cluster_id, member, certificate, chain, standing, later_ids)

    def _is_of_this_cluster(self) -> bool:
        """False for an empty state, and for one from before a restore or recovery, whose members may still exist."""
        return self._state.machine.settings.cluster_id == self._seed.cluster_id

    def _listed(self) -> list[Contact]:
        if not self._is_of_this_cluster():
            return []
        certificates = self._state.machine.certificates.listed()
        rows = {row.id: row for row in self._state.machine.members.list()}
        return [
            Contact(fingerprint, member, rows[member].host, rows[member].peer_port, rows[member].gossip_port)
            for fingerprint, member in certificates.items()
            if member in rows
        ]

    def _known_contacts(self) -> dict[str, Contact]:
        """Returns the listed and the introduced contacts, by fingerprint."""
        known: dict[str, Contact] = {}
        if self.mine() is None or not self._is_of_this_cluster():
            known |= {
                m.fingerprint: Contact(m.fingerprint, m.id, m.host, m.peer_port, m.gossip_port)
                for m in self._seed.members
            }
        if self._introduced.applied > self._state.applied:
            known |= {contact.fingerprint: contact for contact in self._introduced.contacts}
        for contact in self._listed():  # last, so that the replicated list overrides introductions
            known[contact.fingerprint] = contact
        return known

    def _gather(self) -> dict[str, Contact]:
        """Returns all contacts by fingerprint, and forgets the endorsements that are no longer needed or valid."""
        known = self._known_contacts()
        by_member = {contact.member: contact for contact in known.values()}
        for member, (certificate, chain) in list(self._endorsed.items()):
            fingerprint = fingerprint_of(certificate)
            if fingerprint in known or self._why_not_endorsed(member, certificate, chain, known):
                del self._endorsed[member]
            else:
                known[fingerprint] = replace(by_member[member], fingerprint=fingerprint)
        return known

    def _end_introduction(self, *_: object) -> None:
        """Drops the introduced contacts once this member's own list is at least as recent."""
        if 0 < self._introduced.applied <= self._state.applied:
            self._introduced = _NO_INTRODUCTION
            self._changed()

    def _applied(self, entries: Sequence[CommittedEntry], _: Sequence[Outcome]) -> None:
        if any(type(entry.envelope.command) in _CHANGES for entry in entries):
            self._changed()
        else:
            self._rows = None  # the member's version may have changed, but the contacts have not

    def _installed(self) -> None:
        if self._introduced.applied <= self._state.applied:
            self._introduced = _NO_INTRODUCTION
        self._changed()

    def _changed(self) -> None:
        before = self._contacts
        self._rows = None
        self._contacts = self._gather()
        self._on_change({contact.member for key, contact in before.items() if key not in self._contacts})


def _row(spec: MemberSpec) -> MemberRow:
    return MemberRow(
        spec.id,
        spec.name,
        spec.host,
        spec.peer_port,
        spec.gossip_port,
        spec.sftp_port,
        spec.fingerprint,
        spec.mode,
        spec.weight,
    )


def _decode(body: bytes) -> _Introduction:
    value = unpack(body)
    if type(value) is list and value and type(value[0]) is int and value[0] > FORMAT:
        return _NO_INTRODUCTION
    if type(value) is not list or len(value) != 3:
        raise FrameError("a malformed introduction")
    version, index, items = value
    if version != FORMAT or type(index) is not int or type(items) is not list or len(items) > MAX_INTRODUCED:
        raise FrameError("a malformed introduction")
    return _Introduction(index, tuple(map(_decode_contact, items)))


def _decode_contact(item: object) -> Contact:
    match item:
        case [str(fingerprint), str(member), str(host), int(peer_port), int(gossip_port)] if (
            len(fingerprint) == FINGERPRINT_CHARS
            and 0 < len(member) <= MAX_ID_CHARS
            and 0 < len(host) <= MAX_HOST_CHARS
            and 0 < peer_port <= MAX_PORT
            and 0 < gossip_port <= MAX_PORT
        ):
            return Contact(fingerprint, member, host, peer_port, gossip_port)
    raise FrameError("an introduction with a malformed contact")
