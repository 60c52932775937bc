"""Does the actions of the events that this member owns.

Nothing is begun but behind a barrier, so that a member that is cut off or behind repeats nothing. How an action ended
is committed before the next begins. A member that dies in between leaves it to be done again, under the same key.
"""

from __future__ import annotations

import logging
import random
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from dataclasses import replace
from datetime import UTC, datetime

import trio

from raftmft.core.amounts import duration_of
from raftmft.core.errors import RaftmftError
from raftmft.core.machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code
from raftmft.core.rule_commands import EventFile, EventStep
from raftmft.core.rules.book import Facts
from raftmft.core.rules.events import MAX_DELAY_MS, WAITING, Event
from raftmft.core.rules.files import NO_FILE
from raftmft.node.actions.base import PLACEHOLDERS, Failed, Job, is_yes
from raftmft.node.actions.files import target_of
from raftmft.node.chunks.contents import Contents
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.keys.vault import Vault
from raftmft.node.rules.specs import Spec, opened
from raftmft.node.state import ReplicatedState
from raftmft.wire.loglines import fields

log = logging.getLogger(__name__)

MAX_RUNNING = 128
FIRST_DELAY_MS, LOOK_EVERY_S = 2000, 1.0


def delay_ms(failures: int) -> int:
    """Doubling, with jitter, so that a receiver that comes back is not met by all at once."""
    most = min(FIRST_DELAY_MS << min(failures - 1, 20), MAX_DELAY_MS)
    return random.randint(most // 2, most)


def told(machine: Machine, rule: str, facts: Facts) -> Facts:
    """The facts as actions get them."""
    time = datetime.fromtimestamp(facts["time"] / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    member = machine.members.get(facts.get("member", ""))
    return {name: facts.get(name, "") for name in PLACEHOLDERS} | {
        "rule": rule, "time": time, "date": time[:10], "member": member.name if member else "",
        "stem": facts["name"].rpartition(".")[0] or facts["name"]}


class Delivery:
    """`run` until cancelled."""

    def __init__(self, me: str, state: ReplicatedState, epoch: Epoch, vault: Vault, contents: Contents,
                 settings: Settings) -> None:
        self._me, self._machine, self._epoch = me, state.machine, epoch
        self._vault, self._contents, self._settings = vault, contents, settings
        self._running: dict[str, set[int]] = {}
        self._slots = trio.CapacityLimiter(MAX_RUNNING)
        self._stirred: set[str] = set()
        self._wake = trio.Event()
        state.subscribe(lambda *_: self._applied())
        state.on_installed(lambda: self._wake.set())

    async def run(self) -> None:
        """Looks when something was committed for this member, and each second while it has events waiting."""
        events, all_at = self._machine.events, 0.0
        async with trio.open_nursery() as nursery:
            while True:
                rules, self._wake = self._machine.rules.all, trio.Event()
                names, self._stirred = self._stirred, set()
                if trio.current_time() >= all_at:
                    names, all_at = set(rules), trio.current_time() + LOOK_EVERY_S
                for name in names & rules.keys():
                    running, most = self._running.setdefault(name, set()), rules[name].spec["parallel"]
                    for number in events.due(self._me, name, now_ms(), most) if len(running) < most else ():
                        if number not in running and len(running) < most:
                            running.add(number)
                            nursery.start_soon(self._attend, name, number)
                with trio.move_on_at(all_at if rules and self._me in events.owners() else float("inf")):
                    await self._wake.wait()

    def _applied(self) -> None:
        stirred = self._machine.events.stirred
        while stirred:
            member, rule = stirred.pop()
            if member == self._me:
                self._stir(rule)

    def _stir(self, rule: str) -> None:
        self._stirred.add(rule)
        self._wake.set()

    async def _attend(self, rule: str, number: int) -> None:
        try:
            async with self._slots:
                await self._epoch.barrier()
                event = self._machine.events.get(number)
                if event is not None and (event.member, event.state) == (self._me, WAITING):
                    await self._report(event, await self._attempt(event))
        except RaftmftError:
            await trio.sleep(LOOK_EVERY_S)
        finally:
            self._running[rule].discard(number)
            self._stir(rule)

    async def _attempt(self, event: Event) -> EventStep:
        spec = self._machine.rules.spec_of(event.version)
        try:
            await self._perform(event, spec["actions"][event.step])
            return EventStep(event.id, event.turn)
        except (Failed, RaftmftError, OSError) as trouble:
            text = str(trouble) or type(trouble).__name__
            is_final = getattr(trouble, "final", isinstance(trouble, Rejected) and trouble.code == Code.INVALID)
        except Exception:  # it would stop each member that takes the event over, one after another
            log.exception("event %d of rule %s met a bug", event.id, event.rule,
                          extra=fields(index=event.facts["index"]))
            text, is_final = "internal error; see the log of the event's member", False
        if is_final or event.attempts + 1 >= spec["attempts"]:
            log.warning("event %d of rule %s is given up: %s", event.id, event.rule, text,
                        extra=fields(index=event.facts["index"]))
            return EventStep(event.id, event.turn, text[:500])
        return EventStep(event.id, event.turn, text[:500], delay_ms(event.attempts + 1))

    async def _report(self, event: Event, step: EventStep) -> None:
        """For as long as the turn lasts: an election is no reason to deliver twice."""
        step = replace(step, error=step.error.encode(errors="replace").decode())
        while (now := self._machine.events.get(event.id)) is not None and now.turn == event.turn:
            with suppress(RaftmftError):
                if (await self._epoch.execute(step)).ok:
                    return
            await trio.sleep(LOOK_EVERY_S)

    async def _perform(self, event: Event, action: Spec) -> None:
        name, kind, options = opened(action, self._vault)
        key = f"{event.facts['key']}-{event.step + 1}"
        facts = told(self._machine, event.rule, event.facts)

        async def content() -> AsyncGenerator[bytes, None]:
            async with aclosing(self._contents.read(event.content)) as pieces:
                async for piece in pieces:
                    yield piece

        async def write(path: str, pieces: AsyncIterator[bytes]) -> None:
            overwrite = is_yes(options, "overwrite")

            async def commit(manifest: Manifest, digest: str, placement: int) -> None:
                await self._file(EventFile(event.id, event.turn, "write", path, overwrite, manifest, digest, placement))
            await self._contents.store(pieces, commit)

        if kind.needs_file and not event.file:
            raise Failed(NO_FILE, final=True)
        with trio.move_on_after(duration_of(options["timeout"])):
            if kind.perform is not None:
                await kind.perform(options, Job(key, facts, self._machine, self._settings, content, write))
            else:
                where = (target_of(options["to"], facts), is_yes(options, "overwrite")) if "to" in options else ()
                await self._file(EventFile(event.id, event.turn, name, *where))
            return
        raise Failed(f"{name} did not end within {options['timeout']}")

    async def _file(self, command: EventFile) -> None:
        while (await self._epoch.value(command)).get("again"):  # once for each directory that is missing
            pass
