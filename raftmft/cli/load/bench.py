"""raftmft bench"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import signal
import socket
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from raftmft import __version__
from raftmft.bench import summary
from raftmft.bench.bottleneck import UsageSample, analyze
from raftmft.bench.cpu import cpu_s
from raftmft.bench.figures import UNKNOWN_MEMBER
from raftmft.bench.mix import DEFAULT, Mix
from raftmft.bench.run import KEPT, BenchPlan, Load, file_name
from raftmft.cli.common.client import Client, OptionalNodeCommand
from raftmft.cli.common.inputs import Duration, ParsedType
from raftmft.cli.common.output import print_json, print_table, print_warnings, progress
from raftmft.cli.load.drill_run import utc_now
from raftmft.cli.load.rules import rules_for_benchmark
from raftmft.cli.load.target import LoadTarget, found_or_started
from raftmft.cli.server.dev import MAX_NODES
from raftmft.drill import report as reports
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.usage import host_busy_s, process_cpu_s

BARS = "▁▂▃▄▅▆▇█"
OBSERVE_LIMIT_S = 4.0


class Sizes(ParsedType):
    """File sizes with their relative frequencies."""

    name = "sizes"

    def read(self, text: str) -> Mix:
        """Parses a mix such as 4k:80,1m:20."""
        return Mix.of(text)


@click.command(
    cls=OptionalNodeCommand,
    headings={"Workload": "--sizes --read --cipher", "As an existing user": "--user --key"},
    epilog="Example: raftmft bench --sessions 64 --duration 5m --report-dir reports",
)
@click.option(
    "--user", help="Log in as this existing user, whose rules will run. Requires --key.  [default: a temporary user]"
)
@click.option("--key", type=click.Path(exists=True, dir_okay=False), help="File with the private SSH key of --user.")
@click.option(
    "--sessions", type=click.IntRange(1, 1000), default=32, show_default=True, help="Number of concurrent sessions."
)
@click.option(
    "--sizes",
    type=Sizes(),
    default=DEFAULT,
    show_default=True,
    help="File sizes and their relative frequencies, as SIZE:WEIGHT pairs.",
)
@click.option(
    "--read",
    "read_share",
    type=click.FloatRange(0, 1),
    default=0.5,
    show_default=True,
    help="The fraction of transfers that are downloads.",
)
@click.option("--duration", type=Duration(days=1), default="60s", show_default=True, help="How long to measure.")
@click.option(
    "--report-dir",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    help="Write a report to bench-TIME.html and bench-TIME.json in this directory.  [default: no report]",
)
@click.option("--cipher", help="The SSH cipher, as for ssh -c.  [default: negotiated]")
@click.option(
    "--dev",
    "dev_nodes",
    type=click.IntRange(1, MAX_NODES),
    help="Start a temporary local cluster with this many nodes, and benchmark it.",
)
@click.option(
    "--compare",
    nargs=2,
    type=click.Path(exists=True, dir_okay=False),
    metavar="A.json B.json",
    help="Compare two results that were saved with -o json or --report-dir, instead of measuring.",
)
def bench(
    client: Client | None,
    output: str,
    user: str | None,
    key: str | None,
    sessions: int,
    sizes: Mix,
    read_share: float,
    duration: int,
    report_dir: Path | None,
    cipher: str | None,
    dev_nodes: int | None,
    compare: tuple[str, str] | None,
) -> None:
    """Benchmark a cluster with real SFTP sessions.

    The OpenSSH client must be installed on this host. Sessions connect to each member in turn and are load-balanced
    like any other session. The clients run on this host, so its CPU can limit the results. The result names the
    busiest process of the cluster and the bottleneck, which is a resource that is at least 85% busy. In JSON,
    bottleneck.kind is node, worker, host, disk, generator, generator-host, latency or unknown. The network, a
    container's CPU quota, and file systems without their own block device, such as ZFS, are not measured.

    The temporary user starts no rules or inspections, and is left out of transfer lists and reports. All uploaded
    files are removed at the end; those of --user go to that user's trash. Transfers that are aborted then count toward
    MB/s, but not toward files or latencies. An interrupted run writes no report.
    """
    if compare is not None:
        if report_dir is not None:
            raise click.UsageError("--compare writes no report; omit --report-dir")
        _compare(_read_result(compare[0]), _read_result(compare[1]), output)
        return
    if (user is None) != (key is None):
        raise click.UsageError("give --user and --key together, or neither of them")
    if report_dir is not None:
        reports.prepare(report_dir)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the temporary user is removed
    with found_or_started(client, dev_nodes, "bench", user, key) as target:
        directory = f"raftmft-bench-{secrets.token_hex(4)}"
        plan = BenchPlan(target.commands(cipher), directory, sessions, sizes, read_share, float(duration))
        if user is not None:
            _announce_rules(target, plan)
        found = _measure(target, plan)
    found = {
        "version": 1,
        "cipher": cipher or "",
        "read": read_share,
        "wanted_sessions": sessions,
        "sizes": dict(zip(map(str, sizes.sizes), sizes.weights, strict=True)),
        **found,
    }
    try:
        page = reports.write_bench(found, report_dir) if report_dir else None
    finally:  # a report that cannot be written must not lose the result
        print_json(found) if output == "json" else _show(found)
    if page and output != "json":
        click.echo(f"report: {page}")


def _announce_rules(target: LoadTarget, plan: BenchPlan) -> None:
    """Says on standard error which rules the traffic of an existing user starts."""
    names = [file_name(session, upload) for session in range(plan.sessions) for upload in range(KEPT)]
    try:
        rules = rules_for_benchmark(target.client, target.user, plan.folder, names)
    except RaftmftError as error:  # a viewer may not list rules
        print_warnings([f"the rules of {target.user} will run for the test files, and cannot be listed: {error}"])
        return
    if rules:
        print_warnings([f"these rules will run for the test files: {', '.join(rules)}; without --user, none would"])
    else:
        click.echo(f"no rule will run for the test files of {target.user}", err=True)


class _Observer:
    """Observes a run through the admin API and this host's /proc. A node that does not respond does not end the run."""

    def __init__(self, target: LoadTarget) -> None:
        self._target = target
        self._known = set[int]()

    def member_of_newest(self) -> str:
        """Returns the member that serves the most recently opened session, or UNKNOWN_MEMBER."""
        rows = [
            row for row in self._rows("sessions", "sessions", user=self._target.user) if row["id"] not in self._known
        ]
        self._known.update(row["id"] for row in rows)
        return str(max(rows, key=lambda row: row["id"])["member"]) if rows else UNKNOWN_MEMBER

    def sample(self, client_pids: Sequence[int]) -> UsageSample:
        """Returns the usage counters."""
        return UsageSample(
            self._rows("usage", "members"),
            time.monotonic(),
            host_busy_s(),
            {pid: process_cpu_s(pid) for pid in (os.getpid(), *client_pids)},
        )

    def cpu_s(self) -> float:
        """Returns the CPU time of a temporary cluster, or 0 for any other."""
        return cpu_s(self._target.pids)

    def _rows(self, route: str, key: str, **query: str) -> list[Any]:
        try:
            return list(self._target.client.get(f"/api/v1/{route}", OBSERVE_LIMIT_S, **query)[key])
        except RaftmftError:
            return []


