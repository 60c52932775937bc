"""The action `push`: uploads the file to another server, using a child process.

It either names a connection (outbound/push/main.py), or describes an SFTP server itself (outbound/sftp/main.py).
For an AS2 connection, push_as2.py performs it.

The process of an earlier push is used if there is one (push_pool.py). Its connection may have been dropped, or have
reached a limit of the server. So if it fails, a new process continues at once, exactly as the next attempt would.
"""

from __future__ import annotations

import hashlib
import json
import math
import posixpath
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack, aclosing, suppress
from dataclasses import asdict, fields
from functools import partial
from typing import Any

import trio

from raftmft.core.names import bytes_of, text_of
from raftmft.core.options import HOSTS_KEY
from raftmft.core.rules.destinations.names import CONNECTION as CONNECTION_PREFIX
from raftmft.core.rules.file_lists import SUBDIRECTORY
from raftmft.errors import RaftmftError
from raftmft.features.connections.probe import probe, safe_text
from raftmft.features.rules.actions import push_ahead, push_pool
from raftmft.features.rules.actions.base import (
    ActionJob,
    ActionKind,
    Facts,
    Invalid,
    Options,
    UnknownHostKey,
    about,
    check_template,
    fill,
    is_yes,
    with_file_name,
)
from raftmft.features.rules.actions.forms import CONNECTION, FILE, FLAG, Form, Input
from raftmft.node.egress import allowed_addresses, credential_programs, proxies
from raftmft.node.egress.errors import Failed, TargetTaken
from raftmft.node.runtime import children
from raftmft.outbound.push_link import Fault, PushStage, parsed_progress
from raftmft.outbound.remote.endpoint import AS2, BUCKETS, DIRECTORY, SFTP, Endpoint
from raftmft.outbound.sftp.link import Login
from raftmft.outbound.sftp.pins import pins_in
from raftmft.text.amounts import duration_of

TIMEOUT_S = 600
MAX_LAST_SAVE_S = 5
_PUSHER = "raftmft.outbound.sftp.main"
_CONNECTION_PUSHER = "raftmft.outbound.push.main"
_PROBE = "raftmft.outbound.sftp.probe"
_LOGIN = "raftmft.outbound.sftp.login"
_SERVER_OPTIONS = ("server", "user", "host_key", "key", "passphrase", "password", "ssh_rsa")
"""The options that a connection replaces."""
_PATH_FACTS = frozenset({"path", "file", "before", "name", "stem", "sent_name", SUBDIRECTORY})
NO_PIN = "SHA256:" + "A" * 43
"""A fingerprint that matches no key. A test uses it to learn the server's host key, and sends no credentials."""


def remote_path(template: str, facts: Facts) -> bytes:
    """Returns the remote path, with the original bytes of file names.

    Only {{path}}, {{file}} and {{before}} can insert slashes. No fact can lead to a parent directory, to the root or to
    another user's home.
    """
    names = {SUBDIRECTORY: "", **facts}
    for name in names.keys() - _PATH_FACTS:
        if name in template:
            names[name] = str(names[name]).replace("/", "_").replace("\\", "_")
    path = bytes_of(fill(with_file_name(template, facts), names, lambda text: text or "_"))
    steps = [step for step in path.replace(b"\\", b"_").split(b"/") if step]  # On Windows, a backslash is a separator.
    if not steps or {b".", b".."} & set(steps):
        raise Failed(f"{text_of(path)} contains a name that consists only of dots; change to=", final=True)
    return (b"/" if template.startswith("/") else b"./" * steps[0].startswith(b"~")) + b"/".join(steps)


