"""Refuses new files for a rule whose queue is full, so that no file loses its event. Requires feature level 16.

An upload is checked at its open, before any content is sent. A rename, a link or a rule's delivery is applied first,
and rolled back if it has made a full queue longer. Whatever was admitted gets its event, so a queue can exceed its
limit by the uploads that were in progress or pending, or by the files of one moved directory.
"""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_7, Command, Handlers
from raftmft.core.fs.commands import Link, Rename
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.permissions import Principal
from raftmft.core.inspection.commands import ScreenedRename
from raftmft.core.options import QUEUE_KEY
from raftmft.core.outcome import Code
from raftmft.core.rules.actions.commands import EventEntry, EventEntryInline, EventFileAttempt
from raftmft.core.rules.events import FAILED, WAITING, Events
from raftmft.core.rules.registry import SIZES, RuleRegistry
from raftmft.core.rules.uploads import UPLOAD, UploadEvents
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context

TRY_LATER = "too many files are waiting to be processed; try again later"
"""What a client is told. It names no rule."""
_DELIVERIES = (EventFileAttempt, EventEntry, EventEntryInline)
CHECKED_AFTERWARD = (Rename, ScreenedRename, Link, *_DELIVERIES)


class QueueLimit:
    """Raises Refuse(QUEUE_FULL), which every protocol reports as a temporary error."""

    def __init__(
        self, context: Context, namespace: Namespace, registry: RuleRegistry, events: Events, uploads: UploadEvents
    ) -> None:
        self._state, self._settings, self._options, _ = context
        self._namespace = namespace
        self._registry = registry
        self._events = events
        self._uploads = uploads

    def check_upload(self, who: Principal, parent: int, name: bytes, size: int | None) -> None:
        """Checks an upload at its open or, with `size`, at its close, which only rules with a size condition need.

        A temporary name also stands for its probable final name. A file that joins an open batch needs no event.
        """
        if self._settings.level < RELEASE_0_7 or not self._registry.has(UPLOAD):
            return
        if self._space(None) > 0:  # then no rule can be full, and none must be matched
            return
        names = self._namespace.fresh.names
        for one in (name, names.final_name(name)) if names.is_temporary(name) else (name,):
            path = self._namespace.place(who.user, parent, one).text
            facts = self._registry.facts(user=who.user, address=who.address, path=path, size=size or 0)
            if self._namespace.profiles.is_private(facts["file"]):
                return
            for rule in self._uploads.selecting(facts | self._registry.protocol_facts(who.session)):
                needs_size = any(rule.spec[condition] for condition in SIZES)
                is_decided = needs_size == (size is not None)
                if is_decided and self._space(rule.name) <= 0 and not self._has_open_batch(rule.name, parent):
                    raise Refuse(Code.QUEUE_FULL, TRY_LATER)

    def wrap(self, inner: Handlers) -> Handlers:
        """Wraps the handlers of CHECKED_AFTERWARD."""
        self._inner = inner
        return dict.fromkeys(CHECKED_AFTERWARD, self._limited)

    def _limited(self, command: Command) -> object:
        self._events.growth.clear()
        value = self._inner[type(command)](command)
        for rule, added in self._events.growth.items() if self._settings.level >= RELEASE_0_7 else ():
            if added > 0 and self._space(rule) + added <= 0:
                cause = f"the queue of rule {rule} is full; see raftmft event list --rule {rule}"
                raise Refuse(Code.QUEUE_FULL, cause if isinstance(command, _DELIVERIES) else TRY_LATER)
        return value

    def _space(self, rule: str | None) -> int:
        """Returns the limit less the events of a rule, or less those of all rules."""
        counts = self._registry.counts(rule)
        return int(self._options.get(QUEUE_KEY)) - counts[WAITING] - counts[FAILED]

    def _has_open_batch(self, rule: str, parent: int) -> bool:
        query = "SELECT 1 FROM batches WHERE parent = ? AND rule = ? AND state = 'open'"
        return self._state.db.execute(query, (parent, rule)).fetchone() is not None
