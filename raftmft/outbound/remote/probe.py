"""A process that tests a connection step by step. It writes nothing on the server.

The node sends an Endpoint, and optionally whether to log in. The process answers with a map:

    ok          whether all steps passed
    passed      a list with the `step` and a `detail` of each step that passed
    failed      null, or the `step` that failed, and a `text` with its cause and the next step
    presented   the fingerprint of a host key or certificate that was not trusted, or ""
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from itertools import islice

from raftmft.child.link import ChildLink
from raftmft.outbound.remote import as2, clients
from raftmft.outbound.remote.base import ConnectionStep, FileError, OnPassed, RemoteEntry, RemoteError, Truncated
from raftmft.outbound.remote.dialing import NO_FINGERPRINT
from raftmft.outbound.remote.endpoint import AS2, DIRECTORY, SFTP, Endpoint
from raftmft.text.display import clipped, counted

MAX_PROBE_S = 55.0
MAX_COUNTED_ENTRIES = 100
Trial = Callable[[Endpoint, socket.socket, OnPassed], None]
"""The steps that follow the connection to an AS2 server (outbound/as2/trial.py)."""


def probe(
    endpoint: Endpoint, logs_in: bool = True, trial: Trial | None = None, *, max_probe_s: float = MAX_PROBE_S
) -> dict[str, object]:
    """Returns the result. After `max_probe_s`, it leaves the attempt behind in its thread."""
    passed: dict[ConnectionStep, str] = {}
    outcomes: list[RemoteError | None] = []

    def attempt() -> None:
        try:
            _try_steps(endpoint, passed, logs_in, trial)
            outcomes.append(None)
        except RemoteError as error:
            outcomes.append(error)
            if error.step == ConnectionStep.VERIFY and not error.presented and endpoint.kind != SFTP:
                error.presented = _fingerprint_of(endpoint)

    thread = threading.Thread(target=attempt, daemon=True)
    thread.start()
    thread.join(max_probe_s)
    assert outcomes or thread.is_alive(), "the probe has crashed"
    details = dict(passed)
    steps = [step for step in endpoint.steps if step != ConnectionStep.RESOLVE]
    next_step = next((step for step in steps if step not in details), steps[-1])
    error = (
        outcomes[0]
        if outcomes
        else RemoteError(
            next_step, f"the server did not answer within {max_probe_s:.0f} s; check the server and the firewalls"
        )
    )
    failed = None
    if error:
        is_in_order = isinstance(error, FileError) or endpoint.kind == DIRECTORY
        failed = {"step": next_step if is_in_order else error.step, "text": clipped(str(error), 400)}
    return {
        "ok": error is None,
        "passed": [
            {"step": step, "detail": clipped(details[step])}
            for step in steps
            if step in details and not (failed and step == failed["step"])
        ],
        "failed": failed,
        "presented": error.presented if error else "",
    }


def _try_steps(endpoint: Endpoint, passed: dict[ConnectionStep, str], logs_in: bool, trial: Trial | None) -> None:
    def on_passed(step: ConnectionStep, detail: str) -> None:
        passed[step] = detail
        if step == ConnectionStep.VERIFY and not logs_in:
            raise RemoteError(ConnectionStep.LOGIN, "it was not attempted")

    if endpoint.kind == AS2:
        with as2.Connector().connect(endpoint, on_passed) as sock:
            if trial:
                trial(endpoint, sock, on_passed)
        return
    entries: list[RemoteEntry] = []
    warning = ""
    with closing(clients.connect(endpoint, on_passed)) as remote:
        passed[ConnectionStep.DIRECTORY] = remote.check_directory()
        try:
            for entry in islice(remote.entries(b""), MAX_COUNTED_ENTRIES + 1):
                entries.append(entry)
        except Truncated as error:
            if not entries:
                raise
            warning = f", but {error}"
    passed[ConnectionStep.LIST] = _summary(entries) + warning


def _summary(entries: list[RemoteEntry]) -> str:
    if len(entries) > MAX_COUNTED_ENTRIES:
        return f"more than {MAX_COUNTED_ENTRIES} entries"
    usable = [entry for entry in entries if not entry.left_out]
    directories = sum(entry.is_directory for entry in usable)
    counts = f"{counted(len(usable) - directories, 'file')} and {counted(directories, 'directory', 'directories')}"
    others = len(entries) - len(usable)
    return counts + (f", and {counted(others, 'entry', 'entries')} that jobs leave out" if others else "")


def _fingerprint_of(endpoint: Endpoint) -> str:
    """A failed verification does not reveal the certificate. A pin that matches none does, and sends no credentials."""
    anonymous = replace(
        endpoint, ca="", fingerprints=[NO_FINGERPRINT], user="", password="", client_certificate="", client_id=""
    )
    try:
        (as2.Connector() if endpoint.kind == AS2 else clients).connect(anonymous).close()
    except RemoteError as error:
        return error.presented
    return ""


def main(node: ChildLink) -> None:
    """Tests the endpoint that the node sends."""
    fields, *options = node.receive()
    node.send(probe(Endpoint(**fields), *options))
