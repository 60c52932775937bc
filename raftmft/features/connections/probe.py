"""Tests a partner's server step by step, in a child process (outbound/remote/probe.py). Nothing is written there."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import asdict, dataclass, field

from raftmft.interpreter import python_command
from raftmft.node.egress import running
from raftmft.node.egress.answers import without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.text.display import clipped

MAX_TEXT_CHARS = 500
_PROBE = python_command("-W", "ignore", "-m", "raftmft.outbound.remote.probe")


@dataclass(frozen=True, slots=True)
class Findings:
    """`passed` maps each step that succeeded to a detail. `failed` is the step that failed with `error`, or "".

    `presented` is the fingerprint of a host key or certificate that was not trusted.
    """

    passed: dict[str, str] = field(default_factory=dict)
    failed: str = ""
    error: str = ""
    presented: str = ""


async def probe(endpoint: Endpoint) -> Findings:
    """Logs in and lists the endpoint's directory. The caller limits the time. Raises Failed if the process fails."""
    async def stdin() -> AsyncGenerator[bytes, None]:
        yield json.dumps(asdict(endpoint)).encode() + b"\n"

    async with aclosing(stdin()) as pieces:
        ran = await running.run(_PROBE, pieces, env=running.client_environment())
    if ran.status:
        raise Failed(f"the test process exited with status {ran.status}: {safe_text(ran.last_line, endpoint)}")
    result = json.loads(ran.output)
    failure = result["failed"] or {"step": "", "text": ""}
    return Findings({one["step"]: safe_text(one["detail"], endpoint) for one in result["passed"]}, failure["step"],
                    safe_text(failure["text"], endpoint), result["presented"])


def safe_text(text: str, endpoint: Endpoint) -> str:
    """Returns what a server has said as one line, without the secrets that it may have repeated."""
    hidden = without_secrets(text, (endpoint.password, endpoint.passphrase))
    return clipped(hidden.encode(errors="replace").decode(), MAX_TEXT_CHARS)
