"""The member list and each member's boot epoch.

A member is admitted as a learner (admission.py). It has *joined* once it has caught up with the log, and only
then takes part in chunk placement. Any change to the storing members, their weights or their zones starts a new
placement epoch.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers, MemberSpec
from raftmft.core.identity.sessions import Sessions
from raftmft.core.levels import ENCRYPTION, RELEASE_0_5, RELEASE_0_6, RELEASE_0_7, too_old
from raftmft.core.members.certificates import Certificates
from raftmft.core.members.commands import (
    Bootstrap,
    ExpireMember,
    MemberBoot,
    MemberReady,
    MemberRemove,
    MemberRemoveChecked,
    MemberSet,
    MemberZone,
    MemberZonesKeep,
)
from raftmft.core.members.former_zones import FormerZones
from raftmft.core.members.timeline import TIMELINE, extended
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import BootValue, EpochEndValue, NoValue, RemovalValue, ZoneValue
from raftmft.immutable import immutable
from raftmft.text.display import clipped

MODES = ("active", "standby", "witness", "draining", "leaving")
STORELESS = ("witness", "leaving")
"""The modes in which a member owns no chunks."""
OUT_OF_SERVICE = ("draining", "leaving")
"""The temporary modes, from which UNDRAIN returns a member to its home mode."""
UNDRAIN = "undrain"
FORMER_WITNESS = "former_witness."
"""With a member's name, the key in `settings` of a witness that a recovery gave up, until that name joins again."""
MAX_WEIGHT = 10_000
MAX_HOST_CHARS = 253
MAX_MEMBERS = 64
MAX_MEMBER_ID_BYTES = 64
MAX_NONCE_BYTES = 64
_COLUMNS = "id, name, host, peer_port, gossip_port, sftp_port, fingerprint, mode, weight"


@immutable
class MemberRow(MemberSpec):
    """A member and its current status.

    `epoch` is its boot epoch, or 0 if it has never booted. `version` is the version that it last ran, and `supports` is
    the highest feature level of that version, or 0 if it has not reported one. `joined` is 0 for a learner. `zone` is
    its failure domain, such as a rack or site, or "" for none. `has_said_zone` is true if the zone has ever been set,
    even to "". `home_mode` is the mode to which a drained or leaving member returns. `always_stores_drained` is true
    below feature level 15, where even a witness owns chunks while it is drained.
    """

    epoch: int = 0
    version: str = ""
    joined: int = 1
    supports: int = 0
    zone: str = ""
    has_said_zone: int = 0
    home_mode: str = "active"
    always_stores_drained: int = 0

    @property
    def is_witness(self) -> bool:
        """Whether the member is a witness, which it remains while it is drained or leaving."""
        return (self.home_mode if self.mode in OUT_OF_SERVICE else self.mode) == "witness"

    @property
    def stores(self) -> bool:
        """Whether the member can own chunks."""
        if self.mode == "draining" and self.is_witness and not self.always_stores_drained:
            return False
        return bool(self.joined) and self.mode not in STORELESS

    def with_mode(self, mode: str) -> MemberRow:
        """Returns the row after a change to `mode`, which may be UNDRAIN."""
        if mode == UNDRAIN:
            return replace(self, mode=self.home_mode) if self.mode in OUT_OF_SERVICE else self
        return replace(self, mode=mode, home_mode=self.home_mode if mode in OUT_OF_SERVICE else mode)


MemberRows = list[MemberRow]


