"""The admin API operation that collects the folders, rules, jobs, expected files and problems of one user."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.command import RELEASE_0_7
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import FOLDER, USER
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.core.rules.store import kind_of
from raftmft.core.rules.tables import EVENT_USER, FAILING
from raftmft.core.rules.triggers import NEARLY_FULL_PERCENT
from raftmft.features.expectations.api import deadlines_text, state_of
from raftmft.features.expectations.of_user import expectations_of
from raftmft.features.pulls import attention as job_attention
from raftmft.features.pulls.api import jobs_of
from raftmft.features.pulls.health import JobHealth, summary_of
from raftmft.features.rules.of_user import rules_of
from raftmft.features.rules.problems import RuleChecker
from raftmft.node.api.attention import (
    ENTRY,
    AttentionEntry,
    clipped_error,
    command_for,
    named,
    only,
)
from raftmft.node.api.operations import ADMIN, OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.paging import stored_user
from raftmft.node.config.user_places import BY_USER, UserPlaces
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.host.clock import now_ms
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.text.amounts import size_text
from raftmft.text.display import counted

MAX_ITEMS = 10
MAX_CHECKED = 50
"""How many of a user's rules and jobs are checked for problems, beginning with the most specific."""
_CAUSED_AT = "coalesce(nullif(json_extract(facts, '$.sequence'), 0), json_extract(facts, '$.index'), 0)"
_ITEMS = ({"total": int, "items": [{"name": str, "state": str, "reason": str, "text": str}]}, None)
OVERVIEW = {
    "name": str,
    "folders": [str],
    "problems": [ENTRY],
    "rules": _ITEMS,
    "jobs": _ITEMS,
    "expectations": _ITEMS,
    "as2_partners": [str],
}
Reasons = dict[str, str]
Summary = tuple[str, str] | None
"""The state and the description of an item, or None if it has just been removed."""


class _Found(NamedTuple):
    """What the thread reads. A kind of item is None if the caller may not see it."""

    folders: list[str]
    problems: list[AttentionEntry]
    rules: Reasons | None = None
    jobs: Reasons | None = None
    expectations: Reasons | None = None


