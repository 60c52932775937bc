"""What is waited for before a member goes: that its clients have left, and that others hold what it held.

It says who still lacks how much, and ends by itself where waiting is of no use: with one line that says what is.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import click

from raftmft.cli.client import Client
from raftmft.cli.output import progress, size_text
from raftmft.errors import RaftmftError
from raftmft.text.display import counted

POLL_S = 0.2
TELL_EVERY_S = 10.0
"""Where there is no terminal, a line is written this often if it says something new."""
PATIENCE_S = 15.0
"""A member that is dead may only be starting anew; after this time it is not waited for."""
MOST_NAMED = 4


def wait_until_copied(client: Client, name: str, path: str, timeout_s: float, drain_timeout_s: float) -> None:
    """Returns when nobody needs the leaving member `name` any more, whose route is `path`, and its sessions have ended
    or had `drain_timeout_s`. RaftmftError after `timeout_s`, or PATIENCE_S of something that needs a hand.
    """
    begun, stopped_at = time.monotonic(), float("inf")
    try:
        with _telling(f"removing {name}") as tell:
            while True:
                leaving, now = client.get(f"{path}/leaving"), time.monotonic()
                waiting, lacking = leaving["waiting_for"], leaving.get("lacking", [])
                if not waiting:
                    if not leaving["sessions"] or now >= begun + drain_timeout_s:
                        return
                    tell(f"{counted(leaving['sessions'], 'session')} on it may end by themselves")
                else:
                    tell(summary(lacking) if lacking else f"waiting for {', '.join(waiting)}")
                    obstacle = what_stops(name, leaving["state"], lacking) if lacking else ""
                    stopped_at = min(stopped_at, now) if obstacle else float("inf")
                    if now >= stopped_at + PATIENCE_S:
                        raise RaftmftError(f"{obstacle}. {name} is leaving and still a member; raftmft member undrain "
                                           f"{name} takes that back")
                    if now >= begun + timeout_s:
                        raise RaftmftError(
                            f"after {timeout_s:g} s still waiting for {', '.join(waiting)}; {name} is leaving and "
                            f"still a member: ask again, take it back (raftmft member undrain {name}), or use --force")
                time.sleep(POLL_S)
    except KeyboardInterrupt:
        click.echo(f"\n{name} is still a member, and what it holds goes on being copied to the others. To end the "
                   f"removal run the same command again; raftmft member undrain {name} takes it back.", err=True)
        raise click.Abort from None


def wait_until_spared(client: Client, name: str, path: str, timeout_s: float) -> str:
    """Empty when the drained member can be stopped unnoticed; after `timeout_s` what still speaks against it."""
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
    """One line: how much is to be copied in all, and who lacks what or does not answer."""
    said = [text for one in lacking if (text := _said(one))]
    if len(said) > MOST_NAMED:
        said[MOST_NAMED:] = [f"and {len(said) - MOST_NAMED} more"]
    chunks, size = sum(one["chunks"] or 0 for one in lacking), sum(one["bytes"] or 0 for one in lacking)
    total = f"{counted(chunks, 'chunk')} ({size_text(size)}) to copy: " if chunks else ""
    return total + (", ".join(said) or "looking for what is to be copied")


def what_stops(name: str, state: str, lacking: Sequence[Mapping[str, Any]]) -> str:
    """Why `name`, which is in this state (alive, suspect, dead), never leaves by waiting, and what to do; "" if it may.
    `lacking` is not empty.
    """
    if dead := [one["name"] for one in lacking if one["state"] == "dead"]:
        who = " and ".join(dead)
        return (f"{who} {'is' if len(dead) == 1 else 'are'} dead, and {name} leaves only when every other member holds "
                f"its share: start {who} again, or remove it first (raftmft member remove {dead[0]} --force), or use "
                f"--force for {name}, which loses what else lies on {who} alone")
    if all(one["state"] == "stuck" for one in lacking):
        chunks = max(one["chunks"] or 1 for one in lacking)  # several may lack the same ones
        lost = (f"{'at least ' if len(lacking) > 1 else ''}{counted(chunks, 'chunk')} {'is' if chunks == 1 else 'are'} "
                "on no member that answers")
        if state == "alive":
            return f"{lost} (raftmft file list --damaged names the files): use --force, which loses nothing more"
        return f"{lost}, and {name} is {state}: start it again, or use --force, which gives up what lies on it alone"
    return ""


def _said(one: Mapping[str, Any]) -> str:
    name, state, chunks = one["name"], one["state"], one["chunks"]
    if state in ("dead", "silent"):
        return f"{name} is dead" if state == "dead" else f"{name} does not answer"
    if not chunks:
        return ""  # it has yet to find out
    return f"{name} lacks {chunks}" + (" that no member gives" if state == "stuck" else "")


@contextmanager
def _telling(what: str) -> Iterator[Callable[[str], None]]:
    """On a terminal one line that is written anew, elsewhere a line now and then."""
    if sys.stderr.isatty():
        with progress(what) as tell:
            yield tell
        return
    told, told_at = "", float("-inf")

    def tell_now_and_then(text: str) -> None:
        nonlocal told, told_at
        if text != told and time.monotonic() >= told_at + TELL_EVERY_S:
            told, told_at = text, time.monotonic()
            click.echo(f"{what}: {text}", err=True)

    yield tell_now_and_then
