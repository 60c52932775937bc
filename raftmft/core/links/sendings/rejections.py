"""Remembers the files of a draft that inspection has not let through, so that the draft is not sent without them.

A pending file is rejected after its upload was acknowledged, and would otherwise just be missing. A rejection applies
until the name gets newer content, or the owner removes the name or its directory.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from raftmft.core.command import Handlers, TypedHandlers
from raftmft.core.fs.commands import Remove
from raftmft.core.fs.namespace import Namespace
from raftmft.core.fs.private_paths import is_private
from raftmft.core.identity.access.permissions import writer
from raftmft.core.identity.access.private_storage import DRAFT_RIGHTS, STORAGE, sending_at
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.links.drafts import MAX_ENTRIES
from raftmft.core.outcome import Code
from raftmft.core.rules.selection import split
from raftmft.core.state import Refuse, State
from raftmft.core.values import RemoveValue


class Rejections:
    """Maintains the table that links/drafts.py checks."""

    def __init__(self, state: State, namespace: Namespace, inspection: Inspection) -> None:
        self._state = state
        self._namespace = namespace
        self._on_lost = inspection.on_lost
        inspection.on_lost = self._lost

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handler of Remove."""
        self._inner = inner
        return {Remove: self._remove}

    def _lost(self, facts: dict[str, Any], number: int) -> None:
        self._on_lost(facts, number)
        if self._namespace.profiles.is_private(facts["file"]):
            with suppress(Refuse):  # renames have made the path too long
                found = self._namespace.find(facts["user"], split(facts["file"])[2:])
                if found.rights == DRAFT_RIGHTS:
                    self._state.db.execute(
                        "INSERT OR REPLACE INTO draft_rejections SELECT ?1, ?2, ?3, ?4 WHERE "
                        "(SELECT count(*) FROM draft_rejections WHERE draft = ?3) < ?5",
                        (found.parent, found.name, sending_at(found.path), self._state.index, MAX_ENTRIES),
                    )

    def _remove(self, command: Remove) -> RemoveValue:
        if command.path[:1] != STORAGE:
            return self._inner[Remove](command)
        found = self._namespace.find(writer(self._state, command.session).user, command.path, follow=False)
        was_rejected = (
            is_private(found)
            and self._state.db.execute(
                "DELETE FROM draft_rejections WHERE parent = ? AND name = ?", (found.parent, found.name)
            ).rowcount
        )
        try:
            return self._inner[Remove](command)
        except Refuse as refusal:
            if not was_rejected or refusal.rejection.code != Code.NOT_FOUND:
                raise
        return {"uploads": []}
