"""Long forms of the tests, one round after another until the time is over: ./scripts/soak KIND... [--minutes M].

A round has seeds of its own and is a command that can be run again by itself; the first one that fails ends the soak
and is shown.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from itertools import chain, count, repeat

from tests.support.tiers import SOAK_VARIABLE

Rounds = Iterator[list[str]]
SEVERAL_PROCESSES = ["-n", "3", "--dist", "loadgroup", "--no-loadscope-reorder"]
MODES = {
    "timing": "timing",
    "kills": "timing",
    "resume": "timing",
    "powercut": "timing",
    "reclaim": "timing",
    "pods": "timing",
    "hiccups": "",
    "newest": "",
    "gateway": "gateway",
}
"""RAFTMFT_SOAK of the kinds for which it is not "full" (tests/support/tiers.py). With "timing" they need an idle
machine.
"""


def seeds(module: str, each: int, option: str = "--seeds", *more: str) -> Callable[[], Rounds]:
    """Rounds of `each` further seeds."""
    return lambda: ([module, "--seed", str(first), option, str(each), *more] for first in count(0, each))


KINDS: dict[str, tuple[str, Callable[[], Rounds]]] = {
    "full": (
        "all tests, with every round, seed, size and combination",
        lambda: repeat(["pytest", "-q", *SEVERAL_PROCESSES]),
    ),
    "timing": (
        "every limit on elapsed time, one test at a time, with production timings (on an idle machine)",
        lambda: repeat(["pytest", "-q"]),
    ),
    "sim": ("Raft with its disks, network and clocks in virtual time", seeds("tests.sim", 20)),
    "kills": (
        "SIGKILL of leader, follower and all nodes under uploads",
        seeds("tests.soaks.kill_rounds", 10, "--rounds"),
    ),
    "health": (
        "faulty hosts, and faulty lines between sites; then the members or zones that `status` allows are killed",
        lambda: (["tests.soaks.health", "--seed", str(seed)] for seed in count(0, 6)),
    ),
    "site": (
        "the example site with real partners, through an upgrade, faults and a restore; one run of --minutes",
        lambda: iter([["tests.soaks.site"]]),
    ),
    "resume": (
        "uploads whose node is killed go on through another",
        seeds("tests.soaks.resume_rounds", 10, "--rounds", "--kind", "all"),
    ),
    "powercut": ("all hosts lose power at once (as root)", seeds("tests.soaks.power_rounds", 10, "--rounds")),
    "reclaim": ("the same while space is reclaimed", seeds("tests.soaks.power_rounds", 10, "--rounds", "--sweeping")),
    "trash": (
        "uploads and deletions fill small disks, and none is refused; one run of --minutes (as root)",
        lambda: iter([["tests.soaks.trash_pressure"]]),
    ),
    "upgrade": (
        "a release with a million files is upgraded under load, and each host is killed while it migrates",
        lambda: (["tests.soaks.large_upgrade", "--seed", str(seed)] for seed in count()),
    ),
    "pods": (
        "three containers start at once, and one is killed on the way (as root)",
        seeds("tests.soaks.pods", 20, "--rounds"),
    ),
    "package": (
        "only those scenarios of deploy that install the single file, the .deb and the RPM (as root)",
        lambda: iter([["tests.soaks.deploy", "package"]]),
    ),
    "deploy": (
        "the manual's commands under real systemd, Compose and Kubernetes, with clients running (as root)",
        lambda: iter([["tests.soaks.deploy"]]),
    ),
    "newest": (
        "the demo and all tests, in a clone with the newest dependencies that setup.cfg allows",
        lambda: iter([["tests.soaks.newest"]]),
    ),
    "table": ("what each session sees of a name, by random operations", seeds("tests.soaks.session_model", 50)),
    "fuzz": ("hostile bytes for every decoder, a minute each", lambda: repeat(["tests.fuzz", "--seconds", "60"])),
    "api": (
        "right and wrong requests to each route of the admin API and of the HTTPS port",
        lambda: (
            [
                "pytest",
                "-q",
                "tests/e2e/admin/test_api_fuzz.py",
                "tests/e2e/https/test_files.py",
                f"--hypothesis-seed={seed}",
            ]
            for seed in count()
        ),
    ),
    "hiccups": (
        "all tests, while each process stands still now and then",
        lambda: repeat(["pytest", "-q", "-p", "tests.soaks.hiccups", *SEVERAL_PROCESSES]),
    ),
    "mutants": ("each rule of the consensus broken: some seed must fail", lambda: repeat(["tests.sim.mutate"])),
    "clients": (
        "every client through every scenario; the second round is the long form",
        lambda: chain([["tests.soaks.client_table"]], repeat(["tests.soaks.client_table", "--long"])),
    ),
    "workflows": (
        "every client uploads into folders with rules, over existing files, through proxies and with cuts",
        lambda: repeat(["tests.soaks.workflow_table"]),
    ),
    "as2": (
        "every combination of signing, encryption, compression and MDN, to and from pyas2lib and libas2",
        lambda: repeat(["pytest", "-q", "--tb=short", "tests/e2e/as2/test_interoperability.py"]),
    ),
    "gateway": (
        "a move from sshd to a DMZ, a load balancer (both as root), and the client matrices through a gateway",
        lambda: repeat(
            [
                "pytest",
                "-q",
                "--tb=short",
                "tests/e2e/deployment/test_dmz.py",
                "tests/e2e/deployment/test_load_balancer.py",
                "tests/e2e/clients/test_scenarios.py",
                "tests/e2e/clients/test_delivery_matrix.py",
            ]
        ),
    ),
}


def main() -> int:
    """1 if a round failed."""
    parser = argparse.ArgumentParser(
        prog="scripts/soak",
        description="Goes on where the tests stop.",
        formatter_class=argparse.RawTextHelpFormatter,
        epilog="kinds:\n"
        + "\n".join(f"  {kind:9} {about}" for kind, (about, _) in KINDS.items())
        + "\n\nOther options, such as --old-members 1, are passed to the kind's program.\n"
        + "With --seed, --rounds, --layout or --fault, that program runs only once."
        + "\n\nexample: ./scripts/soak kills resume --minutes 30",
    )
    parser.add_argument("kind", nargs="+", choices=KINDS, metavar="KIND")
    parser.add_argument("--minutes", type=float, default=10.0, help="for each kind; a round that began is finished")
    options, passed_on = parser.parse_known_args()
    runs_once = any(word.startswith(("--seed", "--rounds", "--layout", "--fault")) for word in passed_on)
    for kind in options.kind:
        began = time.monotonic()
        for done, words in enumerate(KINDS[kind][1](), 1):
            command = [sys.executable, "-m", *words, *passed_on]
            if kind in ("site", "trash"):
                command += ["--minutes", f"{options.minutes:g}"]
            variables = {"PYTHONHASHSEED": "0", SOAK_VARIABLE: MODES.get(kind, "full")}
            shown = shlex.join([*(f"{name}={value}" for name, value in variables.items()), *command])
            print(f"--- {kind}, round {done}: {shown}", flush=True)
            if code := subprocess.run(command, env={**os.environ, **variables}).returncode:
                print(f"{kind} failed in round {done} (exit code {code}); the command above runs it again")
                return 1
            minutes = (time.monotonic() - began) / 60
            if runs_once or minutes >= options.minutes:
                print(f"--- {kind}: all well after {minutes:.0f} minutes and round {done}", flush=True)
                break
    return 0


if __name__ == "__main__":
    sys.exit(main())
