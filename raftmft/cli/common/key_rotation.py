"""What commands ask a running node about rotations and exports of the cluster key."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError

POLL_S = 0.05
ASK_LIMIT_S = 2.0
WAIT_LIMIT_S = 10.0


def warn_of_rotation(cause: str) -> None:
    """Prints to standard error that `cause`, such as "Removing a member", outdates key exports."""
    click.echo(
        f"{cause} rotates the cluster key, so earlier key exports cannot restore later backups. If you keep a "
        "key export, create a new one with raftmft key export.",
        err=True,
    )


def may_have_export(client: Client) -> bool:
    """Returns False if the cluster knows that its key has never been exported."""
    return bool(_status(client).get("key_export", {}).get("state") != "none")


def await_rotation(client: Client) -> None:
    """Waits briefly for a rotation that is due, so that an export right after a removal contains the new key."""
    _wait_while(client, lambda status: status.get("key_export", {}).get("rotation_due", False))


def await_record(client: Client, receipt: Path) -> bool:
    """Waits briefly for the node to record an export. Returns whether it has done so."""
    _wait_while(client, lambda _: receipt.exists())
    return not receipt.exists()


def is_outdated(client: Client) -> bool:
    """Returns whether the node reports that the last export lacks the current key."""
    return bool(_status(client).get("key_export", {}).get("state") == "outdated")


def _wait_while(client: Client, is_pending: Callable[[dict[str, Any]], bool]) -> None:
    """Returns at once if the node is stopped or has no quorum, because waiting would then not help."""
    deadline = time.monotonic() + WAIT_LIMIT_S
    while time.monotonic() < deadline:
        status = _status(client)
        if status.get("verdict", "no-quorum") == "no-quorum" or not is_pending(status):
            return
        time.sleep(POLL_S)


def _status(client: Client) -> dict[str, Any]:
    try:
        return dict(client.call("GET", "/api/v1/status", timeout_s=ASK_LIMIT_S))
    except RaftmftError:
        return {}