class UserOverviewApi:
    """The operation behind `raftmft user overview`. Each role gets only what it can also list."""

    def __init__(self, machine: Machine, epoch: Epoch, settings: Settings | None) -> None:
        self._machine = machine
        self._epoch = epoch
        self._settings = settings

    def operations(self) -> list[ApiOperation]:
        """Returns the operation."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/users/{{name}}/overview",
                "Show a user's problems, folders, rules, pull jobs and expected files",
                self._show,
                OVERVIEW,
                managers=True,
            )
        ]

    async def _show(self, call: Call) -> Any:
        await self._epoch.barrier()
        machine = self._machine
        part = self._machine.managers.part_of(call.actor)
        user = await read_view(machine.path, lambda view: stored_user(view, call.path["name"]))
        if not machine.managers.has(part, user):
            raise Rejected(Code.NO_USER, missing(USER, call.path["name"]))
        found = await read_view(
            machine.path,
            lambda view: _find(
                view,
                stored_user(view, user),
                is_manager=part is not None,
                sees_rules=call.caller.role in (OPERATOR, ADMIN),
            ),
        )
        broken = await self._broken_rules(found.rules or {})
        jobs = {
            name: summary
            async for name in Walk().over(islice(found.jobs or (), MAX_CHECKED), QUERY_COST)
            if (summary := summary_of(machine, name, now_ms()))
        }
        problems = [*found.problems, *job_attention.entries(jobs)]
        if broken:
            name, cause = next(iter(broken.items()))
            problems.append(
                AttentionEntry(
                    "broken-rules",
                    len(broken),
                    f"The {named('rule', broken)} cannot run as configured: {clipped_error(cause)}",
                    command_for("rule show", name),
                    only(broken),
                )
            )
        return {
            "name": user,
            "folders": found.folders,
            "problems": [entry.document() for entry in problems],
            "rules": await _items(found.rules, lambda name: self._rule(name, name in broken)),
            "as2_partners": machine.as2.profiles.partners_of(user),
            "jobs": await _items(found.jobs, self._job),
            "expectations": await _items(found.expectations, self._expectation),
        }

    async def _broken_rules(self, names: Reasons) -> dict[str, str]:
        checker = RuleChecker(self._machine, self._settings)
        rules = self._machine.rules.all
        return {
            name: problems[0]
            async for name in Walk().over(islice(names, MAX_CHECKED), QUERY_COST)
            if (rule := rules.read(name))
            and rule.spec["enabled"]
            and (problems := checker.diagnose(rule.spec).problems)
        }

    def _rule(self, name: str, is_broken: bool) -> Summary:
        if (rule := self._machine.rules.all.read(name)) is None:
            return None
        spec = rule.spec
        state = "broken" if is_broken else "enabled" if spec["enabled"] else "disabled"
        files = f" of {spec['names']}" if spec["names"] else ""
        return state, f"on {', '.join(spec['on'])}{files}: {', '.join(map(kind_of, spec['actions']))}"

    def _job(self, name: str) -> Summary:
        if (job := self._machine.pulls.job(name)) is None:
            return None
        return JobHealth(self._machine, job, now_ms()).state, f"from {job.settings.connection} to {job.location}"

    def _expectation(self, name: str) -> Summary:
        expectations = self._machine.expectations
        if (one := expectations.store.get(name)) is None:
            return None
        state = state_of(one.terms, expectations.store.progress(name), expectations.history.open_count(name))
        return state, f"{one.terms.names}, {deadlines_text(one.spec)}"


async def _items(reasons: Reasons | None, summarize: Callable[[str], Summary]) -> dict[str, Any] | None:
    if reasons is None:
        return None
    return {
        "total": len(reasons),
        "items": [
            {"name": name, "state": summary[0], "reason": reasons[name], "text": summary[1]}
            async for name in Walk().over(islice(reasons, MAX_ITEMS), QUERY_COST)
            if (summary := summarize(name))
        ],
    }


def _find(view: ConfigView, user: str, *, is_manager: bool, sees_rules: bool) -> _Found:
    folders = sorted(UserPlaces(view, user).folders)
    problems = list(_quota(view, USER, user))
    if is_manager:
        return _Found(folders, problems)
    expectations = expectations_of(view, user)
    problems += islice((entry for folder in folders for entry in _quota(view, FOLDER, folder)), MAX_ITEMS)
    problems += _undelivered(view, user, expectations)
    return _Found(
        folders,
        problems,
        rules_of(view, user) if sees_rules else None,
        dict.fromkeys(jobs_of(view, user), BY_USER),
        expectations,
    )


def _quota(view: ConfigView, kind: str, name: str) -> Iterator[AttentionEntry]:
    files, size = view.catalog.stored(kind, name)
    limits = view.catalog.show(kind, name) or {}
    subject = "The home directory" if kind == USER else f"The folder {name}"
    for field, used in (("quota_bytes", size), ("max_files", files)):
        if (limit := limits[field]) and 100 * used >= NEARLY_FULL_PERCENT * limit:
            amount = (
                f"{size_text(used)} of {size_text(limit)}"
                if field == "quota_bytes"
                else f"{used} of {counted(limit, 'file')}"
            )
            yield AttentionEntry(
                f"{kind}-quota",
                1,
                f"{subject} is {'full' if used >= limit else 'nearly full'}: {amount}.",
                command_for(f"{kind} show", name),
                name,
            )


def _undelivered(view: ConfigView, user: str, expectations: Reasons) -> Iterator[AttentionEntry]:
    # Events and pending files outlive their sender, whose name may have been reused.
    removed_at = max(
        (at for (at,) in view.rows("SELECT at FROM removed_senders WHERE name = ?", user)),
        default=-1,
    )
    is_held = "hold != ''" if view.level >= RELEASE_0_7 else "0"
    failing = view.rows(
        f"SELECT iif({is_held}, 'held', state), rule, count(*) FROM events WHERE {EVENT_USER} = ? AND {FAILING} "
        f"AND {_CAUSED_AT} > ? GROUP BY 1, rule",
        user,
        removed_at,
    )
    for state, kind, outcome in (
        ("failed", "failed-events", "failed"),
        ("held", "held-events", "will wait for your decision"),
        ("waiting", "retrying-events", "will be retried after an error"),
    ):
        if rules := {rule: count for found, rule, count in failing if found == state}:
            count = sum(rules.values())
            yield AttentionEntry(
                kind,
                count,
                f"{counted(count, 'event')} of this user {outcome} in the {named('rule', rules)}.",
                command_for(f"event list --{state} --rule", min(rules)),
                only(rules),
            )
    if count := view.total("held WHERE user = ? AND id > ?", user, removed_at).number:
        yield AttentionEntry(
            "pending-files",
            count,
            f"Inspection has not yet released {counted(count, 'upload')}.",
            "raftmft inspection list",
        )
    misses = view.rows("SELECT name, count(*) FROM misses WHERE state = 'open' GROUP BY name")
    if missed := {name: count for name, count in misses if name in expectations}:
        count = sum(missed.values())
        yield AttentionEntry(
            "missed-files",
            count,
            f"{counted(count, 'deadline')} of the {named('expectation', missed)} passed without the expected transfer.",
            command_for("expect misses", min(missed)),
            only(missed),
        )
