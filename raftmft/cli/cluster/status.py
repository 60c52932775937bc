"""raftmft status"""

from __future__ import annotations

import math
import time
from typing import Any

import click

from raftmft.cli.backup.restore_copy import restore_lines, wait_until_restored
from raftmft.cli.cluster.status_backups import backup_lines
from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.exit_codes import DEGRADED, NO_QUORUM, SUCCESS
from raftmft.cli.common.member_health import condition
from raftmft.cli.common.output import print_json, size_text, terminal_width
from raftmft.cli.common.tables import table_lines, wrapped
from raftmft.errors import NodeUnreachable, RaftmftError
from raftmft.text.display import counted, one_line

EXIT = {"ok": SUCCESS, "degraded": DEGRADED, "no-quorum": NO_QUORUM}
POLL_S = 0.2
WATCH_EVERY_S = 1.0
UNKNOWN = "?"
READY_LIMIT_S = 120.0


@click.command(cls=NodeCommand, epilog="Example: raftmft status --wait ready --data-dir /var/lib/raftmft")
@click.option(
    "--wait",
    type=click.Choice(["ready", "restored"]),
    help="First wait until this node serves clients and has all its content, except what is being restored "
    "from a backup. 'restored' waits for that too. Configuration warnings then do not affect the exit "
    "code.",
)
@click.option(
    "--timeout",
    type=click.FloatRange(min=0),
    help="How long --wait may take, in seconds.  [default: 120, and no limit for restoring content]",
)
@click.option("--watch", is_flag=True, help="Refresh every second until Ctrl-C.")
def status(client: Client, output: str, wait: str | None, timeout: float | None, watch: bool) -> int:
    """Show the cluster's health and failure tolerance.

    Begins with the verdict, how many members and disks the cluster can currently lose, and what needs attention. Some
    problems, such as failed events and missed files, do not affect the verdict or the exit code. The members, their
    disks, the last good backup on each target and the state of Raft follow. In JSON, warnings about copies, inspection
    rules and backups are in reasons and configuration_warnings, with details in copies, broken_rules, backups and
    key_export.

    The exit code is 0 if the cluster is healthy, 3 if it is degraded, 4 if it has no quorum, and 5 if the node is
    unreachable.
    """
    began = time.monotonic()
    limit_s = READY_LIMIT_S if timeout is None else timeout
    if wait:
        wait_for(client, "/readyz", limit_s)
    if wait == "restored":
        wait_until_restored(client, began, math.inf if timeout is None else timeout)
    if watch and output == "table" and terminal_width():
        _watch(client)
    while True:
        document = client.get("/api/v1/status")
        if wait and not watch and document["verdict"] == "no-quorum" and time.monotonic() < began + limit_s:
            time.sleep(POLL_S)  # A leader passes the probe until it notices that it has lost its majority.
            wait_for(client, "/readyz", limit_s, began)
            continue
        print_json(document) if output == "json" else click.echo("\n".join(_lines(document)))
        if not watch:
            return EXIT[document["availability" if wait else "verdict"]]
        time.sleep(WATCH_EVERY_S)


def _watch(client: Client) -> None:
    """Shows the status until Ctrl-C. To avoid flicker, the screen is overwritten in place, and only on a change."""
    from rich.live import Live
    from rich.text import Text

    document = client.get("/api/v1/status")
    heard = time.localtime()
    shown = ""
    with Live(auto_refresh=False, screen=True) as screen:
        while True:
            try:
                document, heard, note = client.call("GET", "/api/v1/status", timeout_s=5), time.localtime(), ""
            except NodeUnreachable:
                note = f"NO ANSWER since {time.strftime('%H:%M:%S %z', heard)}; last known status:"
            if (text := "\n".join([note or "raftmft status, until Ctrl-C", "", *_lines(document)])) != shown:
                screen.update(Text(shown := text), refresh=True)
            time.sleep(WATCH_EVERY_S)


def wait_for(client: Client, probe: str, timeout_s: float, began: float | None = None) -> None:
    """Returns when the health probe at this path succeeds. The timeout counts from `began`, or from now."""
    deadline = (time.monotonic() if began is None else began) + timeout_s
    while True:
        try:
            client.call("GET", probe)
            return
        except (NodeUnreachable, RaftmftError) as error:
            if time.monotonic() >= deadline:
                if isinstance(error, NodeUnreachable):
                    raise
                raise RaftmftError(f"not ready after {timeout_s:.0f} s: {error}") from None
        time.sleep(POLL_S)


def _level(document: dict[str, Any]) -> str:
    level = document["feature_level"]
    known = {m["name"]: m["feature_level"] for m in document["members"]}
    newest = max(known.values())
    if newest <= level:
        return f"feature level {level}"
    behind = [name for name, knows in known.items() if knows < newest]
    return (
        f"feature level {level}, and {newest} once {', '.join(behind)} {'runs' if len(behind) == 1 else 'run'} a "
        "version that knows it"
    )


