"""Decides which inspection rules must accept an entry before a restore may publish it."""

from __future__ import annotations

from raftmft.core.fs.namespace import FILE, LINK
from raftmft.core.identity.restored_trees import EMPTY as UNCONFIGURED
from raftmft.core.inspection.scope import Case
from raftmft.core.manifest import EMPTY
from raftmft.core.retention.commands import RestorePut
from raftmft.core.rules.registry import Facts, RuleRegistry, StoredRule
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.state import State

NO_LINK = "files of this name are inspected, and a symbolic link cannot be"


class Screening:
    """Computes cases, and changes nothing.

    A file counts as an upload by its creator. A condition that cannot be evaluated counts as met: the client's network,
    the users and groups if the creator is unknown, and the groups if the creator is itself being restored.
    """

    def __init__(self, state: State, registry: RuleRegistry) -> None:
        self._state = state
        self._registry = registry

    def case_of(self, command: RestorePut) -> Case | None:
        """Returns the rules that match the new entry, or None if there are none.

        A rule is omitted if it has already accepted the content: it is older than the file's version, and it matches
        the path that the file had.
        """
        if command.kind not in (FILE, LINK) or not self._registry.has(INSPECT):
            return None
        row = self._state.db.execute("SELECT name FROM users WHERE uid = ?", (command.maker,)).fetchone()
        user = row[0] if row else ""
        content = command.content or EMPTY
        lacks_groups = self._state.db.execute(
            "SELECT 1 FROM restored_trees WHERE tree = ? AND stage = ?", (command.maker, UNCONFIGURED)
        ).fetchone()
        ignored = [
            "networks",
            *(() if user else ("users", "groups")),
            *(("groups",) if lacks_groups else ()),
            *(("min_bytes", "max_bytes") if command.kind == LINK else ()),
        ]
        before, after = (
            self._registry.facts(user=user, path="/" + file.split("/", 2)[-1], size=content.size, file=file)
            for file in (command.origin, command.path)
        )

        def matches(rule: StoredRule, facts: Facts) -> bool:
            return not self._registry.unmet(rule._replace(spec=rule.spec | dict.fromkeys(ignored)), facts)

        rules = self._registry.on(INSPECT) if "groups" in ignored else self._registry.candidates(INSPECT, after)
        rules = [
            rule
            for rule in rules
            if matches(rule, after) and not (rule.version < command.version and matches(rule, before))
        ]
        return Case(rules, {**after, "digest": command.digest}, content) if rules else None
