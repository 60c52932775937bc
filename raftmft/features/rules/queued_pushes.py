"""The events that wait behind a running push, and will begin with the same one (actions/push_ahead.py)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.commands import EventProgress
from raftmft.core.rules.corrections.commands import PushesReserve
from raftmft.core.rules.events import Event
from raftmft.core.rules.file_lists import BATCH
from raftmft.features.rules.actions.base import ActionJob, Facts
from raftmft.node.chunks.contents import ContentStore
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch


class QueuedPushes:
    """An ActionQueue for an event whose first action is a push. `describe` returns a file's key and facts."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        contents: ContentStore,
        event: Event,
        describe: Callable[[Event], tuple[str, Facts]],
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._contents = contents
        self._event = event
        self._describe = describe
        self._numbers: dict[str, int] = {}
        """The IDs of the events that `jobs` has yielded, by key."""

    def jobs(self, running: ActionJob, limit: int) -> Iterator[ActionJob]:
        """See ActionQueue."""
        events = self._machine.events
        if events.destinations.get(self._event.destination).is_paused(now_ms()):
            return
        for number in events.order.followers(self._event, limit):
            if (event := events.get(number)) is None or not self._is_ready(event):
                return
            key, facts = self._describe(event)
            self._numbers[key] = number
            content = partial(self._contents.read, event.content)
            save = partial(self._save_one, event)
            yield replace(running, key=key, facts=facts, content=content, progress=event.progress, save_progress=save)

    async def save_progress(self, texts: Mapping[str, str]) -> set[str]:
        """See ActionQueue."""
        numbers = tuple(self._numbers[key] for key in texts)
        value = await self._epoch.value(PushesReserve(numbers, tuple(f"push {text}" for text in texts.values())))
        return {key for key in texts if self._numbers[key] in value["events"]}

    async def _save_one(self, event: Event, text: str) -> None:
        await self._epoch.value(EventProgress(event.id, event.turn, f"push {text}"))

    def _is_ready(self, event: Event) -> bool:
        is_untouched = not (event.turn or event.step or event.records or event.hold)
        is_one_file = bool(event.file) and BATCH not in event.facts
        is_current = event.version == self._event.version and self._machine.following.may_start(event)
        return is_untouched and is_one_file and is_current and event.due_ms <= now_ms()
