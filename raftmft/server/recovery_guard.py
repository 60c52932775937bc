"""Stops a member whose cluster was given up by `raftmft recover`, and reports such members on the recovered side.

Every member sends an *inquiry* (cluster/hello.py) to each member that it has no link to. The survivor of a recovery
answers that it has given the cluster up, and a member that has stopped for this reason repeats that. The survivor also
inquires at the old addresses. See "A lost quorum" in node/DESIGN.md for why a rehearsal stops nothing.
"""

from __future__ import annotations

import itertools
import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace

import trio

from raftmft.cluster.hello import LocalIdentity, PeerUnreachable, inquire
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.succession import objection
from raftmft.core.members.certificates import LISTED
from raftmft.logs.lines import fields
from raftmft.node.api.outages import OLD_MEMBER, Outage, Outages
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.recovery_file import OldMember, read_recoveries, write_recoveries
from raftmft.node.members.roster import Roster
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import idle_until, note_error, note_run
from raftmft.wakeups import beat
from raftmft.wire.peer import VERSION, Chain, Hello, RecoveryNote, Welcome

log = logging.getLogger(__name__)

ASK_EVERY_S = 2.0
SEARCH_EVERY_ROUNDS = 5
"""How often the survivor tries an old address at which no old member has answered lately."""
REPORT_FOR_S = 8.0
"""How long a report outlasts the last contact. It covers a missed round."""

_GUIDE = "(docs/recovery/old-site.md)"
_SELF_GIVEN_UP = (
    "this member has stopped serving, because raftmft recover on {} has given up its cluster. Stop this node and run "
    f"raftmft join --replace, which keeps the files that only this host has {_GUIDE}"
)
_PEER_RECOVERED = (
    "member {}, or a copy of it, runs as a separate cluster since raftmft recover. Both clusters may serve clients: "
    f"stop one of them {_GUIDE}"
)
_OLD_MEMBER = "former member {} was given up by raftmft recover, but is running {} " + _GUIDE
_IS_STOPPED = "without serving clients. Run raftmft join --replace on that host, or switch it off"
_MAY_SERVE = "and may serve clients as a separate cluster. Stop it, unless this cluster is only a rehearsal"


