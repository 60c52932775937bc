"""The commands that wait for, retry and abandon the copy of a restored cluster's content."""

from __future__ import annotations

import time
from typing import Any

import click

from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.output import progress, say
from raftmft.errors import NodeUnreachable, RaftmftError
from raftmft.text.display import counted

ROUTE = "/api/v1/restore"
FIRST_POLL_S = 0.1
LAST_POLL_S = 1.0
RESTART_LIMIT_S = 120.0
"""How long a node may be unreachable during the wait."""
RETRY_LIMIT_S = 180.0
REPORTS_LIMIT_S = 10.0
"""How long the members' reports may lag behind the end of a restore before they are shown as they are."""


def wait_until_restored(client: Client, began: float, timeout_s: float) -> None:
    """Returns once no content is being restored.

    Raises RaftmftError if some is missing, or `timeout_s` after the monotonic time `began`.
    """
    heard = time.monotonic()
    text = "the node does not answer"
    with progress("waiting") as shown:
        while True:
            try:
                document = client.get("/api/v1/status")
                heard = time.monotonic()
            except NodeUnreachable:
                if time.monotonic() - heard >= min(timeout_s, RESTART_LIMIT_S):
                    raise
            else:
                if not document.get("restore"):
                    break
                shown(text := document["restore"]["text"])
                if document["restore"]["on_demand"]:
                    raise RaftmftError(f"{text}; to copy it before that, run raftmft backup retry-restore")
            waited_s = time.monotonic() - began
            if waited_s >= timeout_s:
                raise RaftmftError(f"not restored after {timeout_s:.0f} s: {text}")
            time.sleep(min(LAST_POLL_S, FIRST_POLL_S + waited_s / 100))
    if last := document.get("last_restore"):
        if last["outcome"] != "complete":
            raise RaftmftError(_failure(last))
        _wait_for_reports(client, document, min(began + timeout_s, time.monotonic() + REPORTS_LIMIT_S))


def _wait_for_reports(client: Client, document: dict[str, Any], deadline: float) -> None:
    """Returns once no member's count of missing chunks predates `document`, or at the monotonic time `deadline`.

    The counts arrive by gossip, so a count from before the end of the restore can still include restored chunks.
    """
    index = document["commit_index"]
    while time.monotonic() < deadline and any(
        member["missing_chunks"] and member["applied_index"] < index for member in document["members"]
    ):
        time.sleep(FIRST_POLL_S)
        document = client.get("/api/v1/status")


def restore_lines(document: dict[str, Any]) -> list[str]:
    """Returns the line of `raftmft status` for a restore that has left content missing, if there is one."""
    last = document.get("last_restore")
    return [_failure(last)] if last and last["outcome"] != "complete" and document["under_replicated"] else []


def _failure(last: dict[str, Any]) -> str:
    cause = (
        f"the restore from {last['source']} was abandoned"
        if last["outcome"] == "abandoned"
        else f"the restore is incomplete: {last['source']} could not supply {counted(last['missing_chunks'], 'chunk')}"
    )
    return f"{cause}; list the affected files with raftmft file list --damaged, or run raftmft backup retry-restore"


@click.command("retry-restore", cls=NodeCommand, epilog="Example: raftmft backup retry-restore --from replica")
@click.option(
    "--from",
    "target",
    metavar="TARGET",
    help="A backup target that has the restored snapshot.  [default: the restore's previous source]",
)
def retry_restore(client: Client, output: str, target: str | None) -> None:
    """Copy the content that a restore still lacks.

    Use this after 'raftmft restore --from' has ended as incomplete or was abandoned, once the backup has been repaired.
    With --from, it also switches a restore in progress to another copy of the backup, or to new credentials.
    After 'raftmft restore --on-demand', it starts the copy without resuming the cluster.

    The copy yields to clients, skips deleted files, and continues after a restart, or within 15 seconds once its source
    is readable again. It does not wait for a dead or full member if a majority of each chunk's copies exists.
    """
    with progress("checking the backup"):
        value = client.call("POST", ROUTE, {} if target is None else {"target": target}, timeout_s=RETRY_LIMIT_S)
    say(
        output,
        value,
        f"Copying the rest of snapshot {value['snapshot']} from {value['source']}. To wait for that, "
        "run: raftmft status --wait restored",
    )


@click.command("abandon-restore", cls=NodeCommand, epilog="Example: raftmft backup abandon-restore")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def abandon_restore(client: Client, output: str, yes: bool) -> None:
    """Stop copying content from a backup that is gone.

    Files whose content has not been copied yet keep their names, cannot be read, and are listed by 'raftmft file list
    --damaged'. Nothing is deleted, and 'raftmft backup retry-restore' continues the copy. Scripts must give --yes.
    """
    if not yes and (restore := client.get("/api/v1/status").get("restore")):
        click.confirm(
            f"About {100 - restore['percent']} % of the content has not been copied from {restore['source']} "
            "and will be unreadable. Abandon the restore?",
            abort=True,
            err=True,
        )
    say(
        output,
        client.call("DELETE", ROUTE),
        "The restore is abandoned. To list the files that lack content, run: raftmft file list --damaged",
    )
