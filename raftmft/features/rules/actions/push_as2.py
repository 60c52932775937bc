"""The action `push` for an AS2 connection. A child process writes and posts the message (outbound/as2/sender.py).

The Message-ID is derived from the event, the connection and the file. It is therefore the same in each attempt, on each
member, after a restore and wherever the push is in its rule, and the partner can recognize a repeat. It also stays the
same if new settings change the MIC: a partner that has the first version then causes an error, where a new ID would
silently deliver it twice. Only a refusal ends an ID (core/as2/sending.py), and the next one is derived from it.

A message replaces no file, so none is skipped in favor of a newer one, as corrections.py does for other pushes.
"""

from __future__ import annotations

import hashlib
import json
import posixpath
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from dataclasses import asdict
from typing import Any

import trio

from raftmft.core.as2.commands import As2Await, As2Sending
from raftmft.core.as2.messages import AWAITING, DELIVERED, MESSAGE_LABEL, OUT, REFUSED, SENT, UNKNOWN, As2Message
from raftmft.core.as2.terms import Terms
from raftmft.core.command import Proof
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import text_of
from raftmft.core.rules.events import Event
from raftmft.core.rules.file_lists import MADE_AT
from raftmft.errors import RaftmftError
from raftmft.features.connections import as2, specs
from raftmft.features.connections.probe import safe_text
from raftmft.features.rules.actions import push_pool
from raftmft.features.rules.actions.base import ActionJob, Facts, Options
from raftmft.features.rules.actions.push import remote_path
from raftmft.node.egress.answers import without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.epoch import Epoch
from raftmft.outbound.as2.result import Result
from raftmft.outbound.push_link import Fault
from raftmft.outbound.remote.endpoint import Endpoint

COMMIT_AGAIN_S = 1.0
MAX_LABELED_NAME_CHARS = 160
_SENDER = "raftmft.outbound.as2.sender"


def terms_of(options: Options, machine: Machine) -> Terms | None:
    """Returns the terms of a push's connection if that is an AS2 connection."""
    connection = machine.connections.get(options["connection"]) if options["connection"] else None
    return Terms.of(connection.spec) if connection and connection.spec.get("as2_partner") else None


def message_name(options: Options, facts: Facts) -> str:
    """Returns the file name that the partner sees. Raises Failed."""
    return text_of(posixpath.basename(remote_path(options["to"], facts))).replace("\\", "_")


