"""The node's part of core/rules/corrections: claims the place of a push, and withholds notifications."""

from __future__ import annotations

import posixpath
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import asdict, replace

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.corrections.commands import PushClaim
from raftmft.core.rules.corrections.deliveries import place_of
from raftmft.core.rules.events import Event
from raftmft.features.connections import endpoints, urls
from raftmft.features.rules import specs
from raftmft.features.rules.actions.base import ActionJob, Options, is_yes
from raftmft.features.rules.actions.push import remote_path
from raftmft.features.rules.inputs import has_result
from raftmft.node.egress import allowed_addresses, credential_programs
from raftmft.node.egress.errors import Failed, TargetTaken
from raftmft.node.runtime import children
from raftmft.node.runtime.epoch import Epoch
from raftmft.outbound.push_link import PushStage, parsed_progress, shown
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.endpoint import BUCKETS, S3, SFTP, Endpoint
from raftmft.outbound.sftp.pins import pins_in

NOTIFICATIONS = ("webhook", "mail", "amqp", "kafka", "command")
MAX_WAIT_S = 10
"""How long an attempt waits for another push to the same place, before it leaves that to its retry."""
LOOK_EVERY_S = 0.05
MAX_REMOVAL_S = 30
_REMOVER = "raftmft.outbound.push.leftovers"


def is_withheld(machine: Machine, event: Event) -> bool:
    """Returns whether the event's next action would announce a delivery that was skipped. A superseded result does
    not count if another step has taken it further.
    """
    if not (skipped := machine.skips.undelivered_steps(event.id)):
        return False
    spec = machine.rules.spec_of(event.version)
    name, _, options = specs.opened(spec["actions"][event.step])
    taken = {
        source
        for action, source in zip(spec["actions"][: event.step], specs.inputs_of(spec), strict=False)
        if specs.opened(action)[0] != "delete"
    }
    return name in NOTIFICATIONS and not has_result(name, options) and not taken.issuperset(skipped)


def remote_place(server: Endpoint, target: bytes) -> bytes:
    """Returns the same key for all connections that lead to one path. Each account may have a root of its own.

    Relative paths are assumed to begin at / or /home/USER. If that is wrong, a file is at worst reported as superseded.
    """
    path = posixpath.normpath(checks.joined(checks.directory_of(server), target))
    account = server.bucket if server.kind == S3 else "/".join(filter(None, (server.user, server.bucket)))
    path = path.removeprefix(f"/home/{server.user}/".encode()).lstrip(b"/")
    return place_of(server.kind, server.host.lower().rstrip("."), server.port, account, path.hex())


def server_of(options: Options, machine: Machine) -> Endpoint:
    """Returns the server of a push, without its addresses or a connection's secrets. Raises Failed."""
    if options["connection"]:
        return urls.server_of(endpoints.known(options["connection"], machine).spec)
    host, port = allowed_addresses.server_of(options["server"], 22)
    user, password, key, passphrase = (
        options[name].rstrip("\r\n") for name in ("user", "password", "key", "passphrase")
    )
    return Endpoint(
        kind=SFTP,
        host=host,
        port=port,
        addresses=[],
        user=user,
        password=password,
        key=key,
        passphrase=passphrase,
        host_keys=pins_in(options["host_key"]),
        allows_ssh_rsa=is_yes(options, "ssh_rsa"),
    )


class _Superseded(Failed):
    """The claim has ended the turn."""


async def push_in_order(
    perform: Callable[[Options, ActionJob], Awaitable[str | None]],
    epoch: Epoch,
    file: Event,
    result: int,
    label: str,
    options: Options,
    job: ActionJob,
) -> str | None:
    """Performs a push unless its file is superseded, which ends the turn. Raises Failed or RaftmftError.

    The claim is the entry that saves the stage CLOSING. It needs an entry of its own only if the push overwrites in
    place, or if an earlier attempt has reached that stage.
    """
    guard = _Guard(epoch, file, result, label, options, job)
    stage = parsed_progress(job.progress).stage
    try:
        if stage == PushStage.CLOSING or (stage != PushStage.DELIVERED and guard.must_claim_first()):
            await guard.claim(is_sent=stage == PushStage.CLOSING)
            if not (job.machine.events.get(file.id) or file).progress:  # another push has written there meanwhile
                job = replace(job, progress="")
        if guard.rival:
            options = {**options, "overwrite": "no"}
        answer = await perform(options, replace(job, save_progress=guard.save))
    except _Superseded:
        await guard.remove([guard.temporary] if guard.temporary else [])
        return None
    except TargetTaken:
        if guard.rival:
            reason, is_final = guard.rival
            raise Failed(f"{shown(guard.target)}: {reason}", final=is_final) from None
        raise
    if not guard.has_claimed:  # the file was already there
        await guard.claim(is_sent=True, replaces=False)
    return answer


