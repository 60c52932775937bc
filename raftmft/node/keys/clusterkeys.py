"""Manages the cluster key on this node: supplies the current key, fetches it if it is missing, and rotates it.

The replicated state names the current key, and this member's key ring (cluster/keyring.py) stores the keys. While the
ring lacks the current key, gossip and relay prefaces use a random key. Nothing that was signed with the old key is
therefore accepted once this member has applied a rotation. Links between members, and thus Raft, are not affected,
because they depend only on certificates.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import trio

from raftmft.cluster.certificates import CLUSTER_KEY_SIZE, seal, unseal
from raftmft.cluster.keyring import KeyRing
from raftmft.cluster.links import PeerLinks, PeerUnreachable, RequestFailed, RequestLost
from raftmft.cluster.rotation import Rotation
from raftmft.core.commands import Command, KeyRotate, Refound
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.options import ENCRYPTION_KEY, ON
from raftmft.core.outcome import Outcome
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.host.datadir import Seed
from raftmft.node.keys.retired import RetiredKeys
from raftmft.node.keys.sshkeys import split_keys
from raftmft.node.keys.vault import AUTHORITY_KEY, HOST_KEY, first, resealed
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import idle_until, note_error, note_run

log = logging.getLogger(__name__)

OFFER = "key.offer"
GET = "key.get"
LOOK_EVERY_S = 0.25
ASK_TIMEOUT_S = 2.0
COMPLAIN_EVERY_S = 10.0

Rekey = Callable[[bytes], None]
Execute = Callable[[Command], Awaitable[Outcome]]


class ClusterKeys:
    """Owns the key ring, and calls each of `users` whenever the current key changes. `run` must be running."""

    def __init__(
        self,
        ring: KeyRing,
        retired: RetiredKeys,
        seed: Seed,
        state: ReplicatedState,
        links: PeerLinks,
        users: Sequence[Rekey],
        *,
        leads: Callable[[], bool],
        voters: Callable[[], Sequence[str]],
        execute: Execute,
    ) -> None:
        self._ring = ring
        self._seed = seed
        self._state = state
        self._links = links
        self._users = users
        self._retired = retired
        self._leads = leads
        self._voters = voters
        self._execute = execute
        self._rotation: Rotation | None = None
        self._lacking: str | None = None
        self._quiet_since = 0.0
        self._host_keys: tuple[object, Mapping[str, bytes]] = None, {}
        links.handle(OFFER, self._offered)
        links.handle(GET, self._asked)
        state.subscribe(self._applied, (KeyRotate, Refound))
        state.on_installed(self._installed)
        self._switch()

    # --- public interface ---------------------------------------------------------------------------------------------
    def present(self) -> bytes:
        """Returns the current key. Raises KeyMissing."""
        return self._ring.present(self._state.machine.settings.key)

    def authority_keys(self) -> bytes:
        """Returns the concatenated PEM keys of the cluster's CAs (authority.py). Raises KeyMissing or SealBroken."""
        settings = self._state.machine.settings
        sealed = settings.sealed_ca_key if settings.is_bootstrapped else bytes.fromhex(self._seed.sealed_ca_key)
        return unseal(self.present(), AUTHORITY_KEY, sealed)

    def host_keys(self) -> Mapping[str, bytes]:
        """Returns the private SSH host keys by their public lines. Raises KeyMissing if they cannot be decrypted yet.

        The result is cached, so it remains available during a rotation of the cluster key.
        """
        settings = self._state.machine.settings
        version = settings.is_bootstrapped, settings.host_keys_at
        if self._host_keys[0] != version:
            sealed = settings.sealed_host_key if settings.is_bootstrapped else bytes.fromhex(self._seed.sealed_host_key)
            self._host_keys = version, split_keys(unseal(self.present(), HOST_KEY, sealed))
        return self._host_keys[1]

    async def run(self) -> None:
        """Fetches the current key if it is missing. On the leader, also performs any rotation that is due."""
        while True:
            try:
                if self._state.machine.settings.key not in self._ring:
                    await self._fetch()
                elif not self._leads():
                    pass
                elif self._state.machine.settings.owes_rotation:
                    await self._rotate()
                elif self.needs_vault():
                    await self._execute(first(self._state.machine.settings, self.present()))
            except RaftmftError as error:
                note_error(error)
                log.info("the rotation of the cluster key is postponed: %s", error)
            note_run()
            await idle_until(self._has_work, LOOK_EVERY_S)

    def _has_work(self) -> bool:
        settings = self._state.machine.settings
        return settings.key not in self._ring or (self._leads() and bool(settings.owes_rotation or self.needs_vault()))

    # --- the current key ----------------------------------------------------------------------------------------------
    def _applied(self, entries: Sequence[CommittedEntry], outcomes: Sequence[Outcome]) -> None:
        for entry, outcome in zip(entries, outcomes, strict=True):
            command = entry.envelope.command
            if isinstance(command, (KeyRotate, Refound)) and outcome.rejection is None:
                # This syncs on the event loop. It is rare and short, and the old key must be erased from the ring
                # before the state that records the rotation can be marked as clean. An OSError stops the node.
                self._retired.add([key for key in self._ring.keys() if key.name == command.base])
                self._ring.rotated(command.base, command.key)
                self._switch()

    def _installed(self) -> None:
        name = self._state.machine.settings.key
        replaced = [key for key in self._ring.keys() if key.name != name and key.base not in self._ring]
        if replaced:
            self._retired.add(replaced)
        self._ring.only(name)
        self._switch()

    def _switch(self) -> None:
        current = self._ring.current(self._state.machine.settings.key)
        key = secrets.token_bytes(CLUSTER_KEY_SIZE) if current is None else current.key
        for user in self._users:
            user(key)

    def needs_vault(self) -> bool:
        """Whether content is to be encrypted and there is no key for it."""
        machine = self._state.machine
        return not machine.settings.sealed_vault and machine.options.get(ENCRYPTION_KEY) == ON

    async def _fetch(self) -> None:
        name = self._state.machine.settings.key
        for member in sorted(self._links.connected()):
            try:
                answer = await self._links.request(member, GET, {"name": name}, timeout_s=ASK_TIMEOUT_S)
                key = answer["key"]
                if not isinstance(key, bytes):
                    raise ValueError("no key")
                self._ring.fetched(name, key)
            except PeerUnreachable, RequestFailed, RequestLost, ValueError, KeyError, TypeError:
                continue  # Another member may have it. If not, the warning below is logged.
            self._switch()
            log.info("the cluster key %s was fetched from %s", name, member, extra=fields(member=member))
            return
        if self._state.machine.settings.cluster_id not in ("", self._seed.cluster_id):
            return  # The state is from before a restore or recovery, whose entry in the log replaces the key.
        # It is normal to lack a key briefly after a change, and to lack the previous one while the log is replayed.
        if name != self._lacking or name in self._retired:
            self._lacking = name
            self._quiet_since = trio.current_time()
        elif trio.current_time() - self._quiet_since > COMPLAIN_EVERY_S:
            self._quiet_since = trio.current_time()
            log.warning(
                "this node lacks the cluster key %s, and no connected member has provided it; retrying",
                name or "(the first)",
            )

    # --- rotation -----------------------------------------------------------------------------------------------------
    async def _rotate(self) -> None:
        machine = self._state.machine
        settings = machine.settings
        if self._rotation is None or not self._rotation.suits(settings.key, settings.owes_rotation):
            self._rotation = Rotation(settings.key, settings.owes_rotation)
        rotation = self._rotation
        self._ring.offer(rotation.name, rotation.base, rotation.key)
        rotation.holders.add(self._seed.me)
        members = [row.id for row in machine.members.list()]
        async with trio.open_nursery() as nursery:
            for member in rotation.to_ask(members, self._links.connected()):
                nursery.start_soon(self._give, rotation, member)
        voters = set(members).intersection(self._voters())
        if not rotation.may_commit(voters) or not rotation.suits(settings.key, settings.owes_rotation):
            return
        old = self.present()
        host_keys = unseal(old, HOST_KEY, settings.sealed_host_key)
        host_keys_at = settings.host_keys_at
        authority_key = unseal(old, AUTHORITY_KEY, settings.sealed_ca_key)
        log.warning("rotating the cluster key to %s", rotation.name)
        await self._execute(
            KeyRotate(
                rotation.base,
                rotation.name,
                seal(rotation.key, HOST_KEY, host_keys),
                seal(rotation.key, AUTHORITY_KEY, authority_key),
                rotation.owed,
                host_keys_at,
                resealed(old, rotation.key, settings.sealed_vault),
            )
        )

    async def _give(self, rotation: Rotation, member: str) -> None:
        try:
            await self._links.request(
                member,
                OFFER,
                {"base": rotation.base, "name": rotation.name, "key": rotation.key},
                timeout_s=ASK_TIMEOUT_S,
            )
            rotation.holders.add(member)
        except (PeerUnreachable, RequestFailed, RequestLost) as error:
            log.info("%s has not accepted the new cluster key yet: %s", member, error, extra=fields(member=member))

    # --- requests from other members ----------------------------------------------------------------------------------
    async def _offered(self, member: str, args: dict[str, Any]) -> dict[str, Any]:
        base = args["base"]
        name = args["name"]
        key = args["key"]
        if not (isinstance(base, str) and isinstance(name, str) and isinstance(key, bytes)):
            raise ValueError("a key offer must consist of two names and the key's bytes")
        if base != self._state.machine.settings.key:
            raise ValueError("the offered key does not replace this node's current key")
        try:
            self._ring.offer(name, base, key)
        except OSError as error:  # The leader asks again, and counts only members that have the key on disk.
            raise RaftmftError(f"the key cannot be stored on this node: {error.strerror or error}") from None
        return {}

    async def _asked(self, member: str, args: dict[str, Any]) -> dict[str, Any]:
        machine = self._state.machine
        # The link may still be open although the member has just been removed.
        if machine.members.get(member) is None or member not in machine.certificates.listed().values():
            raise ValueError("only members can request the cluster key")
        if args["name"] != machine.settings.key:
            raise ValueError("the requested key is not this node's current key")
        return {"key": self.present()}
