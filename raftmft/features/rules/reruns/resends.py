"""The admin API operations behind `raftmft transfer resend`. Like transfers, they are closed to managers."""

from __future__ import annotations

import sqlite3
from contextlib import suppress
from itertools import batched
from typing import Any

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.command import RELEASE_0_7
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.outcome import Code
from raftmft.core.rules.actions.targets import OVERWRITE
from raftmft.core.rules.registry import StoredRule
from raftmft.core.rules.reruns.commands import DownloadResend, SelectionResend, TransferResend
from raftmft.core.rules.reruns.resends import FORCED, steps_for
from raftmft.core.rules.reruns.runs import MAX_FILES
from raftmft.core.rules.retries import has_result
from raftmft.core.rules.store import is_batched
from raftmft.core.state import Refuse
from raftmft.features.connections.endpoints import for_action
from raftmft.features.rules import specs
from raftmft.features.rules.actions.files import TARGET_OPTIONS, TO, exists_of
from raftmft.features.rules.facts import placeholder_values
from raftmft.features.rules.reruns.plans import Planner, ResendPlan
from raftmft.features.transfers.api import ID, no_such_transfer
from raftmft.features.transfers.search import key_of
from raftmft.features.transfers.service import Transfers
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.api.previews import Previews
from raftmft.node.chunks.presence import ContentLost, Presence
from raftmft.node.config.impact import Amount, Impact, some_of
from raftmft.node.config.view import open_view
from raftmft.node.egress.answers import sanitized
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState

FORCE = Field("force", "flag", "send the file as the newest version, even if a correction has followed")
_OPTIONS = (
    Field("rule", "text", "the rule to run; needed if several have handled the file", most=256),
    Field("connection", "text", "deliver only to this connection, and omit the rule's other deliveries"),
    FORCE,
)


def files_line(plans: list[ResendPlan]) -> str:
    """Says which files a rule gets from its plans."""
    files = [file for plan in plans for file in plan.files]
    amount = Amount(len(files), sum(one.size for one in files)).text("files")
    if plans[0].batch:
        amount = f"the whole batch of {amount}" if len(plans) == 1 else f"{len(plans)} whole batches of {amount}"
    return f"Rule {plans[0].rule_name} gets {amount}: {some_of(one.location for one in files)}."