class As2Push:
    """One attempt to send the file of an event, which is the result of the step `result`, or with 0 the source."""

    def __init__(self, epoch: Epoch, vault: specs.Opener, terms: Terms, event: Event, result: int, label: str) -> None:
        self._epoch = epoch
        self._vault = vault
        self._terms = terms
        self._event = event
        self._result = result
        self._label = label
        self._begun: As2Message | None = None

    async def perform(self, options: Options, job: ActionJob) -> str:
        """Implements `ActionKind.perform`. If an asynchronous MDN is to follow, this ends the event's turn."""
        subject = f"connection {options['connection']}"
        messages = job.machine.as2.messages
        name = message_name(options, job.facts)
        event = self._event
        file = job.machine.events.with_result(event, self._result) or event
        origin = json.dumps([event.facts["key"], event.facts["index"], options["connection"], file.item, name])
        try:
            sender = as2.order_of(self._terms, job.machine, self._vault)
            endpoint = await job.endpoint(options["connection"])
        except Failed as failure:
            failure.unavailable = not failure.final
            raise
        ids = (sender["agreement"]["our_id"], sender["agreement"]["their_id"], _message_id(origin))
        # The step's last message counts even if a changed rule now gives the file another name.
        resumed = job.progress and messages.find(OUT, *ids[:2], json.loads(job.progress)[0])
        if resumed:
            ids = (*ids[:2], resumed.message_id)
        while message := messages.find(OUT, *ids):
            if message.outcome == UNKNOWN:
                message = await self._review(subject, message, file, sender["agreement"], endpoint, job)
            if message.state in DELIVERED:
                return _answer(message) if resumed else _checked_answer(message, file)
            if message.outcome != REFUSED:
                break
            ids = (*ids[:2], _message_id(ids[2]))
        order = {"sender": sender, "endpoint": asdict(endpoint), "message_id": f"<{ids[2]}>", "name": name}
        result = await self._run(subject, order, ids, endpoint, job)
        if self._begun and result.fault != Fault.LOGIN:
            job.connected()
        if self._begun and result.state == AWAITING:
            await self._epoch.value(
                As2Await(event.id, event.turn, self._begun.id, 1000 * self._terms.wait_s, self._label, self._result)
            )
            return ""
        if self._begun:
            await self._commit(result, self._begun, endpoint)
        detail = safe_text(result.detail, endpoint)
        if message := messages.find(OUT, *ids):
            if message.state in DELIVERED:
                return _checked_answer(message, file)
            detail = message._replace(detail=detail).explanation
        raise Failed(
            f"{subject}: {detail}",
            final=result.fault == Fault.FINAL,
            retry_after_s=result.retry_after_s,
            unavailable=result.fault == Fault.SERVER,
            login_refused=result.fault == Fault.LOGIN,
        )

    async def _review(
        self,
        subject: str,
        message: As2Message,
        file: Event,
        agreement: dict[str, Any],
        endpoint: Endpoint,
        job: ActionJob,
    ) -> As2Message:
        """Judges the kept MDNs again. Raises Failed if the outcome stays unknown, and a repeat could do harm."""
        from raftmft.outbound.as2.verdicts import judged  # only a node that needs them loads the parsers

        messages = job.machine.as2.messages
        trust = (self._terms, agreement["their_certificates"], agreement["legacy_algorithms"])
        obstacle = "" if _carries(message, file) else "the partner may have another version of this file"
        for data in messages.receipts(message).values():
            result = await trio.to_thread.run_sync(judged, data, message.message_id, message.mic, *trust)
            await self._commit(result, message, endpoint)
            if result.forbids_repeat:
                obstacle = safe_text(result.detail, endpoint)
        message = messages.get(message.id) or message
        if obstacle and message.outcome == UNKNOWN and message.state != SENT:
            raise Failed(f"{subject}: {message._replace(detail=obstacle).explanation}", final=True)
        return message

    async def _run(
        self, account: str, order: dict[str, Any], ids: tuple[str, str, str], endpoint: Endpoint, job: ActionJob
    ) -> Result:
        """Serves the requests of a kept or a new process. Raises RaftmftError."""
        pool = push_pool.current()
        event = self._event
        async with aclosing(_twice(job)) as content, pool.borrowed(account, _SENDER, endpoint.client_modules) as child:
            child.on_wait = job.progressed
            answer: object = order
            while True:
                match await child.ask(answer):
                    case ["read"]:
                        answer = await anext(content)
                    case ["begin", mic, head, certificate, signature]:
                        signed = Proof(head, certificate, signature, is_base64=self._terms.base64)
                        begun = await self._epoch.value(
                            As2Sending(
                                event.id,
                                event.turn,
                                event.member,
                                self._result,
                                self._terms.partner,
                                *ids,
                                mic,
                                order["name"],
                                self._terms.protection,
                                signed,
                            )
                        )
                        self._begun, answer = job.machine.as2.messages.get(begun["message"]), begun["state"]
                        if not endpoint.user:  # only the reply shows whether a login is accepted
                            job.connected()
                    case ["end", *fields]:
                        return Result(*fields)

    async def _commit(self, result: Result, message: As2Message, endpoint: Endpoint) -> None:
        """Waits out an election, because the MDN for a repeat may prove less than this one."""
        reason = without_secrets(result.reason, (endpoint.password, endpoint.passphrase))
        result = result._replace(detail=safe_text(result.detail, endpoint), reason=reason)
        while True:
            with suppress(RaftmftError):
                await self._epoch.execute(result.command(message))
                return
            await trio.sleep(COMMIT_AGAIN_S)


async def _twice(job: ActionJob) -> AsyncGenerator[bytes]:
    for _ in range(2):
        async with aclosing(job.content()) as pieces:
            async for piece in pieces:
                if piece:
                    yield piece
        yield b""


def _message_id(origin: str) -> str:
    return f"{hashlib.sha256(origin.encode()).hexdigest()[:32]}@raftmft"


def _carries(message: As2Message, file: Event) -> bool:
    """A private result is rebuilt for a retry. It is still the same file, although encryption changes its bytes."""
    is_rebuilt = not file.file and file.facts.get(MADE_AT, message.id) < message.id
    return is_rebuilt or (message.size_bytes, message.digest) == (file.size, file.facts["digest"])


def _checked_answer(message: As2Message, file: Event) -> str:
    if not _carries(message, file):
        raise Failed(
            f"{MESSAGE_LABEL}{message.id} has already delivered another version of this file; to send this "
            "one too, give it another name with to=, or run raftmft transfer resend",
            final=True,
        )
    return _answer(message)


def _answer(message: As2Message) -> str:
    return f"{MESSAGE_LABEL}{message.id} was {message.state}" + (message.detail and f": {message.explanation}")
