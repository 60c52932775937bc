"""Raises the feature level (core/levels.py) once every member supports the higher level."""

from __future__ import annotations

from collections.abc import Callable

from raftmft.core import levels
from raftmft.core.audit.kinds import FEATURE_LEVEL
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers
from raftmft.core.fs.namespace import Namespace
from raftmft.core.levels import Features
from raftmft.core.lookups import Lookup
from raftmft.core.members.commands import FeatureRaise
from raftmft.core.members.registry import Members
from raftmft.core.members.rsa_keys import RSA_MIGRATED_MS
from raftmft.core.option_store import Options
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.core.values import LevelValue
from raftmft.errors import ProgramTooOld


class FeatureUpgrade:
    """Applies FeatureRaise."""

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        members: Members,
        known: Features,
        options: Options,
        namespace: Namespace,
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._settings = settings
        self._members = members
        self._known = known
        self._options = options
        self._namespace = namespace
        self._audit = audit
        self.lookups: list[Lookup] = []
        """The indexes that are filled when the level reaches 13."""
        self.apply_default_trash: Callable[[], None] = lambda: None
        """Is called when the level reaches 16, from which every tree has a trash by default."""
        self.handlers: Handlers = {FeatureRaise: self.raise_level}

    def raise_level(self, command: FeatureRaise) -> LevelValue:
        """Raises the feature level to `command.level`, and applies the layout changes of all levels up to it.

        Raises ProgramTooOld if the member list says that all members support the level but this program does not. The
        node must then stop.
        """
        present = self._settings.level
        wanted = command.level
        if not self._settings.is_bootstrapped:
            raise Refuse(Code.INVALID, "the cluster is not made yet")
        if wanted <= present:
            return {"level": present}
        behind = [row.name for row in self._members.list() if row.supports < wanted]
        if behind:
            raise Refuse(Code.CONFLICT, f"feature level {wanted} is not known to {', '.join(behind)}")
        if wanted > self._known.newest:
            raise ProgramTooOld(levels.too_old(wanted, self._known.newest))
        self.migrate(wanted)
        self._audit.admin(f"{FEATURE_LEVEL}{wanted}")
        if present < levels.RELEASE_0_7 <= wanted:
            self._state.restart_chain()  # It contains the texts of rejections, which each version may word differently.
        return {"level": wanted}

    def migrate(self, wanted: int) -> None:
        """Changes the layout and the rows to those of a higher level, in the caller's transaction."""
        present = self._settings.level
        self._state.cache.deactivate()
        for level in self._known.between(present, wanted):
            for statement in level.changes:
                self._state.db.execute(statement)
        self._settings.raise_level(wanted)
        if levels.BASELINE < present < levels.RELEASE_0_5 <= wanted:  # A new cluster begins at BASELINE.
            self._settings.put(RSA_MIGRATED_MS, self._state.stamp_ms)
        if present < levels.RELEASE_0_6 <= wanted:
            self._members.release_drained_witnesses()
        self._options.forget()  # a new level may change the defaults
        for lookup in self.lookups:
            lookup.forget()
            if present < levels.RELEASE_0_4 <= wanted:
                lookup.fill()
        if present < levels.RELEASE_0_7 <= wanted:
            self.apply_default_trash()
        self._namespace.directories.scan()  # in a large cluster, the periodic cleanup continues these scans
        self._namespace.symlinks.scan()
