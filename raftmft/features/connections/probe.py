"""Tests a partner's server step by step, in a child process (outbound/remote/probe.py). Nothing is written there."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.features.connections import mounts
from raftmft.node.egress import credential_programs
from raftmft.node.egress.answers import without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.node.runtime import children
from raftmft.outbound.remote.base import ConnectionStep
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.text.display import clipped

MAX_TEXT_CHARS = 500
_PROBE = "raftmft.outbound.remote.probe"
_AS2_TRIAL = "raftmft.outbound.as2.trial"


@dataclass(frozen=True, slots=True)
class Findings:
    """`passed` maps each step that succeeded to a detail. `failed` is the step that failed with `error`, or "".

    `presented` is the fingerprint of a host key or certificate that was not trusted. The findings of a member that does
    not allow a directory, or is down, are not `is_applicable`.
    """

    passed: dict[str, str] = field(default_factory=dict)
    failed: str = ""
    error: str = ""
    presented: str = ""
    is_applicable: bool = True


async def probe(
    endpoint: Endpoint,
    settings: Settings | None = None,
    machine: Machine | None = None,
    *,
    logs_in: bool = True,
    trial: dict[str, Any] | None = None,
) -> Findings:
    """Logs in and lists the endpoint's directory. The caller limits the time. Raises Failed if the process fails.

    An endpoint with an issuer needs `settings` and `machine`. An AS2 server gets a request only with a `trial`.
    """
    module = _AS2_TRIAL if trial else _PROBE
    try:
        async with await children.fork("test", module, endpoint.client_modules, mount=endpoint.root) as child:
            child.answers = credential_programs.answers(machine, settings) if settings else {}
            (result,) = await child.ask(asdict(endpoint), logs_in, trial)
    except children.ChildFailed as error:
        raise Failed(str(error)) from None
    failure = result["failed"] or {"step": "", "text": ""}
    return Findings(
        {one["step"]: safe_text(one["detail"], endpoint) for one in result["passed"]},
        failure["step"],
        safe_text(failure["text"], endpoint),
        result["presented"],
    )


async def probe_directory(endpoint: Endpoint, settings: Settings) -> Findings:
    """Tests a mounted directory on this member, within about a minute."""
    try:
        endpoint = await mounts.mounted(endpoint, settings, is_test=True)
        return await probe(mounts.impatient(endpoint))
    except Failed as error:
        return Findings(
            failed=ConnectionStep.MOUNT.value,
            error=str(error),
            is_applicable=bool(mounts.root_of(endpoint.directory, settings)),
        )


def safe_text(text: str, endpoint: Endpoint) -> str:
    """Returns what a server has said as one line, without the secrets that it may have repeated."""
    hidden = without_secrets(text, (endpoint.password, endpoint.passphrase))
    return clipped(hidden.encode(errors="replace").decode(), MAX_TEXT_CHARS)
