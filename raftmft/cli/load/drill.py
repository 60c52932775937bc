"""raftmft drill"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from itertools import cycle, product
from pathlib import Path
from typing import Any

import click

from raftmft import __version__
from raftmft.cli.backup.location import LOCATION_HEADINGS, location_options, location_words, named_target
from raftmft.cli.common.client import Client, OptionalNodeCommand
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.inputs import Percent
from raftmft.cli.common.output import print_json, print_table, progress, say, size_text
from raftmft.cli.load.drill_run import Drill, DrillSettings, utc_now
from raftmft.cli.load.drill_target import TargetDrill, summary
from raftmft.cli.load.target import LoadTarget, found_or_started
from raftmft.cli.server.systemd import schedule_drill
from raftmft.core.sqlite_version import require_sqlite
from raftmft.drill import report as reports
from raftmft.drill.restored_files import SAMPLE_BYTES, SAMPLE_FILES
from raftmft.drill.traffic import USUAL_RATE
from raftmft.drill.verdict import KINDS, LOSE_ZONE
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.owner import user_text
from raftmft.node.members.faults import MAX_SECONDS, PARTITION
from raftmft.repository.storage.locations import StorageLocation

RESTORE = "restore-backup"
KIND = click.Choice([*KINDS, "all"])
DEV_ZONES = ("a", "b", "c")
FILE = click.Path(exists=True, dir_okay=False, resolve_path=True)


@click.command(
    cls=OptionalNodeCommand,
    headings={
        "Faults and load": "--rounds --member --seconds --rate --max-gap",
        "For restore-backup": "--from --passphrase-file --read-data --key-export",
        **LOCATION_HEADINGS,
    },
    epilog="Example: raftmft drill kill-leader lose-zone east --yes --report-dir reports",
)
@click.argument("arguments", nargs=-1, required=True, metavar="KIND...", shell_complete=KIND.shell_complete)
@click.option(
    "--yes", is_flag=True, help="Confirm a drill on a production cluster. Not needed for a 'raftmft dev' cluster."
)
@click.option(
    "--rounds", type=click.IntRange(1, 1000), default=1, show_default=True, help="Number of drills of each kind."
)
@click.option(
    "--member",
    metavar="NAME",
    help="The member to fail, for kinds that allow a choice.  [default: each member in turn]",
)
@click.option(
    "--seconds",
    type=click.IntRange(1, MAX_SECONDS),
    default=8,
    show_default=True,
    help="How long each fault lasts, in seconds. A slow disk or the loss of a zone lasts at least 20.",
)
@click.option(
    "--rate",
    type=click.IntRange(1, 25),
    default=USUAL_RATE,
    show_default=True,
    help="New sessions per second. Each session uploads five files.",
)
@click.option(
    "--max-gap",
    type=click.FloatRange(min=0),
    default=5.0,
    show_default=True,
    help="The longest time without an acknowledged upload that still passes, in seconds. A slow disk is "
    "allowed 5 more, because it has to be measured first.",
)
@click.option(
    "--report-dir",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    help="The directory for the report.  [default: the current directory, or /var/log/raftmft with --schedule]",
)
@click.option("--key-export", type=FILE, help="Also test this key export.")
@click.option(
    "--from",
    "source",
    metavar="TARGET",
    help="Restore the newest snapshot of the backup target with this name or location, and read files back.",
)
@click.option(
    "--read-data",
    type=Percent(),
    help=f"With --from: the share of the files to read back, such as 5% or 100%.  [default: {SAMPLE_FILES} "
    f"files, up to {size_text(SAMPLE_BYTES)}]",
)
@click.option("--passphrase-file", type=FILE, help="File with the passphrase of the backup target or the key export.")
@click.option(
    "--schedule",
    metavar="WHEN",
    help="Install a systemd timer on this host instead of running now. WHEN is a calendar expression such as "
    "monthly or 'Sun 03:00', or off to remove the timer.",
)
@click.option(
    "--dev",
    "dev_nodes",
    type=click.IntRange(3, 9),
    help="Start a temporary local cluster with this many nodes, and run the drill on it.",
)
@location_options
def drill(
    client: Client | None,
    output: str,
    arguments: tuple[str, ...],
    yes: bool,
    rounds: int,
    member: str | None,
    seconds: int,
    max_gap: float,
    report_dir: Path | None,
    key_export: str | None,
    passphrase_file: str | None,
    rate: int,
    schedule: str | None,
    dev_nodes: int | None,
    source: str | None,
    read_data: int | None,
    locate: Callable[..., StorageLocation],
) -> int:
    """Test failover under SFTP load and write a report.

    KIND is kill-leader, kill-node, pause, disk-full, slow-disk, rolling-restart, restore-backup, partition (only on a
    'raftmft dev' cluster), or all. One member fails at a time, and only while the cluster can tolerate it. Client
    sessions on that member end as they would in a real failure.

    KIND can also be 'lose-zone [ZONE]', which is not part of 'all'. It kills all members of ZONE at the same moment.
    Without ZONE, it tests each zone in turn. During the outage, small and large uploads must succeed, and the drill's
    earlier uploads must be readable. The members restart by themselves, so this host may be one of them. With --dev,
    the zones are a, b and c.

    With --from, restore-backup restores a backup target into a paused scratch node under TMPDIR. It downloads a random
    sample of files from it with OpenSSH, and compares their sizes and BLAKE3 digests with the recorded ones. It reports
    the recovery point and the time until serving. It only reads the target, and needs no --yes. A location needs no
    running cluster. For a name, a node supplies the location, but you still give the passphrase, the credentials and
    any CA file. A local directory of the same name takes precedence. The default sample also has the smallest non-empty
    file and the largest up to 1 GiB. Files that were not written sequentially have no digest, so only their chunks are
    verified.

    The OpenSSH client must be installed on this host. The report, with the measurements, the method and the audit log's
    latest hash, is written to drill-TIME.html and drill-TIME.json. The exit code is 1 if any drill fails.
    """
    kinds, zone = _parse(arguments)
    from_target = _target_drill(client, kinds, source, locate, passphrase_file, read_data, key_export)
    if from_target is None and (key_export is None) != (passphrase_file is None):
        raise click.UsageError("give --key-export and --passphrase-file together, or neither of them")
    needs_cluster = from_target is None or set(kinds) != {RESTORE}
    restoring = (f"--key-export={key_export}", f"--passphrase-file={passphrase_file}") if key_export else ()
    if schedule is not None:
        if schedule != "off":
            if client is None or client.data_dir is None or dev_nodes:
                raise click.UsageError("--schedule must be run on a member's host; give its --data-dir")
            _allowed(client, kinds, member, zone, yes or not needs_cluster)
        words = [
            *arguments,
            "--yes",
            f"--rounds={rounds}",
            f"--seconds={seconds}",
            f"--max-gap={max_gap}",
            *restoring,
            *([f"--member={member}"] if member else []),
            f"--rate={rate}",
            *(from_target.words() if from_target else ()),
            f"--report-dir={report_dir or '/var/log/raftmft'}",
        ]
        say(output, {"schedule": schedule}, schedule_drill(schedule, words, client.data_dir if client else None))
        return 0
    if needs_cluster and client is not None and not dev_nodes:
        _allowed(client, kinds, member, zone, yes)  # before anything is created
    if RESTORE in kinds:
        require_sqlite()
    folder = report_dir or Path()
    reports.prepare(folder)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the temporary user is removed
    with found_or_started(client, dev_nodes, "drill") if needs_cluster else nullcontext() as target:
        report = _head()
        if target is not None:
            if dev_nodes and LOSE_ZONE in kinds:
                _assign_zones(target.client)
            allowed = _allowed(target.client, kinds, member, zone, yes)
            if from_target is not None:
                del allowed[RESTORE]
            report |= _rehearse(target, allowed, rounds, DrillSettings(rate, seconds, max_gap, member, restoring))
        if from_target is not None and report["passed"]:
            with progress(RESTORE) as tell:
                restore = from_target.run(tell)
            report |= {
                "restore": restore,
                "passed": restore["passed"],
                "asked": [*report["asked"], RESTORE],
                "cluster": report["cluster"] or restore["cluster"] or restore["source"],
            }
        report["ended"] = utc_now()
        page = reports.write(report, folder)
        print_json(report) if output == "json" else _show(report, page)
    if not report["drills"] and report["restore"] is None:
        raise RaftmftError(report["stopped"])
    return 0 if report["passed"] else FAILED


def _parse(arguments: Sequence[str]) -> tuple[list[str], str | None]:
    """Returns the kinds and the zone. The word after lose-zone is always a zone, which may be named like a kind."""
    kinds = list(arguments)
    zone = kinds.pop(kinds.index(LOSE_ZONE) + 1) if LOSE_ZONE in kinds[:-1] else None
    for kind in kinds:
        if kind not in KIND.choices:
            raise click.UsageError(f"{kind!r} is not a kind of drill; give one of {', '.join(KIND.choices)}")
    return kinds, zone


def _assign_zones(client: Client) -> None:
    for member, zone in zip(client.get("/api/v1/status")["members"], cycle(DEV_ZONES)):
        client.call("PATCH", f"/api/v1/members/{member['name']}", {"zone": zone})


def _target_drill(
    client: Client | None,
    kinds: Sequence[str],
    source: str | None,
    locate: Callable[..., StorageLocation],
    passphrase_file: str | None,
    read_data: int | None,
    key_export: str | None,
) -> TargetDrill | None:
    """Returns the drill that --from asks for, or None without that option."""
    options = location_words(click.get_current_context().params)
    if source is None:
        if options or read_data is not None:
            raise click.UsageError(f"{options[0].partition('=')[0] if options else '--read-data'} needs --from")
        return None
    if RESTORE not in kinds and "all" not in kinds:
        raise click.UsageError(f"--from applies only to the kind {RESTORE}; add that")
    if key_export is not None:
        raise click.UsageError("--key-export is not needed with --from, because the snapshot contains the keys")
    if passphrase_file is None:
        raise click.UsageError("--from needs --passphrase-file, with the passphrase of the backup target")
    url, stored = named_target(client, source)
    return TargetDrill(locate(url, stored), [*location_words(stored), *options], passphrase_file, read_data)


def _allowed(
    client: Client, kinds: Sequence[str], member: str | None, zone: str | None, yes: bool
) -> dict[str, list[str]]:
    """Returns the kinds of drill to run, each with its zones or [""]. Raises RaftmftError if they are not allowed."""
    status = client.get("/api/v1/status")
    states = {one["name"]: one["state"] for one in status["members"]}
    if member is not None and member not in states:
        raise ConfigError(f"there is no member {member!r}; see raftmft member list")
    zones = _zones(status, zone) if LOSE_ZONE in kinds else []
    living = next(name for name, state in states.items() if state == "alive")
    is_dev = PARTITION in client.get(f"/api/v1/members/{living}/fault")["kinds"]
    if PARTITION in kinds and not is_dev:
        raise ConfigError("a partition drill only runs on a raftmft dev cluster; try: raftmft drill partition --dev 3")
    if not is_dev and not yes:
        raise ConfigError(
            f"a drill puts load on the cluster {status['cluster']} and may end client sessions; add "
            "--yes to run it, or use a temporary cluster with --dev 3"
        )
    is_possible = {PARTITION: is_dev, LOSE_ZONE: bool(zones)}
    if "all" in kinds:
        kinds = [kind for kind in KINDS if is_possible.get(kind, True)]
    return {kind: zones if kind == LOSE_ZONE else [""] for kind in kinds}


def _zones(status: dict[str, Any], zone: str | None) -> list[str]:
    """Returns the zones to take down. Their members decide later whether that is safe."""
    zones = [one["name"] for one in status["zones"]]
    if not zones:
        raise ConfigError("no member has a zone; assign zones with raftmft member set-zone")
    if zone is not None and zone not in zones:
        order = f", and name other kinds before {LOSE_ZONE}" if zone in KIND.choices else ""
        raise ConfigError(f"there is no zone {zone!r}; give one of {', '.join(zones)}{order}")
    return [zone] if zone else zones


def _head() -> dict[str, Any]:
    """Returns the report before any drill has run."""
    return {
        "version": 1,
        "cluster": "",
        "began": utc_now(),
        "program": __version__,
        "by": f"{os.environ.get('SUDO_USER') or user_text(os.getuid())} on {socket.gethostname()}",
        "members": [],
        "asked": [],
        "passed": True,
        "stopped": "",
        "audit": None,
        "drills": [],
        "restore": None,
    }


def _rehearse(target: LoadTarget, kinds: dict[str, list[str]], rounds: int, settings: DrillSettings) -> dict[str, Any]:
    """Runs the drills and returns their part of the report. Stops after the first drill that fails."""
    client = target.client
    drills = list[dict[str, Any]]()
    stopped = ""
    audit = None
    head = {
        "cluster": client.get("/api/v1/status")["cluster"],
        "user": target.user,
        "members": client.get("/api/v1/members")["members"],
        "asked": list(kinds),
        "rounds": rounds,
        "rate": settings.rate,
        "fault_s": settings.fault_s,
        "max_gap_s": settings.max_gap_s,
    }
    planned = [(kind, zone, turn) for kind, turn in product(kinds, range(rounds)) for zone in kinds[kind]]
    try:
        for kind, zone, turn in planned:
            if drills and not drills[-1]["passed"]:
                raise RaftmftError("the remaining drills were skipped because one failed")
            with progress(f"{kind} ({len(drills) + 1} of {len(planned)})") as tell:
                drills.append(asyncio.run(Drill(target, kind, zone, turn, settings, tell).run()))
    except (RaftmftError, KeyboardInterrupt) as error:
        stopped = str(error) or "it was interrupted"
    with suppress(RaftmftError):
        last = client.get("/api/v1/audit/search", limit=1)["records"][0]
        audit = {"index": last["index"], "hash": last["hash"]}
    return {
        **head,
        "passed": not stopped and all(one["passed"] for one in drills),
        "stopped": stopped,
        "audit": audit,
        "drills": drills,
    }


def _show(report: dict[str, Any], page: Path) -> None:
    if report["drills"]:
        _show_drills(report)
    if report["restore"] is not None:
        click.echo("\n".join(summary(report["restore"])))
    if report["drills"] or report["restore"] is not None:
        click.echo(f"report: {page}")


def _show_drills(report: dict[str, Any]) -> None:
    print_table(
        ("drill", "uploads", "failed", "lost", "longest gap", "linearizable", "verdict"),
        [
            (
                reports.title(one),
                one["uploads"],
                one["failed"],
                len(one["lost"]) if one["read_back"] else "?",
                f"{one['longest_gap_s']:.1f} s",
                "yes" if one["linearizable"] else "no",
                "passed" if one["passed"] else "FAILED",
            )
            for one in report["drills"]
        ],
    )
    for outage in (one["outage"] for one in report["drills"] if one["outage"] and one["passed"]):
        click.echo(
            f"without zone {outage['zone']}: read {outage['files_read']} earlier files, and uploaded files of up to "
            f"{size_text(max(outage['upload_sizes']))} through {', '.join(outage['uploaded_through'])}"
        )
    for line in filter(None, (*report["drills"][-1]["reasons"], report["stopped"])):
        click.echo(line)
