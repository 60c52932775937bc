"""Applies the commands of commands.py through the components that apply their successors."""

from __future__ import annotations

from typing import Any

from raftmft.core.as2.messages import CONFIRMED, DELIVERED, FAILED, OUT, SENT
from raftmft.core.as2.wiring import As2Domain
from raftmft.core.command import Handlers
from raftmft.core.fs.commands import RecordReads
from raftmft.core.fs.opens import MAX_READ_ENDS, Opens
from raftmft.core.identity.commands import SecretsRefused
from raftmft.core.identity.wiring import IdentityDomain
from raftmft.core.links.commands import ShareLinkCodeSend
from raftmft.core.links.unlocking import Unlocking
from raftmft.core.old_logs import commands as old
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.policies import TICK_MS
from raftmft.core.retention.management import Retention
from raftmft.core.rules.actions.commands import EventAction
from raftmft.core.rules.actions.files import FileActions
from raftmft.core.rules.actions.targets import OVERWRITE, WAIT
from raftmft.core.rules.events import Events
from raftmft.core.state import Refuse
from raftmft.core.values import NoValue


class OldCommands:
    """The handlers. Each comment names the command that has replaced the old one."""

    def __init__(
        self,
        *,
        identity: IdentityDomain,
        opens: Opens,
        events: Events,
        file_actions: FileActions,
        retention: Retention,
        unlocking: Unlocking,
        as2: As2Domain,
    ) -> None:
        self._identity = identity
        self._opens = opens
        self._events = events
        self._file_actions = file_actions
        self._retention = retention
        self._unlocking = unlocking
        self._as2 = as2
        self.handlers: Handlers = {
            old.UserRemove: identity.managers.guarded(self._remove_user),  # Arrange
            old.ReadEnd: self._end_reads,  # ReadReport
            old.RecordOpens: self._record_opens,  # RecordReads
            old.Guessed: self._count_failed_logins,  # SecretsRefused
            old.EventStep: self._end_turn,  # EventAttempt
            old.EventFile: self._act_on_file,  # EventFileAttempt
            old.RetentionTick: self._check_all_trees,  # RetentionCheck
            old.ShareLinkCodeIssue: self._issue_code,  # ShareLinkCodeSend
            old.As2Verdict: self._set_verdict,  # As2Outcome
        }

    def _remove_user(self, command: old.UserRemove) -> dict[str, Any]:
        managers = self._identity.managers
        if (part := managers.part_of(command.actor)) is not None:
            managers.check_removal(part, command.name)
        return self._identity.users.remove(command.name, command.actor)

    def _end_reads(self, command: old.ReadEnd) -> NoValue:
        if len(command.ends) > MAX_READ_ENDS:
            raise Refuse(Code.INVALID, f"at most {MAX_READ_ENDS} ends of reads at once")
        for session, number, size, is_ok in command.ends:
            self._opens.end(session, number, max(0, size), "ok" if is_ok else "failed")
        return {}

    def _record_opens(self, command: old.RecordOpens) -> NoValue:
        opens = tuple((one[0], (*one[1:], self._opens.label(one[2], one[6]) or "", 0)) for one in command.opens)
        return self._opens.record_reads(RecordReads(command.member, opens, command.reads_from, journals=(), ends=()))

    def _count_failed_logins(self, command: old.Guessed) -> Any:
        attempts = tuple((address, user, b"", 1) for address, user in command.attempts)
        return self._identity.brute_force.handlers[SecretsRefused](SecretsRefused(attempts))

    def _end_turn(self, command: old.EventStep) -> dict[str, Any]:
        return self._events.step(command.event, command.turn, command.error, command.delay_ms)

    def _act_on_file(self, command: old.EventFile) -> dict[str, Any]:
        action = EventAction(
            event=command.event,
            turn=command.turn,
            verb=command.verb,
            target=command.target,
            exists=OVERWRITE if command.overwrite else WAIT,
            content=command.content,
            digest=command.digest,
            placement=command.placement,
        )
        return self._file_actions.apply(action)

    def _check_all_trees(self, command: old.RetentionTick) -> dict[str, Any]:
        policies = self._retention.policies
        waits_ms, full = self._retention.expiry.advance(policies.all())
        soonest = sorted((wait_ms, tree) for tree, wait_ms in waits_ms)
        value = {
            "due": [tree for wait_ms, tree in soonest[: command.most] if wait_ms <= 0],
            "wait_ms": max(0, soonest[0][0]) if soonest else TICK_MS,
        }
        if policies.is_level_7 and full:
            value["full"] = full
        return value

    def _issue_code(self, command: old.ShareLinkCodeIssue) -> dict[str, Any]:
        self._unlocking.issue(
            ShareLinkCodeSend(command.link, command.member, command.address, command.email, command.code_hash)
        )
        return {}

    def _set_verdict(self, command: old.As2Verdict) -> dict[str, Any]:
        messages = self._as2.messages
        message = messages.get(command.message)
        if message is None or message.direction != OUT or command.state not in (*DELIVERED, FAILED):
            raise Refuse(Code.NOT_FOUND, "there is no such outgoing message")
        if message.mic != command.mic:
            raise Refuse(Code.STALE_COMMAND, "the message was sent again with another MIC")
        if message.state not in DELIVERED or (message.state, command.state) == (SENT, CONFIRMED):
            message = messages.set_state(message, command.state, command.detail, command.mdn)
            self._as2.awaited.settle(message)
        return {"state": message.state}
