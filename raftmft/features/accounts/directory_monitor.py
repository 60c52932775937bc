"""Reports this member's failing LDAP directories as outages, and checks them until they work again.

A directory is contacted here only while it is failing. The check is the one of `raftmft directory test` without a user.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping

import trio

from raftmft.core.identity.access import fields
from raftmft.core.machine.state_machine import Machine
from raftmft.node.api.attention import CLIENTS_FAIL, MAX_NAMED, AttentionEntry, command_for, named, only
from raftmft.node.api.outages import DIRECTORY, Outage, Outages
from raftmft.node.auth.directory.accounts import Directories
from raftmft.node.auth.directory.servers import DirectoryHealth
from raftmft.node.runtime.tasks import note_run

CHECK_EVERY_S = 10.0
PAUSE_S = 1.0
REFUSED_CHECK_EVERY_S = 1800.0
"""The interval while a server refuses the bind password. Frequent attempts would get the account locked."""


class DirectoryMonitor:
    """Connects `Directories` to `Outages`. `run` must be running."""

    def __init__(self, directories: Directories, outages: Outages, is_paused: Callable[[], bool]) -> None:
        self._directories = directories
        self._outages = outages
        self._is_paused = is_paused
        self._failing: dict[str, float] = {}  # the time of the next check, by name
        self._wake = trio.Event()
        directories.on_result = self._note
        outages.on_directory_works = self._check_now

    def configuration_changed(self, *_: object) -> None:
        """Checks the failing directories whose configuration has changed, without further delay."""
        for name in filter(self._directories.is_reconfigured, list(self._failing)):
            self._check_now(name)

    def _check_now(self, name: str) -> None:
        self._failing[name] = trio.current_time()
        self._wake.set()

    async def run(self) -> None:
        """Checks the failing directories until cancelled. It does not poll while there are none."""
        while True:
            with trio.move_on_at(min(self._failing.values(), default=math.inf)):
                await self._wake.wait()
            self._wake = trio.Event()
            for name in [name for name, due_s in self._failing.items() if due_s <= trio.current_time()]:
                self._failing[name] = trio.current_time() + CHECK_EVERY_S
                if not self._is_paused():
                    await self._directories.check(name)
            note_run()
            await trio.sleep(PAUSE_S)

    def _note(self, name: str, health: DirectoryHealth) -> None:
        if health.is_failing:
            self._outages.failed((DIRECTORY, name), Outage(is_partial=not health.is_down))
            delay_s = REFUSED_CHECK_EVERY_S if health.refuses_bind else CHECK_EVERY_S
            due_s = trio.current_time() + delay_s
            self._failing[name] = due_s if health.refuses_bind else min(due_s, self._failing.get(name, due_s))
            self._wake.set()
        else:
            self._outages.works((DIRECTORY, name))
            self._failing.pop(name, None)


def failing_directories(machine: Machine, outages: Outages) -> Iterator[AttentionEntry]:
    """Yields an entry of `attention` if a directory is unavailable to any member."""
    failing = {
        name: by_member
        for name, by_member in sorted(outages.of(DIRECTORY).items())
        if machine.catalog.has(fields.DIRECTORY, name)
    }
    if failing:
        sentences = [_directory_text(machine, name, failing[name]) for name in list(failing)[:MAX_NAMED]]
        yield AttentionEntry(
            "directory",
            len(failing),
            " ".join(sentences),
            command_for("directory test", next(iter(failing))),
            only(failing),
            CLIENTS_FAIL,
        )


def _directory_text(machine: Machine, name: str, by_member: Mapping[str, Outage]) -> str:
    """Omits servers and errors, because only the admin role may see how a directory is configured."""
    down = [member for member, outage in by_member.items() if not outage.is_partial]
    names = machine.members.names()
    members = named("member", sorted(names.get(member, member) for member in down or by_member))
    if down:
        return f"The LDAP directory {name} is unavailable to {members}, so its users cannot log in there."
    return f"A server of the LDAP directory {name} is unavailable to {members}."