def _check(options: Options) -> None:
    if not options["connection"]:
        with about("server"):
            allowed_addresses.server_of(options["server"], 22)
    for name in ("overwrite", "temporary", "ssh_rsa"):
        is_yes(options, name)
    check_template(to := options["to"])
    if not to or "\\" in to or {".", ".."} & set(to.split("/")):
        raise Invalid(
            "to must be a path on the server, like in/ or /in/{{date}}/{{name}}, without . or .. or backslashes", "to"
        )
    if options["connection"]:
        return
    if not pins_in(options["host_key"]):
        raise Invalid(
            "host_key must be the server's public key, as ssh-keyscan prints it, or its SHA256: fingerprint", "host_key"
        )
    if not options["key"] and not options["password"]:
        raise Invalid("give key=@FILE or password=@FILE to log in with", "key")
    if options["key"] and "PRIVATE KEY-----" not in options["key"]:
        raise Invalid(
            "key is not a private key in OpenSSH or PEM format; give the file without .pub as key=@FILE", "key"
        )


def _server(options: Options) -> str:
    """With a connection, `server` is the description that features/connections/endpoints.py has added."""
    if name := options["connection"]:
        return f"{options['server']} (connection {name})" if options["server"] else f"connection {name}"
    return f"{options['user']}@{options['server']}"


def _describe(options: Options, facts: Facts) -> str:
    return f"push {facts['file']} to {text_of(remote_path(options['to'], facts))} at {_server(options)}"


class _Link:
    """Serves the requests of the push process, which outbound/push_link.py describes.

    `work_ahead` is called with a process that has delivered the file.
    """

    def __init__(self, job: ActionJob, work_ahead: Callable[[push_pool.Pusher], Awaitable[None]]) -> None:
        self._work_ahead = work_ahead
        self.is_delivered = False
        self._logging_in = ExitStack()
        self._job = job
        self._latest = job.progress
        self._saved: str | None = job.progress

    async def run(
        self, pusher: push_pool.Pusher, order: dict[str, object], first_answer_s: float = math.inf
    ) -> tuple[str, str]:
        """Has a process carry out the order, and then releases or kills it. Returns its error or "", and the Fault.

        Raises ChildFailed, RaftmftError if progress that must be saved was not, and what reading the content raises.
        """
        child = pusher.child
        child.answers = credential_programs.answers(self._job.machine, self._job.settings)
        child.on_wait = self._job.progressed
        reason = "the server does not answer"
        fault = str(Fault.SERVER)
        pusher.ahead.pop(str(order["scope"]), None)
        order = order | {"progress": self._latest, "next_target": push_ahead.next_target(pusher, str(order["target"]))}
        async with AsyncExitStack() as unless_released:
            unless_released.push_async_callback(pusher.abort)
            with trio.move_on_after(first_answer_s) as first_answer:
                await child.send(order)
                reason, fault = await self._serve(pusher, first_answer)
            if not fault:
                await self._work_ahead(pusher)
                unless_released.pop_all()
                await push_pool.current().release(pusher)
        return reason, fault

    async def run_again(
        self,
        start: Callable[[], Awaitable[push_pool.Pusher]],
        order: dict[str, object],
        shared: push_pool.Reconnection,
        began_s: float,
    ) -> tuple[str, str]:
        """Like `run` with a new process, unless the login of another push has failed since `began_s`."""
        await shared.lock.acquire()
        with self._logging_in:
            self._logging_in.callback(shared.lock.release)
            if shared.failed_s > began_s:
                return shared.failure
            reason, fault = await self.run(await start(), order)
            is_logged_in = shared.lock.statistics().owner is not trio.lowlevel.current_task()
            if fault in (Fault.LOGIN, Fault.SERVER) and not is_logged_in:
                shared.failure = (reason, fault)
                shared.failed_s = trio.current_time()
            return reason, fault

    async def _serve(self, pusher: push_pool.Pusher, first_answer: trio.CancelScope) -> tuple[str, str]:
        child = pusher.child
        while True:
            async with aclosing(self._job.content()) as content:
                while (request := await pusher.receive()) != ["rewind"]:
                    match request:
                        case ["end", error, fault]:
                            return error, fault
                        case ["alive"]:
                            first_answer.deadline = math.inf
                            self._logging_in.close()
                            self._job.connected()
                        case ["read"]:
                            await child.send(await _next_piece(content))
                        case ["save", progress]:
                            self._saved = None  # each commit also shows that this attempt may continue
                            await self.save(progress)
                            self._latest = progress
                            await child.send(b"")
                        case ["checkpoint", progress]:
                            self._latest = progress
                            with suppress(RaftmftError):
                                await self.save(progress)
                        case ["note" | "done" as kind, progress]:
                            self._latest = progress
                            self.is_delivered = kind == "done"

    async def save(self, progress: str) -> None:
        """Commits the progress unless it is unchanged. Raises RaftmftError."""
        if progress != self._saved:
            self._saved = None  # if the commit fails, its outcome is unknown
            await self._job.save_progress(progress)
            self._saved = progress

    async def save_for_next_attempt(self) -> None:
        """Tries to commit the latest progress, even if the action has timed out."""
        with trio.move_on_after(MAX_LAST_SAVE_S, shield=True), suppress(RaftmftError):
            await self.save(self._latest)


