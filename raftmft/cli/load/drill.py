"""raftmft drill"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import tempfile
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from itertools import product
from pathlib import Path
from typing import Any

import click

from raftmft import __version__
from raftmft.cli.backup.location import location_options, location_words
from raftmft.cli.common.client import Client, OptionalNodeCommand
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.inputs import Percent
from raftmft.cli.common.output import print_json, print_table, progress, say, size_text
from raftmft.cli.load.drill_run import Drill, DrillSettings, utc_now
from raftmft.cli.load.drill_target import TargetDrill, summary
from raftmft.cli.load.target import Target, found_or_started
from raftmft.cli.server.systemd import schedule_drill
from raftmft.core.levels import RELEASE_0_5
from raftmft.core.sqlite_version import require_sqlite
from raftmft.drill import report as reports
from raftmft.drill.restored_files import SAMPLE_BYTES, SAMPLE_FILES
from raftmft.drill.traffic import USUAL_RATE
from raftmft.drill.verdict import KINDS
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.owner import user_text
from raftmft.node.members.faults import MAX_SECONDS, PARTITION, SLOW_DISK
from raftmft.repository.storage.locations import Location

RESTORE = "restore-backup"
FILE = click.Path(exists=True, dir_okay=False, resolve_path=True)


@click.command(
    cls=OptionalNodeCommand, epilog="Example: raftmft drill kill-leader rolling-restart --yes --report-dir reports"
)
@click.argument("kinds", nargs=-1, required=True, type=click.Choice([*KINDS, "all"]), metavar="KIND...")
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
    help="How long each fault lasts, in seconds. A slow disk lasts at least 20.",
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
@click.option("--key-export", type=FILE, help="For restore-backup: also test this key export.")
@click.option(
    "--from",
    "source",
    metavar="LOCATION",
    help="For restore-backup: restore the newest snapshot of the backup target at this location, and read files back.",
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
    kinds: tuple[str, ...],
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
    locate: Callable[[str], Location],
) -> int:
    """Test failover under SFTP load and write a report.

    KIND is kill-leader, kill-node, pause, disk-full, slow-disk, rolling-restart, restore-backup, partition (only on a
    'raftmft dev' cluster), or all. One member fails at a time, and only while the cluster can tolerate it. Client
    sessions on that member end as they would in a real failure.

    With --from, restore-backup restores a backup target into a paused scratch node under TMPDIR, downloads files from
    it, and compares them with their recorded digests. It reports the recovery point and the time until serving. It only
    reads the target, and needs neither a running cluster nor --yes.

    The OpenSSH client must be installed on this host. The report is written to drill-TIME.html and drill-TIME.json. The
    exit code is 1 if any drill fails.
    """
    from_target = _target_drill(kinds, source, locate, passphrase_file, read_data, key_export)
    if from_target is None and (key_export is None) != (passphrase_file is None):
        raise click.UsageError("give --key-export and --passphrase-file together, or neither of them")
    needs_cluster = from_target is None or set(kinds) != {RESTORE}
    restoring = (f"--key-export={key_export}", f"--passphrase-file={passphrase_file}") if key_export else ()
    if schedule is not None:
        if schedule != "off":
            if client is None or client.data_dir is None or dev_nodes:
                raise click.UsageError("--schedule must be run on a member's host; give its --data-dir")
            _allowed(client, kinds, member, yes or not needs_cluster)
        words = [
            *kinds,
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
        _allowed(client, kinds, member, yes)  # before anything is created
    if RESTORE in kinds:
        require_sqlite()
    folder = report_dir or Path()
    folder.mkdir(parents=True, exist_ok=True)
    tempfile.TemporaryFile(dir=folder).close()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the temporary user is removed
    with found_or_started(client, dev_nodes, "drill") if needs_cluster else nullcontext() as target:
        report = _head()
        if target is not None:
            allowed = [
                kind for kind in _allowed(target.client, kinds, member, yes) if from_target is None or kind != RESTORE
            ]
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


def _target_drill(
    kinds: Sequence[str],
    source: str | None,
    locate: Callable[[str], Location],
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
    return TargetDrill(locate(source), options, passphrase_file, read_data)


def _allowed(client: Client, kinds: Sequence[str], member: str | None, yes: bool) -> list[str]:
    """Returns the kinds of drill to run. Raises RaftmftError if they are not allowed on this cluster."""
    status = client.get("/api/v1/status")
    states = {one["name"]: one["state"] for one in status["members"]}
    if member is not None and member not in states:
        raise ConfigError(f"there is no member {member!r}; see raftmft member list")
    living = next(name for name, state in states.items() if state == "alive")
    is_dev = PARTITION in client.get(f"/api/v1/members/{living}/fault")["kinds"]
    if PARTITION in kinds and not is_dev:
        raise ConfigError("a partition drill only runs on a raftmft dev cluster; try: raftmft drill partition --dev 3")
    if not is_dev and not yes:
        raise ConfigError(
            f"a drill puts load on the cluster {status['cluster']} and may end client sessions; add "
            "--yes to run it, or use a temporary cluster with --dev 3"
        )
    older = [one["name"] for one in status["members"] if one["feature_level"] < RELEASE_0_5]
    if SLOW_DISK in kinds and older:
        raise ConfigError(f"a slow-disk drill needs version 0.5.0 or later on every member; upgrade {', '.join(older)}")
    is_possible = {PARTITION: is_dev, SLOW_DISK: not older}
    return [kind for kind in KINDS if is_possible.get(kind, True)] if "all" in kinds else list(dict.fromkeys(kinds))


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


def _rehearse(target: Target, kinds: Sequence[str], rounds: int, settings: DrillSettings) -> dict[str, Any]:
    """Runs the drills and returns their part of the report. Stops after the first drill that fails."""
    client = target.client
    drills = list[dict[str, Any]]()
    stopped = ""
    audit = None
    head = {
        "cluster": client.get("/api/v1/status")["cluster"],
        "user": target.user,
        "members": client.get("/api/v1/members")["members"],
        "asked": kinds,
        "rounds": rounds,
        "rate": settings.rate,
        "fault_s": settings.fault_s,
        "max_gap_s": settings.max_gap_s,
    }
    try:
        for kind, turn in product(kinds, range(rounds)):
            if drills and not drills[-1]["passed"]:
                raise RaftmftError("the remaining drills were skipped because one failed")
            with progress(f"{kind} ({len(drills) + 1} of {len(kinds) * rounds})") as tell:
                drills.append(asyncio.run(Drill(target, kind, turn, settings, tell).run()))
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
                one["kind"],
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
    for line in filter(None, (*report["drills"][-1]["reasons"], report["stopped"])):
        click.echo(line)