class ResendApi(Previews):
    """The command and its preview make the same plan."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, transfers: Transfers, presence: Presence) -> None:
        super().__init__(state, epoch)
        self._transfers = transfers
        self._presence = presence

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "POST",
                f"{V1}/transfers/{{id}}/resend",
                "Run an upload's rule again on the same content, or put a downloaded file back",
                self._resend,
                {"rule": (str, None), "path": str, "files": int, "warnings": [str]},
                OPERATOR,
                where=(ID,),
                body=_OPTIONS,
            ),
            self._route(
                "transfer resend",
                OPERATOR,
                self._preview,
                Field("id", "text", "the transfer's id", required=True, most=64),
                *_OPTIONS,
            ),
        ]

    async def _preview(self, call: Call) -> Impact:
        try:
            return (await self._plan(call.query.pop("id"), **call.query)).impact
        except (Refuse, ContentLost) as refusal:
            return Impact(refusal=refusal.rejection.text if isinstance(refusal, Refuse) else str(refusal))

    async def _resend(self, call: Call) -> Any:
        try:
            plan = await self._plan(call.path["id"], **call.body)
        except Refuse as refusal:
            raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
        rule = plan.rule
        files = plan.files
        if rule is None:
            await self._epoch.value(DownloadResend(plan.transfer.id, files[0], call.actor))
        else:
            await self._queue([plan], call.body.get("force", False), call.actor)
        return {
            "rule": rule and rule.name,
            "path": (plan.batch or files[0]).location,
            "files": len(files),
            "warnings": plan.impact.warnings,
        }

    async def _queue(self, plans: list[ResendPlan], force: bool, actor: str, run: int = 0) -> None:
        """Queues the files of one batch, or of plans with the same rule and connection. Raises RaftmftError."""
        first = plans[0]
        rule = first.rule
        assert rule is not None
        files = [(plan.transfer.id, file) for plan in plans for file in plan.files]
        left = len(files)
        for page in batched(files, MAX_FILES, strict=False):
            left -= len(page)
            transfers, resent = zip(*page, strict=True)
            fields = (first.transfer.id, rule.name, rule.version, resent, first.batch, force, run, left, actor)
            is_selection = len(plans) > 1 or first.connection
            command = SelectionResend(*fields, transfers, first.connection) if is_selection else TransferResend(*fields)
            run = (await self._epoch.value(command))["run"]

    def _require_level(self) -> None:
        """Refuses in the preview what the state machine would refuse afterward."""
        if self._machine.settings.level < RELEASE_0_7:
            raise Rejected(Code.CONFLICT, "resending by filter or to one connection needs all members to be upgraded")

    async def _plan(self, transfer: str, rule: str = "", force: bool = False, connection: str = "") -> ResendPlan:
        def make(db: sqlite3.Connection) -> ResendPlan | Refuse | None:
            with open_view(machine.path) as view:
                try:
                    no = key_of(db, transfer)
                    return None if no is None else Planner(db, view, no).plan(composed(rule), composed(connection))
                except Refuse as refusal:  # it counts only if the index was complete
                    return refusal

        machine = self._machine
        await self._epoch.barrier()
        if connection:
            self._require_level()
        if not isinstance(plan := await self._transfers.read(make), ResendPlan):
            raise plan or no_such_transfer(transfer, machine.audit.removed)
        if plan.rule:
            plan.impact.lines.append(files_line([plan]))
        await self._check(plan, force)
        return plan

    async def _check(self, plan: ResendPlan, force: bool) -> None:
        """Checks a plan against the current state, and describes it. Raises Refuse or ContentLost."""
        machine = self._machine
        if plan.rule is None:
            machine.resends.check_free(location := plan.files[0].location)
            plan.impact.lines.append(f"Puts the file back at {location}. No rule runs until it is downloaded.")
        else:
            self._describe(plan, machine.rule_runs.rule(plan.rule.name))
            self._warn_of_corrections(plan, plan.rule, force)
        async for file in Walk().over(plan.files, 4 * QUERY_COST):
            machine.resends.check_not_excluded(file)
            machine.resends.check_complete(file)
            if (
                plan.rule
                and plan.rule.version > plan.handled_at
                and (unmet := machine.rule_runs.unmet(plan.rule, machine.resends.facts(file)))
            ):
                raise Refuse(
                    Code.CONFLICT,
                    f"rule {plan.rule.name} does not select {file.location}: {unmet}; change "
                    "the rule, or choose another with --rule",
                )
            await self._presence.require(machine.resends.stored(file).content, file.location)

    def _describe(self, plan: ResendPlan, rule: StoredRule) -> None:
        machine = self._machine
        lines = plan.impact.lines
        first = plan.batch or plan.files[0]
        facts = placeholder_values(machine, rule.name, machine.resends.facts(first) | {"time": first.time_ms})
        tree = "/" + first.location.split("/")[1] + "/"
        private = specs.private_steps(rule.spec)
        for step, (name, kind, options) in enumerate(map(specs.opened, rule.spec["actions"]), 1):
            if plan.connection and step - 1 not in steps_for(rule, plan.connection):
                effect = "publishes nothing" if has_result(rule.spec["actions"][step - 1]) else "is not repeated"
                lines.append(f"Action {step}: {name} {effect}")
                continue
            target = ""
            with suppress(Failed):
                target = "" if step in private else kind.destination(for_action(options, machine), facts)
            if target.startswith(TO + tree) and not machine.namespace.sent_names.locate(f"{tree}_"):
                raise Refuse(
                    Code.CONFLICT,
                    f"action {step} ({name}) writes to {tree}, which was removed; change its "
                    "to=, or choose another rule with --rule",
                )
            if target.startswith(f"{TO}/") and name != "unzip":  # the file's name depends on the earlier steps
                target = target.rpartition("/")[0] + "/"
            lines.append(sanitized(f"Action {step}: {name} {target}".strip()))
        lines += [
            f"Rule {one.name} does not follow, because it has batches."
            if is_batched(one.spec)
            else f"Rule {one.name} follows, as before."
            if one.spec["enabled"]
            else f"Rule {one.name} does not follow, because it is disabled."
            for one in plan.followers
        ]
        lines.append("Existing copies are neither moved nor deleted.")
        if 0 < plan.handled_at < rule.version:
            plan.impact.warnings.append(f"Rule {rule.name} has changed since the upload. Its current actions run.")

    def _warn_of_corrections(self, plan: ResendPlan, rule: StoredRule, force: bool) -> None:
        replaces = any(
            exists_of(TARGET_OPTIONS | options) == OVERWRITE
            for one in (rule, *plan.followers)
            for _, _, options in map(specs.opened, one.spec["actions"])
        )
        is_unknown = (
            plan.has_old_correction or min(one.arrival for one in plan.files) < self._machine.deliveries.horizon
        )
        later = f"later upload with this name (transfer {some_of({one.id for one in plan.corrections})})"
        if replaces and is_unknown and plan.corrections and not force:
            raise Refuse(
                Code.CONFLICT,
                f"it might replace a {later}, whose delivery is not on record; check the receiver, and add --force",
            )
        if plan.corrections:
            plan.impact.warnings.append(
                f"There is a {later}. "
                + (
                    "The rule replaces no files, but a receiver that has collected that one gets this one after it."
                    if not replaces
                    else "This file replaces it wherever both have the same target."
                    if force
                    else "Wherever that was delivered, this file is skipped, unless you add --force."
                )
            )
        elif replaces and (force or is_unknown):
            plan.impact.warnings.append(
                "This file replaces whatever is at its target."
                if force
                else "The record of its delivery may have expired. An action that replaces files "
                "then fails, unless you add --force."
            )
        elif replaces and self._machine.events.mark(rule.name, FORCED) > max(one.arrival for one in plan.files):
            plan.impact.warnings.append(
                "The rule has had a forced resend since. Wherever that has replaced this file, "
                "it is skipped, unless you add --force."
            )