class RecoveryGuard:
    """Both sides of the inquiries. `run` must be running, and `answer` is the identity's `intercept`.

    `restart` restarts the node, which then runs without links, workers and serving tasks.
    """

    def __init__(
        self,
        me: LocalIdentity,
        data_dir: DataDir,
        state: ReplicatedState,
        roster: Roster,
        links: PeerLinks,
        outages: Outages,
        restart: Callable[[], None],
    ) -> None:
        self._me = me
        self._data_dir = data_dir
        self._state = state
        self._roster = roster
        self._links = links
        self._outages = outages
        self._restart = restart
        self._record = read_recoveries(data_dir)
        self._record.clusters.pop(me.cluster_id, None)  # `recover` was interrupted before it changed anything else
        self._old_seen_at: dict[str, float] = {}
        """When each old member was last seen, by name."""
        self._recovered_seen_at: dict[str, float] = {}
        """When each listed member was last seen as part of another cluster, by id."""
        self._mistaken: set[str] = set()
        """The members whose claim was refuted. It must not stop this one later, while the alleged survivor is down."""
        self.may_serve = trio.Event()
        """Set once the first round of inquiries has found no reason to stop."""

    @property
    def is_given_up(self) -> bool:
        """Whether this member must not serve or link again."""
        return self._me.cluster_id in self._record.given_up_by

    def problems(self) -> list[str]:
        """Returns the lines for `status`."""
        if self.is_given_up:
            return [self._why_stopped()]
        return [_PEER_RECOVERED.format(self._name(member)) for member in self._recovered_seen_at] + [
            _OLD_MEMBER.format(name, outage.error)
            for name, by_member in sorted(self._outages.of(OLD_MEMBER).items())
            for outage in by_member.values()
        ]

    def answer(self, certificate: bytes, hello: Hello) -> Welcome | None:
        """See hello.Intercept. Nothing that a dialing host says can stop this member."""
        asked = hello.recovery or RecoveryNote()
        note = self._note_for(hello.cluster_id)
        if note.successors:
            self._old_member_dialed(certificate, hello)
        elif asked.successors and self._is_listed(hello.member, certificate, hello.chain, asked):
            self._saw_recovered(hello.member)
        if hello.recovery is not None:
            note = replace(note, objects=not note.successors and self._objects_to(asked.survivor))
            return Welcome(VERSION, self._me.member, chain=self._me.full_chain(), recovery=note)
        if note.successors or self.is_given_up:
            refusal = f"raftmft recover has given up your cluster {_GUIDE}"
            return Welcome(VERSION, self._me.member, refusal, recovery=note)
        return None

    async def run(self) -> None:
        """Sends inquiries until cancelled."""
        if self.is_given_up:
            log.error("%s", self._why_stopped())
        for number in itertools.count():
            async with trio.open_nursery() as nursery:
                for old in self._old_members():
                    if old.name in self._old_seen_at or number % SEARCH_EVERY_ROUNDS == 0:
                        nursery.start_soon(self._search, old)
                await self._check_own_cluster()
            self._end_reports()
            note_run()
            await idle_until(self._has_work, ASK_EVERY_S)

    def _has_work(self) -> bool:
        unlinked = self._roster.peer_addresses().keys() - self._links.connected() - {self._me.member}
        has_reports = bool(self._recovered_seen_at or self._old_seen_at)
        return bool(unlinked or self._record.members) or has_reports or not self.may_serve.is_set()

    def _note_for(self, cluster_id: str) -> RecoveryNote:
        """Returns what this member knows about a recovery of that cluster."""
        if cluster_id not in self._record.clusters:
            return RecoveryNote(self._record.given_up_by.get(cluster_id, ""), is_stopped=self.is_given_up)
        ids = (*self._record.clusters, self._me.cluster_id)
        survivor = self._me.member if self._record.clusters[cluster_id] else ""
        return RecoveryNote(survivor, ids[ids.index(cluster_id) + 1 :], self.is_given_up)

    def _end_reports(self) -> None:
        oldest = trio.current_time() - REPORT_FOR_S
        self._recovered_seen_at = {member: at for member, at in self._recovered_seen_at.items() if at > oldest}
        for name in [name for name, at in self._old_seen_at.items() if at <= oldest]:
            del self._old_seen_at[name]
            self._outages.forget((OLD_MEMBER, name))
            log.info("former member %s no longer answers", name, extra=fields(member=name))

    # --- the side that was given up -----------------------------------------------------------------------------------
    async def _check_own_cluster(self) -> None:
        others = set(self._roster.peer_addresses()) - {self._me.member}
        notes = await self._ask(others - self._links.connected(), self._note_for(self._me.cluster_id))
        if self.is_given_up:
            return  # The inquiries only keep the survivor's report up to date.
        for member, note in notes.items():
            if not note.survivor or (note.is_stopped and member in self._mistaken):
                continue
            # This member may lag, or lack a link that the others have.
            opinions = await self._ask(others - {note.survivor}, RecoveryNote(note.survivor))
            if not self._objects_to(note.survivor) and not any(one.objects for one in opinions.values()):
                await self._stop(note.survivor)
                return
            self._mistaken.add(member)
        self.may_serve.set()

    async def _ask(self, members: Iterable[str], question: RecoveryNote) -> dict[str, RecoveryNote]:
        """Returns the answers of those members that prove their identity at their listed addresses."""
        notes = {}

        async def ask(member: str, address: tuple[str, int]) -> None:
            with suppress(PeerUnreachable):
                certificate, welcome = await inquire(self._me, address, self._me.cluster_id, question)
                note = welcome.recovery
                if note is not None and self._is_listed(member, certificate, welcome.chain, note):
                    notes[member] = note
                    if note.successors:
                        self._saw_recovered(member)

        addresses = self._roster.peer_addresses()
        async with trio.open_nursery() as nursery:
            for member in addresses.keys() & members:
                nursery.start_soon(ask, member, addresses[member])
        return notes

    def _is_listed(self, member: str, certificate: bytes, chain: Chain, note: RecoveryNote) -> bool:
        return self._roster.recognizes(member, certificate, chain, note.successors)

    def _objects_to(self, survivor: str) -> bool:
        """Returns whether the alleged survivor still runs in this cluster, or has lost its access to it."""
        states = {row.state for row in self._state.machine.certificates.list() if row.member == survivor}
        is_excluded = bool(states) and LISTED not in states
        return is_excluded or survivor == self._me.member or survivor in self._links.connected()

    def _saw_recovered(self, member: str) -> None:
        if not self.is_given_up and not self._objects_to(member):
            if member not in self._recovered_seen_at:
                log.error("%s", _PEER_RECOVERED.format(self._name(member)), extra=fields(member=member))
            self._recovered_seen_at[member] = trio.current_time()

    async def _stop(self, survivor: str) -> None:
        self._record.given_up_by[self._me.cluster_id] = survivor
        log.error("%s", self._why_stopped())
        while True:
            for member in self._links.connected():
                self._links.cut_off(member)
            try:
                await trio.to_thread.run_sync(write_recoveries, self._data_dir, self._record)
                break
            except OSError as error:  # After a restart, the node might serve again.
                note_error(error)
                await beat(ASK_EVERY_S)
        self._restart()

    def _why_stopped(self) -> str:
        return _SELF_GIVEN_UP.format(self._name(self._record.given_up_by[self._me.cluster_id]))

    def _name(self, member: str) -> str:
        return next((row.name for row in self._roster.rows() if row.id == member), member)

    # --- the recovered side -------------------------------------------------------------------------------------------
    def _old_members(self) -> list[OldMember]:
        """Returns the old members, except those whose address belongs to a present member."""
        taken = self._roster.peer_addresses().values()
        return [old for old in self._record.members if (old.host, old.peer_port) not in taken]

    async def _search(self, old: OldMember) -> None:
        """A certificate of this cluster's CA at the old address suffices, because the result is only a report."""
        with suppress(PeerUnreachable):
            address = old.host, old.peer_port
            _, welcome = await inquire(self._me, address, old.cluster_id, self._note_for(old.cluster_id))
            if welcome.member not in self._roster.peer_addresses():
                self._saw_old(old.name, welcome.recovery)

    def _old_member_dialed(self, certificate: bytes, hello: Hello) -> None:
        def standing(fingerprint: str) -> bool | None:
            row = self._state.machine.certificates.get(fingerprint)
            return None if row is None else row.member == hello.member

        for old in self._record.members:
            if old.id == hello.member and not objection(old.cluster_id, old.id, certificate, hello.chain, standing):
                self._saw_old(old.name, hello.recovery)

    def _saw_old(self, name: str, note: RecoveryNote | None) -> None:
        outage = Outage(_IS_STOPPED if note is not None and note.is_stopped else _MAY_SERVE)
        if self._outages.of(OLD_MEMBER).get(name, {}).get(self._me.member) != outage:
            log.error("%s", _OLD_MEMBER.format(name, outage.error), extra=fields(member=name))
        self._outages.failed((OLD_MEMBER, name), outage)
        self._old_seen_at[name] = trio.current_time()