def _serving(members: list[dict[str, Any]]) -> list[str]:
    def told(serves: bool) -> str:
        names: dict[str, list[str]] = {}
        for member in members:
            if member["serves"] is serves:
                names.setdefault(member["why"], []).append(member["name"])
        return ", ".join(f"{', '.join(who)} ({why})" for why, who in names.items())

    yes = told(True)
    no = told(False)
    return [f"new sessions go to {yes or 'nobody'}" + (f"; not to {no}" if no else "")] if yes or no else []


def _space(document: dict[str, Any]) -> str:
    """Returns a line with the stored size, the free space, and what remains to be copied."""
    line = (
        f"stored {size_text(document['live_bytes'])}, reclaimable {size_text(document['reclaimable_bytes'])}, "
        f"space for {size_text(document['room_bytes'])} of files"
    )
    if document.get("partial_bytes"):
        line += f"; {size_text(document['partial_bytes'])} in partial uploads"
    if document.get("as2_evidence_bytes"):
        line += f"; up to {size_text(document['as2_evidence_bytes'])} in AS2 evidence"
    lacks = document["to_copy"]
    if lacks["chunks"]:
        line += f"; {counted(lacks['chunks'], 'chunk')} ({size_text(lacks['bytes'])}) to copy"
        line += "" if lacks["seconds"] is None else f", about {_duration(lacks['seconds'])}"
    return line


def _missing(document: dict[str, Any]) -> str:
    """If a member cannot report, the number is an upper bound, and each of those chunks may lack several copies."""
    count = document["under_replicated"]
    has_dead = any(member["state"] == "dead" for member in document["members"])
    is_explained = bool(document["under_replicated_note"]) and count > document["to_copy"]["chunks"]
    if count and (has_dead or is_explained):
        return f"up to {counted(count, 'chunk')} under-replicated"
    return f"{counted(count, 'copy', 'copies')} missing"


def _duration(seconds: int) -> str:
    """Formats a duration: 40 -> "1 min", 9000 -> "2.5 h"."""
    return f"{-(-max(1, seconds) // 60)} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"


def _lines(document: dict[str, Any]) -> list[str]:
    """Returns the verdict, what needs attention, the members and the details, with an empty line between them."""
    width = terminal_width()
    return [*_summary(document, width), "", *_members(document["members"], width), "", *_details(document, width)]


def _summary(document: dict[str, Any], width: int | None) -> list[str]:
    """Returns the verdict, the failure tolerance and the problems. "ok" stands alone only if there is no problem."""
    problems = _problems(document)
    # The reasons name each broken rule, with its cause.
    entries = [entry for entry in document.get("attention", []) if entry["kind"] != "broken-rules"]
    verdict = document["verdict"]
    if (upgrade := document.get("upgrade")) and upgrade["waiting_for"]:
        verdict = f"not serving, waiting for {', '.join(upgrade['waiting_for'])}"
    if count := len(problems) + len(entries):
        verdict += ", but " if verdict == "ok" else "; "
        verdict += f"{counted(count, 'problem needs', 'problems need')} attention"
    lose = document["can_lose"]
    prose = [
        f"cluster {document['cluster']}: {verdict}",
        f"can lose {counted(lose['members'], 'member')}, {counted(lose['disks'], 'disk')}",
        *([f"failure tolerance is reduced: {note}"] if (note := document["can_lose_note"]) else []),
        *describe_zones(document["zones"]),
        *describe_missing_zones(document),
    ]
    lines = [line for text in prose for line in wrapped(text, width)]
    if count:
        lines += ["", "Needs attention:", *(line for text in problems for line in _bullet(text, width))]
    if entries and document["verdict"] == "no-quorum":
        lines.append("As last known to this node:")
    for entry in entries:
        lines += [*_bullet(entry["text"], width), f"  Next: {entry['command']}"]  # unwrapped, for copying
    return lines


def _problems(document: dict[str, Any]) -> list[str]:
    """Returns the problems that are not in `attention`. The reasons include the warnings about backups."""
    reasons = list(document["reasons"])
    if (restore := document.get("restore")) and restore["seconds"] is not None and not restore["error"]:
        reasons[reasons.index(restore["text"])] += f", about {_duration(restore['seconds'])} left"
    return [
        *reasons,
        *([f"PAUSED: {document['paused']['text']}"] if document.get("paused") else []),
        *restore_lines(document),
        *filter(None, (target.get("storage_warning") for target in document.get("backups", []))),
    ]


def _bullet(text: str, width: int | None) -> list[str]:
    first, *rest = wrapped(text, width and max(1, width - 2))
    return [f"- {first}", *(f"  {line}" for line in rest)]


