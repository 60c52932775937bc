"""`transfer resend` with filters: one preview of many transfers, which the client then resends a page at a time.

The preview lists the deliveries, so nothing that arrives later is sent. A *run* is named after the Raft index of its
first preview, and omits what was resent since then. Any member can continue it, and a request can be repeated.
"""

from __future__ import annotations

import re
import sqlite3
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace
from itertools import groupby, islice
from typing import Any

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.features.rules.reruns.plans import Planner, ResendPlan
from raftmft.features.rules.reruns.resends import FORCE, ResendApi, files_line
from raftmft.features.transfers import search
from raftmft.features.transfers.accounts import open_accounts
from raftmft.features.transfers.api import FILTERS, query_of
from raftmft.features.transfers.indexing.values import UNDELIVERED
from raftmft.features.transfers.model import DOWNLOAD, UPLOAD, Transfer, TransferQuery
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.chunks.presence import ContentLost
from raftmft.node.config.impact import SHAPE, Impact
from raftmft.node.config.view import open_view
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.text.display import counted

MAX_SELECTED = 20_000
FIRST_QUEUE = 1 << 48
"""The events of a run are ordered like those of a session. This keeps their number apart from that of any login."""

Notes = list[tuple[str, str]]
"""Pairs of a transfer's ID and a text about it."""


