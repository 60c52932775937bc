"""Waits until a member can be stopped or removed: its clients have left, and other members store its content.

Progress shows which members still lack how much. If waiting cannot succeed, the error says what to do instead.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import click

from raftmft.cli.common.client import Client
from raftmft.cli.common.output import progress, size_text
from raftmft.errors import RaftmftError
from raftmft.text.display import counted

POLL_S = 0.2
TELL_EVERY_S = 10.0
"""Without a terminal, a progress line is written at most this often, and only if it has changed."""
PATIENCE_S = 15.0
"""A dead member may only be restarting, so it is given this long to return."""
MOST_NAMED = 4


def wait_until_copied(client: Client, name: str, path: str, timeout_s: float, drain_timeout_s: float) -> None:
    """Returns when the leaving member's content is copied, and its sessions have ended or `drain_timeout_s` is over.

    `path` is the member's API route. Raises RaftmftError after `timeout_s`, or once an obstacle that needs manual
    action has lasted PATIENCE_S.
    """
    begun = time.monotonic()
    stopped_at = float("inf")
    try:
        with _telling(f"removing {name}") as tell:
            while True:
                leaving = client.get(f"{path}/leaving")
                now = time.monotonic()
                waiting, lacking = leaving["waiting_for"], leaving["lacking"]
                if not waiting:
                    if not leaving["sessions"] or now >= begun + drain_timeout_s:
                        return
                    tell(f"waiting for {counted(leaving['sessions'], 'session')} to end")
                else:
                    tell(summary(lacking) if lacking else f"waiting for {', '.join(waiting)}")
                    obstacle = what_stops(name, leaving["state"], lacking) if lacking else ""
                    stopped_at = min(stopped_at, now) if obstacle else float("inf")
                    if now >= stopped_at + PATIENCE_S:
                        raise RaftmftError(
                            f"{obstacle}. {name} is leaving and still a member; to cancel the removal, "
                            f"run raftmft member undrain {name}"
                        )
                    if now >= begun + timeout_s:
                        raise RaftmftError(
                            f"after {timeout_s:g} s still waiting for {', '.join(waiting)}; {name} is leaving and "
                            f"still a member: repeat the command, or cancel the removal (raftmft member undrain {name})"
                        )
                time.sleep(POLL_S)
    except KeyboardInterrupt:
        click.echo(
            f"\n{name} is still a member, and its content is still being copied to the others. To finish the "
            f"removal, run the same command again. To cancel it, run raftmft member undrain {name}.",
            err=True,
        )
        raise click.Abort from None


def why_still_needed(client: Client, path: str, timeout_s: float) -> str:
    """Returns why the cluster needs a member, or "". Members that have just started get a moment to report."""
    deadline = time.monotonic() + min(timeout_s, PATIENCE_S)
    is_settling = True
    while (needed := client.get(f"{path}/stopping")["needed"]) and is_settling and time.monotonic() < deadline:
        is_settling = any(
            one["state"] == "alive" and (one["has_share"] is False or one["health"] == "behind")
            for one in client.get("/api/v1/status")["members"]
        )
        time.sleep(POLL_S)
    return str(needed)


def wait_until_spared(client: Client, name: str, path: str, timeout_s: float) -> str:
    """Returns "" once the drained member can be stopped safely, or the remaining obstacle after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    with _telling(f"draining {name}") as tell:
        while True:
            found = client.get(f"{path}/stopping")
            waiting = " and ".join(found["waiting_for"])
            left = found["needed"] or (waiting and f"waiting for {waiting}")
            if not left or time.monotonic() >= deadline:
                return str(left)
            tell(left)
            time.sleep(POLL_S)


def summary(lacking: Sequence[Mapping[str, Any]]) -> str:
    """Returns one line with the total left to copy, and the members that lack chunks or do not respond."""
    said = [text for one in lacking if (text := _said(one))]
    if len(said) > MOST_NAMED:
        said[MOST_NAMED:] = [f"and {len(said) - MOST_NAMED} more"]
    chunks = sum(one["chunks"] or 0 for one in lacking)
    size = sum(one["bytes"] or 0 for one in lacking)
    total = f"{counted(chunks, 'chunk')} ({size_text(size)}) to copy: " if chunks else ""
    return total + (", ".join(said) or "determining what to copy")


def what_stops(name: str, state: str, lacking: Sequence[Mapping[str, Any]]) -> str:
    """Returns why waiting cannot complete the removal of `name` and what to do instead, or "" if it can.

    `state` is that member's state: alive, suspect or dead. `lacking` must not be empty.
    """
    if dead := [one["name"] for one in lacking if one["state"] == "dead"]:
        who = " and ".join(dead)
        return (
            f"{who} {'is' if len(dead) == 1 else 'are'} dead, and {name} can leave only when every other member "
            f"stores its share: start {who} again, or remove it first (raftmft member remove {dead[0]} --force; "
            "--dry-run shows what that may lose)"
        )
    if full := [one["name"] for one in lacking if one["state"] == "full"]:
        return (
            f"there is no space on {' and '.join(full)} for the content of {name}: enlarge the disk, delete files, or "
            "add a member, and then repeat the command"
        )
    if all(one["state"] == "stuck" for one in lacking):
        chunks = max(one["chunks"] or 1 for one in lacking)  # several may lack the same ones
        lost = (
            f"{'at least ' if len(lacking) > 1 else ''}{counted(chunks, 'chunk')} {'is' if chunks == 1 else 'are'} "
            "on no reachable member"
        )
        if state == "alive":
            return (
                f"{lost} (raftmft file list --damaged lists the files): restore or delete those files, or use --force, "
                "which may lose them permanently"
            )
        return f"{lost}, and {name} is {state}: start it again, or use --force, which loses content stored only on it"
    return ""


def _said(one: Mapping[str, Any]) -> str:
    name = one["name"]
    state = one["state"]
    chunks = one["chunks"]
    if state in ("dead", "silent"):
        return f"{name} is dead" if state == "dead" else f"{name} does not answer"
    if not chunks:
        return ""  # it is still counting
    cause = {"stuck": " that no member can supply", "full": " and has no space"}.get(state, "")
    return f"{name} lacks {chunks}{cause}"


@contextmanager
def _telling(what: str) -> Iterator[Callable[[str], None]]:
    """Reports progress: one updating line on a terminal, and otherwise an occasional new line."""
    if sys.stderr.isatty():
        with progress(what) as tell:
            yield tell
        return
    told = ""
    told_at = float("-inf")

    def tell_now_and_then(text: str) -> None:
        nonlocal told, told_at
        if text != told and time.monotonic() >= told_at + TELL_EVERY_S:
            told = text
            told_at = time.monotonic()
            click.echo(f"{what}: {text}", err=True)

    yield tell_now_and_then