async def _next_piece(content: AsyncGenerator[bytes]) -> bytes:
    async for piece in content:
        if piece:
            return piece
    return b""


def _hashed(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


def _placement(options: Options, endpoint: Endpoint | None, job: ActionJob) -> dict[str, Any]:
    """Returns the fields that both kinds of order have. Saved progress applies only to the same server."""
    server = endpoint.place if endpoint else [*allowed_addresses.server_of(options["server"], 22), options["user"]]
    path = remote_path(options["to"], job.facts)
    if endpoint and endpoint.kind in BUCKETS:
        path = path.removeprefix(b"./")  # it guards a leading ~, which means nothing in a key
    target = path.hex()
    is_temporary = is_yes(options, "temporary")
    scope = _hashed(json.dumps([job.key, *server, target, is_temporary]))
    return {
        "target": target,
        "overwrite": is_yes(options, "overwrite"),
        "temporary": f".raftmft-{_hashed(f'{job.key} {job.settings.name}')}.part" if is_temporary else "",
        "backup": f".raftmft-{scope}.old.part",
        "scope": scope,
        "progress": job.progress,
        "timeout_s": duration_of(options.get("timeout", f"{TIMEOUT_S}s")),
    }


async def _order(options: Options, job: ActionJob) -> dict[str, object]:
    """Returns the fields of an Order (outbound/sftp/link.py)."""
    host, port = allowed_addresses.server_of(options["server"], 22)
    route = await proxies.route(job.machine, job.settings, host, port)
    return {
        **_placement(options, None, job),
        "addresses": route.addresses,
        "proxy": route.proxy,
        "host": host,
        "port": port,
        "pins": pins_in(options["host_key"]),
        "ssh_rsa": is_yes(options, "ssh_rsa"),
        **{name: options[name].rstrip("\r\n") for name in ("user", "password", "key", "passphrase")},
    }


def _connection_order(options: Options, job: ActionJob, endpoint: Endpoint) -> dict[str, object]:
    """Returns the order for outbound/push/main.py."""
    return {**_placement(options, endpoint, job), "endpoint": asdict(endpoint), "size": job.facts["size"]}


async def _start(endpoint: Endpoint | None) -> children.Child:
    if endpoint is None:
        return await children.fork("push", _PUSHER, [_LOGIN])
    module = "bucket" if endpoint.kind in BUCKETS else endpoint.kind
    delivery = _PUSHER if endpoint.kind == SFTP else f"raftmft.outbound.push.{module}"
    return await children.fork("push", _CONNECTION_PUSHER, [*endpoint.client_modules, delivery], mount=endpoint.root)


def _account_and_key(job: ActionJob, endpoint: Endpoint | None, order: dict[str, Any]) -> tuple[str, str]:
    """Returns the account whose sessions a server may limit, and a hash of all that a login depends on."""
    login: dict[str, Any] = (
        dict(order["endpoint"]) if endpoint else {one.name: order.get(one.name) for one in fields(Login)}
    )
    kind = endpoint.kind if endpoint else SFTP
    login["addresses"] = [] if kind in BUCKETS else sorted(login["addresses"])  # they differ in each DNS answer
    if kind == SFTP:
        login["directory"] = ""  # it is only a part of each path
    key = _hashed(json.dumps([login, sorted(job.machine.options.get(HOSTS_KEY))]))
    return key if kind in (*BUCKETS, DIRECTORY) else f"{login['user']}@{login['host']}:{login['port']}", key


async def _work_ahead(options: Options, job: ActionJob, endpoint: Endpoint | None, pusher: push_pool.Pusher) -> None:
    """Only SFTP needs no further connection for this, so the others do not if the number of those is limited."""
    kind = endpoint.kind if endpoint else SFTP
    if job.queue is None or kind == DIRECTORY or not (kind in BUCKETS or is_yes(options, "temporary")):
        return
    if kind == SFTP or not job.machine.events.destinations.limit(CONNECTION_PREFIX + options["connection"]):
        await push_ahead.work_ahead(job, partial(_placement, options, endpoint), kind, pusher)


async def _deliver(
    link: _Link, job: ActionJob, endpoint: Endpoint | None, order: dict[str, object], account: str, key: str
) -> tuple[str, str]:
    """Like `_Link.run`, with a kept process or a new one."""

    async def start() -> push_pool.Pusher:
        await pool.wait_for_extra_sessions(account)
        return push_pool.Pusher(account, key, await _start(endpoint))

    pool = push_pool.current()
    scope = str(order["scope"])
    is_mount = endpoint is not None and endpoint.kind == DIRECTORY  # a second process would only hang as well
    is_resumed = scope in job.progress  # a session at its limit could hide what the last attempt left
    if is_resumed and job.queue:  # otherwise a changed rule may push other content than was written ahead
        is_resumed = parsed_progress(job.progress).stage != PushStage.AHEAD
    kept = pool.take(account, scope)
    if kept and (kept.key != key or is_resumed):
        await kept.log_out()
    elif kept:
        shared = pool.reconnections.setdefault(key, push_pool.Reconnection())
        began_s = trio.current_time()
        with suppress(children.ChildFailed):
            if is_mount:
                return await link.run(kept, order)
            job.connected()
            first_answer_s = pool.first_answer_s + kept.bytes_ahead / push_pool.MIN_BYTES_PER_S
            reason, fault = await link.run(kept, order | {"is_reused": True}, first_answer_s)
            if link.is_delivered or fault in (Fault.FINAL, Fault.LOGIN):
                return reason, fault
        await link.save_for_next_attempt()
        if endpoint is None or endpoint.kind not in (*BUCKETS, DIRECTORY):
            return await link.run_again(start, order, shared, began_s)
    return await link.run(await start(), order)


async def _perform(options: Options, job: ActionJob) -> str:
    try:
        endpoint = await job.endpoint(options["connection"]) if options["connection"] else None
        order = _connection_order(options, job, endpoint) if endpoint else await _order(options, job)
    except Failed as failure:
        failure.unavailable = not failure.final  # the server has no allowed address, or the mount is missing
        raise
    link = _Link(job, partial(_work_ahead, options, job, endpoint))
    account, key = _account_and_key(job, endpoint, order)
    running = push_pool.current().running
    running[account] += 1
    try:
        reason, fault = await _deliver(link, job, endpoint, order, account, key)
    except children.ChildFailed as error:
        reason = str(error)
        fault = Fault.FILE
    except BaseException:
        await link.save_for_next_attempt()
        raise
    finally:
        running[account] -= 1
        if not running[account]:
            del running[account]
    if link.is_delivered:
        job.connected()
        return f"stored as {_stored_as(remote_path(options['to'], job.facts), endpoint)}"
    if fault == Fault.FINAL:
        await link.save("")  # so that `event retry` sends the file again
    else:
        await link.save_for_next_attempt()
    text = (
        f"connection {options['connection']}: {safe_text(reason, endpoint)}"
        if endpoint
        else f"{options['server']}: {reason}"
    )
    if fault == Fault.CONFLICT:
        raise TargetTaken(text)
    raise Failed(
        text, final=fault == Fault.FINAL, unavailable=fault == Fault.SERVER, login_refused=fault == Fault.LOGIN
    )


def _stored_as(target: bytes, endpoint: Endpoint | None) -> str:
    path = text_of(target)
    return posixpath.normpath(posixpath.join(endpoint.directory, path)) if endpoint else path


async def _test_connection(options: Options, job: ActionJob) -> str:
    endpoint = await job.endpoint(options["connection"])
    subject = f"connection {options['connection']}"
    findings = await probe(endpoint, job.settings, job.machine)
    if findings.failed:
        raise Failed(f"{subject} fails at the step {findings.failed}: {findings.error}")
    if endpoint.kind == DIRECTORY:
        return f"{subject}: on {job.settings.name}, {findings.passed['directory']}"
    if endpoint.kind == AS2:
        return f"{subject}: reached {options['server']}; raftmft connection test also checks IDs and certificates"
    return f"{subject}: logged in to {options['server']}, and listed the connection's directory"


async def _test(options: Options, job: ActionJob) -> str:
    if options["connection"]:
        return await _test_connection(options, job)
    order = await _order(options, job)
    try:
        async with await children.fork("test", _PROBE, [_LOGIN]) as child:
            has_passed, result, fingerprint = await child.ask(order)
    except children.ChildFailed as error:
        raise Failed(str(error)) from None
    text = f"{options['server']}: {result}"
    if fingerprint and options["host_key"] == NO_PIN:
        text = f"{options['server']} has the host key {fingerprint}; confirm it with the server's operator"
    if not has_passed:
        raise UnknownHostKey(text, fingerprint) if fingerprint else Failed(text)
    return text


FORM = Form(
    "Push to a server",
    "Sends the file to an SFTP, FTPS or AS2 server, a bucket or a mounted directory.",
    {
        "connection": Input(
            "Connection", "A server from the Connections page. Without one, describe an SFTP server here.", CONNECTION
        ),
        "server": Input("Server", "HOST or HOST:PORT.", example="sftp.example.com"),
        "user": Input("User", "Your account on that server."),
        "host_key": Input(
            "Host key",
            "The server's public keys or SHA256: fingerprints. If this is empty, Test shows the server's fingerprint.",
            FILE,
        ),
        "key": Input("Private key", "In OpenSSH or PEM format. Give a key, a password, or both.", FILE),
        "passphrase": Input("Passphrase", "Only if the private key has one."),
        "password": Input("Password", "The password of your account."),
        "to": Input(
            "Remote path",
            "End it with a slash to keep the file's name. Missing directories are created.",
            has_placeholders=True,
        ),
        "overwrite": Input(
            "Replace an existing file", "Otherwise a different file with the same name is never replaced.", FLAG
        ),
        "temporary": Input(
            "Upload under a temporary name",
            "Turn this off if the server does not allow renaming.",
            FLAG,
            is_advanced=True,
        ),
        "ssh_rsa": Input(
            "Allow SHA-1 signatures", "For old servers that support only ssh-rsa.", FLAG, is_advanced=True
        ),
    },
    test="Verifies the server, logs in, and looks at the remote directory. Nothing is written, so the permission to "
    "write is not tested.",
)
KIND = ActionKind(
    {
        "server": None,
        "user": None,
        "host_key": None,
        "key": "",
        "passphrase": "",
        "password": "",
        "to": "{{name}}",
        "overwrite": "no",
        "temporary": "yes",
        "ssh_rsa": "no",
        "connection": "",
    },
    _check,
    _describe,
    _perform,
    secrets=("key", "passphrase", "password"),
    timeout_s=TIMEOUT_S,
    needs_file=True,
    form=FORM,
    test=_test,
    destination=lambda options, _: f"to {_server(options)}",
    replaced_by=dict.fromkeys(_SERVER_OPTIONS, "connection"),
)
