"""Selects the part of the configuration on which a small plan is rehearsed, so that it need not copy all partners.

An *excerpt* has the items that the plan names, with their groups and folders. It is used only for steps that other
items cannot invalidate, except by their number. So a plan that succeeds on its excerpt is valid, unless the cluster is
near one of those limits. In every other case, the plan is rehearsed on the whole configuration.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterable, Sequence

from raftmft.core import commands as c
from raftmft.core.connections import registry as connections
from raftmft.core.connections.rule_references import connections_of
from raftmft.core.expectations import registry as expectations
from raftmft.core.expectations import store as expectation_store
from raftmft.core.identity import confirmed_grants
from raftmft.core.identity.access.fields import FOLDER, GROUP, TRASH, USER, Change, owner_of
from raftmft.core.identity.credentials import bans
from raftmft.core.identity.plans import Step
from raftmft.core.pulls import registry as jobs
from raftmft.core.pulls.jobs import JobSettings
from raftmft.core.retention import management as retention
from raftmft.core.rules import registry as rules

MAX_STEPS = 200


def named_by(steps: Sequence[Step]) -> set[str] | None:
    """Returns the names of the items of any kind that the steps use, or None if they need the whole configuration."""
    if len(steps) > MAX_STEPS:
        return None
    names = set[str]()
    for step in steps:
        if not (used := _used_by(step)):
            return None
        names.update(used)
    return names


def _used_by(step: Step) -> list[str]:
    match step:
        case Change("join" | "leave" | "grant" | "revoke" | confirmed_grants.CONFIRM, _, name, fields):
            return [name, *(fields[other] for other in (GROUP, FOLDER) if other in fields)]
        case Change("add" | "set", kind, name, fields) if kind in (USER, GROUP, FOLDER) and TRASH not in fields:
            return [name, *fields.get("groups", ()), *(grant[FOLDER] for grant in fields.get("grants", ()))]
        case c.RuleSet() if step.spec:
            return [step.name, *connections_of(json.loads(step.spec))]
        case c.ConnectionSet() if step.spec:
            return [step.name, *filter(None, [json.loads(step.spec).get("as2_partner")])]
        case c.ExpectationSet() if step.spec:
            return [step.name]
        case c.PullJobSet():
            settings = JobSettings.decode(step.settings)
            return [step.name, settings.user, settings.connection]
        case c.RetentionSet():
            return [owner_of(path)[1] for path in (step.path, step.archive) if path]
        case c.UserTotp():
            return [step.name]
        case c.BanAdd():
            return [step.network]
    return []


def is_near_a_limit(db: sqlite3.Connection, keys: Iterable[tuple[str, bytes, bytes]]) -> bool:
    """Returns whether MAX_STEPS more items might exceed a limit, in total or under one of these keys of `lookups`."""
    totals = {
        "rules": rules.MAX_RULES,
        "connections": connections.MAX_CONNECTIONS,
        "pull_jobs": jobs.MAX_JOBS,
        "expectations": expectations.MAX_EXPECTATIONS,
        "bans": bans.MAX_BANS,
    }
    if any(_is_near(db, table, limit) for table, limit in totals.items()):
        return True
    # The first count is cheap, but it includes the trees that have only the default trash.
    most = retention.MAX_POLICIES
    if _is_near(db, "policies", most) and _is_near(db, f"policies WHERE {retention.IS_CONFIGURED}", most):
        return True
    alike = {"rule": rules.MAX_ALIKE, "expectation": expectation_store.MAX_ALIKE, "job": jobs.MAX_JOBS_PER_CONNECTION}
    # A scope of one part has no limit.
    return any(
        db.execute(
            "SELECT 1 FROM lookups WHERE kind = ? AND scope = ? AND prefix = ? LIMIT 1 OFFSET ?",
            (kind, scope, prefix, alike[kind] - MAX_STEPS),
        ).fetchone()
        for kind, scope, prefix in keys
        if kind in alike and b"\0" in scope
    )


def _is_near(db: sqlite3.Connection, rows: str, limit: int) -> bool:
    return bool(db.execute(f"SELECT count(*) FROM {rows}").fetchone()[0] + MAX_STEPS > limit)
