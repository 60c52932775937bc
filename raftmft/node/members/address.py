"""Keeps this member's address in the member list up to date, so that a host can come back with a different address.

A member is identified by its id and certificate. Its address is only a setting of the host. Until the list has the
current address, the other members dial the old one, so this member dials all of them in the meantime.

The zone in the settings is the one that the host reports when it joins. It applies until an administrator sets another
(core/members/registry.py). With `enforce_zone`, it replaces the member's zone at each start.
"""

from __future__ import annotations

import logging

from raftmft.core.commands import MemberSet, MemberZone
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.host.settings import Settings
from raftmft.node.members.roster import Roster
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import idle_until, note_error, note_run
from raftmft.text.addresses import address_text
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

LOOK_EVERY_S = 0.5


class Address:
    """Keeps this member's entry in the member list consistent with the host's settings."""

    def __init__(self, settings: Settings, roster: Roster, epoch: Epoch) -> None:
        self._settings = settings
        self._roster = roster
        self._epoch = epoch

    def is_stale(self) -> bool:
        """Returns whether the member list has a different address or port for this member."""
        row = self._roster.mine()
        if row is None:
            return False
        here = self._settings
        listed = row.host, row.peer_port, row.gossip_port, row.sftp_port
        return listed != (here.advertise, here.peer_port, here.gossip_port, here.sftp_port)

    def is_other_host(self) -> bool:
        """Returns whether the member list has both another name and another address for this member."""
        row = self._roster.mine()
        return row is not None and row.name != self._settings.name and self.is_stale()

    async def run(self) -> None:
        """Updates the member list whenever it is stale, until cancelled. Start it once the boot epoch has begun."""
        here = self._settings
        must_register_zone = bool(self._settings.zone)
        while True:
            row = self._roster.mine()
            if row is not None and self.is_stale():
                address = address_text(here.advertise, here.peer_port)
                log.info(
                    "this member moved from %s to %s",
                    address_text(row.host, row.peer_port),
                    address,
                    extra=fields(member=row.id, address=address),
                )
                try:
                    # The command is idempotent, so it is safe to repeat after an unknown outcome.
                    await self._epoch.value(
                        MemberSet(row.id, here.advertise, here.peer_port, here.gossip_port, here.sftp_port)
                    )
                except RaftmftError as error:
                    note_error(error)
                    log.warning("cannot register the new address with the cluster yet: %s", error)
            if must_register_zone and row is not None:
                try:
                    await self._epoch.value(MemberZone(row.id, here.zone, is_first=not here.enforce_zone))
                    must_register_zone = False
                except RaftmftError as error:
                    note_error(error)
                    log.info("cannot register the zone with the cluster yet: %s", error)
            note_run()
            await (beat(LOOK_EVERY_S) if must_register_zone else idle_until(self.is_stale, LOOK_EVERY_S))