class _Guard:
    """The claims of one attempt. `temporary` is its latest temporary file or multipart upload.

    If the place may have a `rival` (core/rules/corrections/sources.py), the attempt does not overwrite.
    """

    def __init__(self, epoch: Epoch, file: Event, result: int, label: str, options: Options, job: ActionJob) -> None:
        self._epoch = epoch
        self._file = file
        self._options = options
        self._job = job
        self._server = server_of(options, job.machine)
        self.target = remote_path(options["to"], job.facts)
        place = remote_place(self._server, self.target)
        claims = job.machine.claims
        replaces = is_yes(options, "overwrite")
        self.rival = claims.rival(file, place) if replaces and not claims.may_be_outdated(file, place) else None
        self._command = PushClaim(file.id, file.turn, file.member, place, replaces and not self.rival, label, result)
        self.temporary = parsed_progress(job.progress).temporary
        self.has_claimed = False
        self._is_refused = False

    def must_claim_first(self) -> bool:
        """Returns whether the first write would change the target, or the claim is going to be refused anyway."""
        is_in_place = self._server.kind not in BUCKETS and not is_yes(self._options, "temporary")
        return self._command.replaces and (
            is_in_place or self._job.machine.claims.may_be_outdated(self._file, self._command.place)
        )

    async def save(self, text: str) -> None:
        """Replaces `ActionJob.save_progress`."""
        progress = parsed_progress(text)
        self.temporary = progress.temporary or self.temporary
        if progress.stage != PushStage.CLOSING:
            await self._job.save_progress(text)
        elif not self._is_refused:
            await self._check_wanted()
            await self.claim(f"push {text}", is_sent=True)

    async def _check_wanted(self) -> None:
        """Raises Failed if the rule no longer asks for this push, and its file cannot have appeared yet."""
        if self.has_claimed or self._job.machine.following.is_wanted(self._file):
            return
        self._is_refused = True
        await self.remove([self.temporary] if self.temporary else [])
        raise Failed("the push was canceled, because its rule was changed or disabled")

    async def claim(self, progress: str = "", *, is_sent: bool, replaces: bool = True) -> None:
        """Returns when the push may change the target. Raises Failed or RaftmftError."""
        replaces = replaces and self._command.replaces
        claims = self._job.machine.claims
        command = replace(
            self._command,
            progress=progress,
            is_sent=is_sent,
            replaces=replaces,
            temporary=self.temporary if replaces else "",
        )
        deadline = trio.current_time() + MAX_WAIT_S

        def must_wait() -> bool:
            return trio.current_time() < deadline and claims.holder(self._file, command.place) is not None

        while True:
            while must_wait():
                await trio.sleep(LOOK_EVERY_S)
            value = await self._epoch.value(command)
            if not value.get("again") and not (value.get("is_held") and trio.current_time() < deadline):
                break
        if "leftovers" not in value:
            self._is_refused = True
            raise Failed(value["error"], final=value["final"]) if "error" in value else _Superseded("superseded")
        self.has_claimed = True
        await self.remove(value["leftovers"])

    async def remove(self, names: list[str]) -> None:
        """Tries to remove temporary files beside the target, or its multipart uploads."""
        if not names:
            return
        job = self._job
        connection = self._options["connection"]
        with trio.move_on_after(MAX_REMOVAL_S), suppress(Failed, children.ChildFailed):
            server = await (
                job.endpoint(connection) if connection else endpoints.resolved(self._server, job.machine, job.settings)
            )
            target = self.target.removeprefix(b"./") if server.kind in BUCKETS else self.target
            async with await children.fork("push", _REMOVER, server.client_modules, mount=server.root) as child:
                child.answers = credential_programs.answers(job.machine, job.settings)
                await child.ask(asdict(server), target, names)