def _measure(target: LoadTarget, plan: BenchPlan) -> dict[str, Any]:
    status = target.client.get("/api/v1/status")
    head = {
        "cluster": status["cluster"],
        "began": utc_now(),
        "program": __version__,
        "host": socket.gethostname(),
        "user": target.user,
        "member_versions": {row["name"]: row["version"] for row in target.client.get("/api/v1/members")["members"]},
    }
    with progress("measuring") as tell:
        load = Load(plan, _Observer(target), tell)
        found = asyncio.run(load.run()).document()
    head["ended"] = utc_now()
    running = sum(member["state"] != "dead" for member in status["members"])
    first, last = load.samples
    return head | found | analyze(first, last, found["puts_s"] + found["gets_s"], running, status["leader"] or "")


# --- what is shown ---------------------------------------------------------------------------------------------------
def _show(found: dict[str, Any]) -> None:
    click.echo("\n".join([summary.headline(found), *summary.errors(found), *summary.caveats(found)]))
    click.echo(f"\n{_plot([sum(moved) for moved in found['each_second_mb']])}\n")
    for head, rows in (summary.member_table(found), summary.latency_table(found), summary.usage_table(found)):
        if rows:
            print_table(head, rows)
            click.echo()
    click.echo("\n".join([*summary.processes(found), f"Bottleneck: {found['bottleneck']['text']}"]))


def _plot(values: Sequence[float]) -> str:
    """Returns a sparkline of MB/s over time, with one bar for one or more seconds."""
    width = min(60, os.get_terminal_size().columns - 20 if sys.stdout.isatty() else 60)
    step, means = summary.bars(values, width)
    most = max(means, default=0.0)
    marks = "".join(BARS[round(mean / most * (len(BARS) - 1))] if most else BARS[0] for mean in means)
    return f"0 to {most:.0f} MB/s, one bar per {'second' if step == 1 else f'{step} s'}: {marks}"


def _read_result(file: str) -> dict[str, Any]:
    try:
        found = json.loads(Path(file).read_text())
        _rows(found)
    except ValueError, KeyError, TypeError, AttributeError:
        raise ConfigError(f"{file} is not a result of raftmft bench; save one with -o json") from None
    return dict(found)


def _rows(found: dict[str, Any]) -> dict[str, float]:
    cpu = {"CPU s/GB": float(found["cpu_s_per_gb"])} if "cpu_s_per_gb" in found else {}
    if per_file_ms := (found.get("busiest_process") or {}).get("cpu_ms_per_file"):
        cpu["busiest process, CPU ms/file"] = float(per_file_ms)
    return {
        "MB/s up": float(found["up_mb_s"]),
        "MB/s down": float(found["down_mb_s"]),
        "uploads/s": float(found["puts_s"]),
        "downloads/s": float(found["gets_s"]),
        **cpu,
        **{
            f"{name}, {part} ms": float(row[part])
            for name, row in found["latency_ms"].items()
            for part in ("p50", "p99")
        },
    }


def _compare(one: dict[str, Any], other: dict[str, Any], output: str) -> None:
    before = _rows(one)
    after = _rows(other)
    rows = [
        (name, before[name], after[name], round(after[name] / before[name], 2) if before[name] else None)
        for name in before
        if name in after
    ]
    if output == "json":
        print_json([{"name": name, "a": a, "b": b, "ratio": ratio} for name, a, b, ratio in rows])
        return
    changed = [name for name in ("sizes", "read", "wanted_sessions", "cipher") if one.get(name) != other.get(name)]
    if changed:
        click.echo(f"warning: the runs used different settings for {', '.join(changed)}", err=True)
    print_table(("", "A", "B", "B/A"), rows)
