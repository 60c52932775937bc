"""Runs scenarios inside the lab: the lanes concurrently, each in a process of its own."""

from __future__ import annotations

import io
import multiprocessing
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stdout
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.soaks.deploy import podman, registry
from tests.soaks.deploy.commands import Unavailable
from tests.soaks.deploy.compose import Compose
from tests.soaks.deploy.deployment import Deployment
from tests.soaks.deploy.kubernetes import Kubernetes
from tests.soaks.deploy.registry import Scenario
from tests.soaks.deploy.work import Work

DEPLOYMENTS: dict[str, type[Compose | Kubernetes]] = {"compose": Compose, "kubernetes": Kubernetes}
SHOWN_LOG_LINES = 15


@dataclass(frozen=True)
class Result:
    name: str
    outcome: str
    """One of passed, FAILED and skipped."""
    seconds: float = 0.0
    note: str = ""


class _PrefixedOutput(io.TextIOBase):
    """Writes whole lines with the time and the lane, so that concurrent lanes can be told apart."""

    def __init__(self, lane: str) -> None:
        self._lane = lane
        self._output = sys.stdout
        self._rest = ""

    def write(self, text: str) -> int:
        *lines, self._rest = (self._rest + text).split("\n")
        self._output.write("".join(f"{time.strftime('%T')} {self._lane:12} {line}\n" for line in lines))
        self._output.flush()
        return len(text)


class _Lane:
    """Runs the scenarios of one lane. Those in containers share a deployment until one of them fails."""

    def __init__(self, work: Work, platform: str) -> None:
        self._work = work
        self._platform = platform
        self._cluster: Deployment | None = None

    def run(self, scenarios: Sequence[Scenario]) -> list[Result]:
        results: list[Result] = []
        try:
            for number, scenario in enumerate(scenarios):
                if self._platform in DEPLOYMENTS and not self._cluster:
                    results.append(self._attempt(f"{scenario.lane}.install", self._install))
                    if not self._cluster:
                        return results + [Result(one.name, "skipped") for one in scenarios[number:]]
                results.append(self._attempt(scenario.name, partial(self._play, scenario)))
            return results
        finally:
            self._close()

    def _install(self) -> str:
        podman.start(self._work)
        self._cluster = DEPLOYMENTS[self._platform](self._work)
        self._cluster.start()
        return ""

    def _play(self, scenario: Scenario) -> str:
        if not self._cluster:
            scenario.function(self._work)
            return ""
        clients = self._cluster.clients
        before = len(clients.failures)
        scenario.function(self._cluster)
        self._cluster.wait_healthy()
        clients.wait_progress()
        return f"{clients.compare()} files compared, {len(clients.failures) - before} transfers failed"

    def _attempt(self, name: str, step: Callable[[], str]) -> Result:
        print(f"--- {name}")
        began = time.monotonic()
        try:
            note = step()
        except Exception as error:
            result = Result(name, "FAILED", time.monotonic() - began, (str(error) or repr(error)).splitlines()[0][:200])
            print(error if isinstance(error, Unavailable) else traceback.format_exc())
            self._close(self._work.cache / "failures" / f"{time.strftime('%F-%H%M%S')}-{name}")
        else:
            result = Result(name, "passed", time.monotonic() - began, note)
        print(f"--- {name} {result.outcome} after {result.seconds:.0f} s")
        return result

    def _close(self, logs: Path | None = None) -> None:
        """Removes the deployment, after saving its logs if a directory is given. Errors are only shown."""
        cluster = self._cluster
        self._cluster = None
        if not cluster:
            return
        try:
            try:
                if logs:
                    _save_logs(cluster, logs)
            finally:
                cluster.close()
        except Exception:
            print(traceback.format_exc())


def _save_logs(cluster: Deployment, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for title, text in {"failed-transfers": "\n".join(cluster.clients.failures), **cluster.diagnosis()}.items():
        (folder / f"{title}.log").write_text(text)
        print(f"--- {title}", *(line[:300] for line in text.splitlines()[-SHOWN_LOG_LINES:]), sep="\n")
    print(f"the complete logs are in {folder}")


def _run_lane(work: Work, names: list[str]) -> list[Result]:
    scenarios = registry.select(names)
    with redirect_stdout(_PrefixedOutput(scenarios[0].lane)):
        return _Lane(work, scenarios[0].platform).run(scenarios)


def run(work: Work, scenarios: Sequence[Scenario], jobs: int) -> int:
    """Runs the scenarios, in `jobs` lanes at once or all, and prints the results. Returns 1 if one has failed."""
    began = time.monotonic()
    names: dict[str, list[str]] = {}
    for scenario in scenarios:
        names.setdefault(scenario.lane, []).append(scenario.name)
    with ProcessPoolExecutor(jobs or len(names), multiprocessing.get_context("fork")) as pool:
        running = [pool.submit(_run_lane, work, lane) for lane in names.values()]
        results = [result for future in running for result in future.result()]
    print()
    for result in results:
        print(f"{result.name:34} {result.outcome:8} {result.seconds:5.0f} s  {result.note}".rstrip())
    passed = sum(result.outcome == "passed" for result in results)
    print(f"{passed} of {len(results)} passed in {(time.monotonic() - began) / 60:.1f} minutes")
    return int(passed < len(results))