class SelectionResendApi(ResendApi):
    """Adds the operations for many transfers."""

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        filters = [one for one in FILTERS if one.name != "limit"]
        return [
            *super().operations(),
            ApiOperation(
                "GET",
                f"{V1}/impact/transfer-resend-all",
                "Preview the resend of all uploads that match the filters, and list their deliveries, oldest first",
                self._preview_all,
                {**SHAPE, "deliveries": [str], "run": int, "previewed": int},
                OPERATOR,
                query=(*filters, FORCE, Field("resume", "whole", "the `run` of an interrupted resend")),
            ),
            ApiOperation(
                "POST",
                f"{V1}/transfers/resend",
                "Resend the next deliveries of a preview; repeating a request sends nothing twice",
                self._resend_all,
                {"files": int, "skipped": [{"transfer": str, "reason": str}]},
                OPERATOR,
                body=(
                    Field("deliveries", "texts", "the next of the preview's `deliveries`", required=True),
                    Field("run", "whole", "the preview's `run`", required=True, low=1, high=FIRST_QUEUE),
                    Field("previewed", "whole", "the preview's `previewed`", required=True),
                    Field("connection", "text", "as in the preview"),
                    FORCE,
                ),
            ),
        ]

    async def _preview_all(self, call: Call) -> Any:
        force = call.query.pop("force", False)
        resumed = call.query.pop("resume", 0)
        query = query_of(call.query)
        if query.kind == DOWNLOAD:
            raise BadRequest("only uploads can be resent by filter; to put a download back, give its ID")
        if replace(query, kind=None, result=None, any_holder=False) == TransferQuery():
            raise BadRequest("give the ID of a transfer, or a filter such as --connection, --rule or --since")
        await self._transfers.check_names(query, call.actor)
        await self._epoch.barrier()
        previewed = self._machine.applied
        run = resumed or previewed

        def select(db: sqlite3.Connection) -> list[Transfer]:
            with open_accounts(db, self._machine.path) as accounts:
                scope = accounts.scope(query.user, any_holder=query.any_holder)
                found = search.matching(db, replace(query, kind=UPLOAD), scope)
                return list(islice((one for one in found if one.raft_index <= run), MAX_SELECTED + 1))

        if len(transfers := await self._transfers.read(select)) > MAX_SELECTED:
            raise Rejected(Code.LIMIT, f"over {MAX_SELECTED:,} transfers match; divide them with --since and --until")
        wanted = [(one.id, rule) for one in reversed(transfers) for rule in _rules_of(one, query)]
        plans, refusals = await self._plans(wanted, run, query.connection or "", force)
        deliveries = [f"{plan.transfer.id}:{plan.rule_name}" for plan in plans]
        return {
            **self._impact(plans, refusals).document(),
            "deliveries": deliveries,
            "run": run,
            "previewed": previewed,
        }

    async def _resend_all(self, call: Call) -> Any:
        body = call.body
        force = body.get("force", False)
        wanted = [one.partition(":")[::2] for one in body["deliveries"]]
        plans, refusals = await self._plans(wanted, body["run"], body.get("connection", ""), force)
        for plan in plans:
            if plan.rule and plan.rule.version > body["previewed"]:
                raise Rejected(Code.CONFLICT, f"rule {plan.rule_name} was changed after the preview; preview it again")
        # Rules are independent of each other, so only the order within a rule matters.
        for (_, batch), group in groupby(sorted(plans, key=_rule_name), lambda plan: (plan.rule_name, plan.batch)):
            await self._queue(list(group), force, call.actor, 0 if batch else FIRST_QUEUE + body["run"])
        return {
            "files": sum(len(plan.files) for plan in plans),
            "skipped": [{"transfer": transfer, "reason": reason} for transfer, reason in refusals],
        }

    async def _plans(
        self, wanted: Iterable[tuple[str, str]], run: int, connection: str, force: bool
    ) -> tuple[list[ResendPlan], Notes]:
        """Plans each (transfer, rule), except those that the run or the plan of another one already covers."""

        def make(db: sqlite3.Connection) -> tuple[list[ResendPlan], Notes]:
            plans = []
            refusals = []
            covered: set[tuple[int, str]] = set()
            with open_view(self._machine.path) as view:
                for transfer, rule in wanted:
                    if (no := search.key_of(db, transfer)) is None:
                        refusals.append((transfer, "there is no such transfer"))
                    elif (no, rule) not in covered and not _is_resent(db, no, rule, run):
                        try:
                            plan = Planner(db, view, no).plan(rule, connection)
                        except Refuse as refusal:
                            refusals.append((transfer, refusal.rejection.text))
                            continue
                        if plan.rule is None:
                            refusals.append((transfer, "it is a download; resend it by its ID"))
                            continue
                        rules = (rule, plan.rule_name, *(one.name for one in plan.followers))
                        covered.update((file.key, name) for file in plan.files for name in rules)
                        plans.append(plan)
            return plans, refusals

        planned, refusals = await self._transfers.read(make)
        self._require_level()
        plans = []
        async for plan in Walk().over(planned, 16 * QUERY_COST):
            try:
                if plan.is_recalled:
                    raise Refuse(Code.CONFLICT, "an administrator has removed, moved or undone it; resend it by its ID")
                await self._check(plan, force)
                plans.append(plan)
            except Refuse as refusal:
                refusals.append((plan.transfer.id, refusal.rejection.text))
            except ContentLost as error:
                refusals.append((plan.transfer.id, str(error)))
        return plans, refusals

    def _impact(self, plans: list[ResendPlan], refusals: Notes) -> Impact:
        impact = Impact()
        for name, group in groupby(sorted(plans, key=_rule_name), _rule_name):
            own = list(group)
            impact.lines += [files_line(own), *own[0].impact.lines]
            if own[0].rule and self._machine.rule_runs.space(own[0].rule) < len(own):
                impact.refusal = f"the queue of rule {name} is too short; select fewer, or raise rules.max_queue"
        impact.warnings += _summary(refusals, "cannot be resent")
        notes = [(plan.transfer.id, text.removesuffix(".")) for plan in plans for text in plan.impact.warnings]
        impact.warnings += _summary(notes, "will be resent despite a warning")
        if not plans:
            impact.refusal = "no transfer that matches is left to resend"
        return impact


def _rule_name(plan: ResendPlan) -> str:
    return plan.rule_name


def _rules_of(transfer: Transfer, query: TransferQuery) -> list[str]:
    """Returns the rules that the filters select. With "", the plan chooses one."""
    if query.rule or not (query.undelivered or query.failed):
        return [query.rule or ""]
    return [
        one.rule
        for one in transfer.deliveries
        if one.state in UNDELIVERED and query.connection in (None, *one.connections)
    ] or [""]


def _is_resent(db: sqlite3.Connection, no: int, rule: str, run: int) -> bool:
    resends = "SELECT 1 FROM steps WHERE owner = ? AND what IN ('resent', 'forced') AND ? IN ('', detail) AND idx > ?"
    return db.execute(resends, (no, rule, run)).fetchone() is not None


def _summary(notes: Notes, predicate: str) -> list[str]:
    """Counts the texts by their last clause, which says what to do, and gives an example of each kind."""
    kinds: dict[str, Notes] = defaultdict(list)
    for transfer, text in notes:
        kinds[re.sub(r"\d+", "", re.split("[;.] ", text)[-1])].append((transfer, text))
    return [
        f"{counted(len(same), 'transfer')} {predicate}, such as {same[0][0]}: {same[0][1]}." for same in kinds.values()
    ]