def _details(document: dict[str, Any], width: int | None) -> list[str]:
    members = document["members"]
    prose = [
        _space(document),
        *([] if document.get("upgrade") else backup_lines(document)),
        *map(_gateway, document.get("gateways", [])),
        *_serving(members),
        *_unwrapped(members),
        f"leader {document['leader'] or '(none)'}, term {document['term']}, commit index {document['commit_index']}; "
        f"{_missing(document)}; {_level(document)}",
        *filter(None, [document["under_replicated_note"]]),
        *_voting(document),
        *_scores(members),
        *_distances(members),
    ]
    return [line for text in prose for line in wrapped(text, width)]


def _members(members: list[dict[str, Any]], width: int | None) -> list[str]:
    roles = table_lines(
        ("name", "mode", "role", "state", "applied", "sessions", "load", "disk free", "version"),
        [
            (
                m["name"],
                m["mode"],
                *_if_current(m, m["role"]),
                condition(m),
                *_if_current(m, m["applied_index"], m["sessions"], f"{m['load']:.2f}", size_text(m["disk_free_bytes"])),
                m["version"],
            )
            for m in members
        ],
        width,
    )
    disks = table_lines(
        ("name", "disk", "size", "room", "live", "reclaimable", "to copy"),
        [
            (
                m["name"],
                _disk(m) if m["is_reporting"] else "unknown",
                *_if_current(
                    m,
                    *(size_text(m[f"{key}_bytes"]) for key in ("disk_size", "room", "live", "reclaimable")),
                    m["missing_chunks"],
                ),
            )
            for m in members
            if m["disk_size_bytes"] or not m["is_reporting"]
        ],
        width,
    )
    return [*roles, "", *disks] if disks[1:] else roles


def describe_zones(found: list[dict[str, Any]]) -> list[str]:
    """Returns the zones of the status document as human-readable lines."""

    def name(zone: dict[str, Any]) -> str:
        return f"{zone['name']} ({', '.join(zone['members'])})"

    able = [name(zone) for zone in found if zone["can_lose"]]
    lines = [
        f"cannot tolerate the loss of zone {name(zone)}: {zone['reason']}" for zone in found if not zone["can_lose"]
    ]
    if able:
        lines.insert(
            0,
            f"tolerates the loss of any one zone: {', '.join(able)}"
            if len(able) == len(found) > 1
            else f"tolerates the loss of zone {' or '.join(able)}",
        )
    return lines


def describe_missing_zones(document: dict[str, Any]) -> list[str]:
    """Returns a line that names the members without a zone, if others have one."""
    in_zones = {name for zone in document["zones"] for name in zone["members"]}
    names = [member["name"] for member in document["members"] if member["name"] not in in_zones]
    if not in_zones or not names:
        return []
    return [f"without a zone, and so assumed to fail independently: {', '.join(names)} (raftmft member set-zone)"]


def _voting(document: dict[str, Any]) -> list[str]:
    """Returns a line that names the voters, unless all members vote."""
    voting = document["voting"]
    if not voting["non_voters"]:
        return []
    return [
        f"a quorum needs {voting['quorum']} of the voters {', '.join(voting['voters'])}; not voting: "
        f"{', '.join(voting['non_voters'])} (raft.max_voters)"
    ]


def _gateway(gateway: dict[str, Any]) -> str:
    parts = [gateway["state"]]
    if gateway["members"]:
        parts.append(f"{counted(gateway['connections'], 'client connection')} to {', '.join(gateway['members'])}")
    return one_line(
        "; ".join(
            [
                f"gateway {gateway['name']} ({gateway['address']}): {', '.join(parts)}",
                *filter(None, [gateway["detail"]]),
            ]
        )
    )


def _unwrapped(members: list[dict[str, Any]]) -> list[str]:
    names = [member["name"] for member in members if member["is_wrapped"] is False]
    return [f"keys are not wrapped on {', '.join(names)}"] if names else []


def _scores(members: list[dict[str, Any]]) -> list[str]:
    scores = [f"{m['name']} {m['score']:.1f} ({m['score_cause']})" for m in members if m["score"] is not None]
    return [f"routing scores (lower is better): {', '.join(scores)}"] if scores else []


def _distances(members: list[dict[str, Any]]) -> list[str]:
    """Returns a line with the round trips, and one for each distant member."""
    times = [
        f"{m['name']} {1000 * m['majority_round_trip_s']:.1f} ms"
        for m in members
        if m["majority_round_trip_s"] is not None
    ]
    return [
        *([f"round trips to a majority: {', '.join(times)}"] if len(times) > 1 else []),
        *(
            f"{m['name']} is distant, so other members are preferred: {m['distance_reason']}"
            for m in members
            if m["is_distant"]
        ),
    ]


def _disk(member: dict[str, Any]) -> str:
    is_slow = member["disk"] == "fine" and member["health"] in ("slow", "stalled")
    return str(member["health" if is_slow else "disk"])


def _if_current(member: dict[str, Any], *cells: object) -> tuple[object, ...]:
    return cells if member["is_reporting"] else (UNKNOWN,) * len(cells)