class Members:
    """The member list, and the handlers that change it."""

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        sessions: Sessions,
        certificates: Certificates,
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._settings = settings
        self._sessions = sessions
        self._audit = audit
        self._certificates = certificates
        self._former_zones = FormerZones(state, settings)
        self.handlers: Handlers = {
            Bootstrap: self.bootstrap,
            MemberBoot: self.boot,
            ExpireMember: self.expire,
            MemberReady: self.ready,
            MemberSet: self.set,
            MemberZone: self.set_zone,
            MemberZonesKeep: self.keep_zones,
            MemberRemove: self.remove,
            MemberRemoveChecked: self.remove_checked,
        }

    def list(self) -> MemberRows:
        """Returns all members, ordered by id."""
        rows = self._state.cache.select("members", f"{self._select()} ORDER BY id")
        return [MemberRow(*row) for row in rows]

    def get(self, member: str) -> MemberRow | None:
        """Returns the member with this id, or None."""
        rows = self._state.cache.select("members", f"{self._select()} WHERE id = ?", member)
        return MemberRow(*rows[0]) if rows else None

    def names(self) -> dict[str, str]:
        """Returns the name of each member, by its id."""
        return {row.id: row.name for row in self.list()}

    def certified(self) -> tuple[str, ...]:
        """Returns the sorted ids of the members that have a listed certificate."""
        return tuple(sorted({*self._certificates.listed().values()}))

    def removal(self, member: str, actor: str) -> MemberRemove | MemberRemoveChecked:
        """Returns the command that removes a member. From level 15, it does so only if the members are unchanged."""
        if self._settings.level < RELEASE_0_6:
            return MemberRemove(member, actor)
        return MemberRemoveChecked(member, actor, self.certified())

    def epoch(self, member: str) -> int:
        """Returns the member's current boot epoch, or 0 if it has never booted or does not exist."""
        row = self._state.db.execute("SELECT epoch FROM members WHERE id = ?", (member,)).fetchone()
        return 0 if row is None else int(row[0])

    # --- apply ---------------------------------------------------------------------------------------------------
    def bootstrap(self, command: Bootstrap) -> NoValue:
        """Creates the cluster. Raises Refuse(EXISTS) if it already exists."""
        if self._settings.is_bootstrapped:
            raise Refuse(Code.EXISTS, f"the cluster {self._settings.cluster} exists already")
        self._check_specs(command.members)
        self._settings.write_bootstrap(command)
        for spec in command.members:
            self._insert(spec, 0, joined=1)
        self._audit.admin(f"cluster create {clipped(command.cluster)}")
        return {}

    def boot(self, command: MemberBoot) -> BootValue:
        """Starts a new boot epoch and ends the sessions of earlier ones. A repeated nonce gets the same epoch again.

        Raises Refuse(CONFLICT) if the member's program does not support the current feature level.
        """
        if not self._settings.is_bootstrapped:
            raise Refuse(Code.INVALID, "the cluster is not made yet; try again in a moment")
        if not 1 <= len(command.nonce) <= MAX_NONCE_BYTES:
            raise Refuse(Code.INVALID, f"a boot nonce has 1 to {MAX_NONCE_BYTES} bytes")
        row = self._state.db.execute(
            "SELECT epoch, nonce, nonce_epoch FROM members WHERE id = ?", (command.member,)
        ).fetchone()
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"{clipped(command.member, 64)} is no member of this cluster")
        self._check_supports(command.supports)
        epoch, nonce, nonce_epoch = row
        if nonce == command.nonce:
            is_unfinished = epoch == nonce_epoch and self._sessions.has_expired(command.member, epoch)
            return self._continue_boot(command.member, epoch) if is_unfinished else {"epoch": nonce_epoch}
        epoch += 1
        self._state.db.execute(
            "UPDATE members SET epoch=?, nonce=?, nonce_epoch=?, version=?, supports=? WHERE id=?",
            (epoch, command.nonce, epoch, clipped(command.version, 64), command.supports, command.member),
        )
        if self._settings.level >= RELEASE_0_5:
            self._settings.put(TIMELINE, extended(self._settings.get(TIMELINE, b""), self._state.index, command.nonce))
        value = self._continue_boot(command.member, epoch)
        self._audit.admin(f"member boot epoch {epoch}", member=command.member)
        return value

    def _continue_boot(self, member: str, epoch: int) -> BootValue:
        if self._sessions.expire_some(member, epoch, "member restarted"):
            return {"epoch": epoch, "more": True}
        self._sessions.may_read(member)
        return {"epoch": epoch}

    def expire(self, command: ExpireMember) -> EpochEndValue:
        """Ends a dead member's sessions and increments its epoch, so that any late commands from it are rejected."""
        is_repeated = self._is_expiring(command.member, command.epoch)
        if not is_repeated and (command.epoch != self.epoch(command.member) or command.epoch == 0):
            raise Refuse(Code.STALE_EPOCH, f"{clipped(command.member, 64)} is not in epoch {command.epoch}")
        self._state.db.execute("UPDATE members SET epoch=? WHERE id=?", (command.epoch + 1, command.member))
        has_more = self._sessions.expire_some(command.member, command.epoch + 1, "member died")
        if not is_repeated:
            self._audit.admin(f"member expire epoch {command.epoch}", member=command.member)
        return {"more": True} if has_more else {}

    def _is_expiring(self, member: str, epoch: int) -> bool:
        """Returns whether the leader has ended this epoch, sessions of it remain, and no boot has taken them over."""
        is_ended = self._state.db.execute(
            "SELECT 1 FROM members WHERE id = ? AND epoch - 1 = ? AND nonce_epoch < epoch", (member, epoch)
        ).fetchone()
        return bool(is_ended) and self._sessions.has_expired(member, epoch + 1)

    def ready(self, command: MemberReady) -> NoValue:
        """Records that a learner has caught up and can own chunks."""
        member = self._known(command.member)
        if not member.joined:
            self._state.db.execute("UPDATE members SET joined = 1 WHERE id = ?", (member.id,))
            self._settings.move_placement()
            self._audit.admin(f"member ready {member.name}", member=member.id)
        return {}

    def set(self, command: MemberSet) -> NoValue:
        """Changes the fields that are not None."""
        member = self._known(command.member)
        columns: dict[str, Any] = {}
        for column in ("host", "peer_port", "gossip_port", "sftp_port", "weight"):
            if (value := getattr(command, column)) is not None and value != getattr(member, column):
                columns[column] = value
        if command.mode is not None and (moved := member.with_mode(command.mode)).mode != member.mode:
            columns |= {"mode": moved.mode, "home_mode": moved.home_mode}
        if not columns:
            return {}
        changed = replace(member, **columns)
        check_spec(changed)
        if member.stores and not changed.stores:
            self._check_others_store(member)
        self._state.db.execute(
            f"UPDATE members SET {', '.join(f'{column} = ?' for column in columns)} WHERE id = ?",
            (*columns.values(), member.id),
        )
        if (member.stores, member.weight) != (changed.stores, changed.weight):
            self._settings.move_placement()
        words = ", ".join(
            f"{column}={clipped(str(value))}" for column, value in columns.items() if column != "home_mode"
        )
        self._audit.admin(f"member set {member.name}: {words}", actor=command.actor, member=member.id)
        return {}

    def set_zone(self, command: MemberZone) -> ZoneValue:
        """Sets a member's zone. Placement spreads the copies of each chunk across zones."""
        member = self._known(command.member)
        zone = command.zone
        if zone and user_name_problem(zone):
            raise Refuse(Code.INVALID, f"a zone's name has {NAME_RULE}")
        (stored_zone,) = self._state.db.execute("SELECT zone FROM members WHERE id = ?", (member.id,)).fetchone()
        is_default = self._former_zones.forget(member.name) or stored_zone is None
        if zone == stored_zone or (command.is_first and not is_default):
            return {"zone": member.zone}
        self._state.db.execute("UPDATE members SET zone = ? WHERE id = ?", (zone, member.id))
        if member.stores and zone != member.zone:
            self._settings.move_placement()
        self._audit.admin(f"member set {member.name}: zone={zone}", actor=command.actor, member=member.id)
        return {"zone": zone}

    def keep_zones(self, command: MemberZonesKeep) -> NoValue:
        """Records former members' zones. The only member may get one, which cannot change its placement."""
        self._former_zones.keep(zip(command.names, command.zones, strict=False))
        return {}

    def remove(self, command: MemberRemove) -> RemovalValue:
        """Removes a member, ends its sessions and revokes its certificates."""
        member = self._known(command.member)
        if member.stores:
            self._check_others_store(member)
        self._sessions.expire(member.id, member.epoch + 1, "member removed")
        self._certificates.drop_all_of(member.id)
        self._state.db.execute("DELETE FROM members WHERE id = ?", (member.id,))
        if member.stores:
            self._settings.move_placement()
        self._audit.admin(f"member remove {member.name}", actor=command.actor, member=member.id)
        return {}

    def remove_checked(self, command: MemberRemoveChecked) -> RemovalValue:
        """Removes a member, unless the members have changed since the removal was judged."""
        return self.remove(command) if command.members == self.certified() else {"outdated": True}

    # --- for other handlers --------------------------------------------------------------------------------------
    def add(self, spec: MemberSpec, not_after_ms: int, version: str, supports: int) -> None:
        """Adds a learner. Raises Refuse if the name is taken, the cluster is full or the program is too old."""
        self._check_supports(supports)
        check_spec(spec)
        members = self.list()
        if len(members) >= MAX_MEMBERS:
            raise Refuse(Code.LIMIT, f"a cluster has at most {MAX_MEMBERS} members")
        if any(member.name == spec.name for member in members):
            raise Refuse(
                Code.EXISTS,
                f"a member named {clipped(spec.name, 64)} exists already; give another --name, "
                "or remove the old one with raftmft member remove",
            )
        self._insert(spec, not_after_ms, joined=0)
        self._set_version(spec.id, version, supports)

    def refresh(self, member: str, spec: MemberSpec, version: str, supports: int) -> None:
        """Updates the address, fingerprint and version of a member that was admitted but has never booted."""
        self._check_supports(supports)
        self._set_version(member, version, supports)
        check_spec(spec)
        self._state.db.execute(
            "UPDATE members SET host = ?, peer_port = ?, gossip_port = ?, sftp_port = ?, fingerprint = ? WHERE id = ?",
            (spec.host, spec.peer_port, spec.gossip_port, spec.sftp_port, spec.fingerprint, member),
        )

    def inherit_zone(self, old: MemberRow, heir: str) -> None:
        """Gives the member `heir` the zone of the member `old`, which it replaces."""
        if old.has_said_zone:
            self._state.db.execute("UPDATE members SET zone = ? WHERE id = ?", (old.zone, heir))

    def give_up_all_but(self, kept: str, why: str) -> MemberRows:
        """Removes all members except `kept`, with their sessions and certificates, and returns them (recovery.py)."""
        gone = [row for row in self.list() if row.id != kept]
        for row in gone:
            self._sessions.expire(row.id, row.epoch + 1, why)
            self._certificates.drop_all_of(row.id)
            self._state.db.execute("DELETE FROM members WHERE id = ?", (row.id,))
            if row.is_witness and self._settings.level >= RELEASE_0_6:
                self._settings.put(FORMER_WITNESS + row.name, 1)
        if self._settings.level >= RELEASE_0_7:
            self._former_zones.keep((row.name, row.zone) for row in gone if row.zone)
        return gone

    def inherit_mode(self, old: MemberRow | None, name: str, mode: str) -> str:
        """Returns the mode of a host that joins with a token for `mode`. The successor of a witness is a witness."""
        if self._settings.level < RELEASE_0_6:
            return mode
        was_given_up = self._state.db.execute("DELETE FROM settings WHERE key = ?", (FORMER_WITNESS + name,)).rowcount
        is_witness = was_given_up if old is None else old.is_witness
        return "witness" if is_witness else mode

    def release_drained_witnesses(self) -> None:
        """Takes drained witnesses out of the placement when the level reaches 15, unless no other member stores.

        Like any former owner, they keep each copy until its new owners have theirs.
        """
        rows = self.list()
        for row in rows:
            if not (row.joined and row.is_witness and row.mode == "draining"):
                continue
            if any(other.stores for other in rows):
                self._settings.move_placement()
                result = "a drained witness no longer stores files"
            else:
                self._state.db.execute("UPDATE members SET home_mode = 'active' WHERE id = ?", (row.id,))
                result = "no longer a witness, because only drained witnesses store files"
            self._audit.admin(f"member set {row.name}: {result}", member=row.id)

    def make_sole_member(self, spec: MemberSpec, not_after_ms: int) -> None:
        """Sets up `spec` as the only member. An existing member starts a new epoch and becomes a storing voter."""
        present = self.get(spec.id)
        if present is None:
            self._insert(spec, not_after_ms, joined=1)
            return
        self._sessions.expire(spec.id, present.epoch + 1, "cluster recover")
        mode = present.mode if present.mode in ("active", "standby") else "active"
        self._state.db.execute(
            "UPDATE members SET epoch = ?, joined = 1, mode = ?, home_mode = ?, acked_below = 0 WHERE id = ?",
            (present.epoch + 1, mode, mode, spec.id),
        )

    # --- helpers -------------------------------------------------------------------------------------------------
    def _select(self) -> str:
        """Returns the SELECT statement for a MemberRow. At feature level 1, the table has no zone column."""
        zone = "ifnull(zone, ''), zone IS NOT NULL" if self._settings.level >= ENCRYPTION else "'', 0"
        is_old = int(self._settings.level < RELEASE_0_6)
        return f"SELECT {_COLUMNS}, epoch, version, joined, supports, {zone}, home_mode, {is_old} FROM members"

    def _known(self, member: str) -> MemberRow:
        row = self.get(member)
        if row is None:
            raise Refuse(Code.NOT_FOUND, f"{clipped(member, 64)} is no member of this cluster")
        return row

    def _set_version(self, member: str, version: str, supports: int) -> None:
        self._state.db.execute(
            "UPDATE members SET version = ?, supports = ? WHERE id = ?", (clipped(version, 64), supports, member)
        )

    def _check_supports(self, supports: int) -> None:
        if supports < self._settings.level:
            raise Refuse(Code.CONFLICT, too_old(self._settings.level, supports))

    def _insert(self, spec: MemberSpec, not_after_ms: int, *, joined: int) -> None:
        self._state.db.execute(
            f"INSERT INTO members ({_COLUMNS}, version, epoch, nonce, nonce_epoch, acked_below, joined, home_mode, "
            "supports, opens_recorded, reads_from) VALUES (?,?,?,?,?,?,?,?,?, '', 0, x'', 0, 0, ?, ?, 0, 0, 0)",
            (
                spec.id,
                spec.name,
                spec.host,
                spec.peer_port,
                spec.gossip_port,
                spec.sftp_port,
                spec.fingerprint,
                spec.mode,
                spec.weight,
                joined,
                spec.mode,
            ),
        )
        self._certificates.add(spec.id, spec.name, spec.fingerprint, not_after_ms)
        if self._settings.level >= RELEASE_0_7:
            self._former_zones.apply()

    def _check_others_store(self, member: MemberRow) -> None:
        if not any(row.stores for row in self.list() if row.id != member.id):
            raise Refuse(Code.INVALID, f"{member.name} is the only member that stores files; let another join first")

    @staticmethod
    def _check_specs(members: tuple[MemberSpec, ...]) -> None:
        if not 1 <= len(members) <= MAX_MEMBERS:
            raise Refuse(Code.INVALID, f"a cluster has 1 to {MAX_MEMBERS} members, not {len(members)}")
        for spec in members:
            check_spec(spec)
        for what in ("id", "name", "fingerprint"):
            values = [getattr(spec, what) for spec in members]
            if len(set(values)) != len(values):
                raise Refuse(Code.INVALID, f"two members have the same {what}")


def check_spec(spec: MemberSpec) -> None:
    """Raises Refuse(INVALID) if the member's id, name, host, mode, weight or ports are invalid."""
    if not 1 <= len(spec.id.encode("utf-8", "replace")) <= MAX_MEMBER_ID_BYTES or user_name_problem(spec.name):
        raise Refuse(
            Code.INVALID,
            f"a member needs an id of at most {MAX_MEMBER_ID_BYTES} bytes and a name of 1 to "
            "64 printable characters without slash or colon",
        )
    if not 1 <= len(spec.host) <= MAX_HOST_CHARS or clipped(spec.host) != spec.host or " " in spec.host:
        raise Refuse(Code.INVALID, "a member's host is an IP address or a host name")
    if spec.mode not in MODES or not 0 <= spec.weight <= MAX_WEIGHT:
        raise Refuse(Code.INVALID, f"a member's mode is one of {', '.join(MODES)} and its weight 0 to {MAX_WEIGHT}")
    if not all(0 <= port <= 65535 for port in (spec.peer_port, spec.gossip_port, spec.sftp_port)):
        raise Refuse(Code.INVALID, "a port is 0..65535")
