"""Runs the manual's commands under real systemd, Compose and Kubernetes, inside private namespaces (as root).

The soak builds the packages and the image, and follows the manual with SFTP clients running. After each scenario, it
compares every acknowledged file. Everything runs in the lab, a set of namespaces without a route out. Podman stands in
for Docker, dnsmasq for CoreDNS, and a debootstrap root for the base image. Podman and containerd are installed if they
are missing. With a filled cache, a complete run takes about 40 minutes on two idle cores.
"""

from __future__ import annotations

import argparse
import ipaddress
import os
import signal
import stat
import sys
import tempfile
from pathlib import Path

from tests.soaks.deploy import control_plane, lab, podman, registry, runner
from tests.soaks.deploy.commands import Unavailable
from tests.soaks.deploy.registry import Scenario
from tests.soaks.deploy.work import Work


def parse_options() -> argparse.Namespace:
    def absolute(text: str) -> Path:
        return Path(text).resolve()

    parser = argparse.ArgumentParser(prog="python -m tests.soaks.deploy", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a platform or a scenario; the default is all")
    parser.add_argument("--list", action="store_true", help="list the scenarios")
    parser.add_argument(
        "--cache",
        type=absolute,
        default=Path(tempfile.gettempdir(), "raftmft-deploy"),
        metavar="DIRECTORY",
        help="for tools, Debian roots and logs of failures (default: %(default)s)",
    )
    parser.add_argument(
        "--dist",
        type=absolute,
        action="append",
        default=[],
        metavar="DIRECTORY",
        help="use this output of ./scripts/package; repeat the option for revision 2",
    )
    parser.add_argument(
        "--jobs",
        type=int,
        default=len(os.sched_getaffinity(0)),
        metavar="N",
        help="run at most N platforms or deployments at once (default: one for each core)",
    )
    parser.add_argument("--prepare", action="store_true", help="only fill the cache")
    parser.add_argument("--shell", action="store_true", help="open a shell in a lab with Podman and Kubernetes")
    parser.add_argument("--in-lab", action="store_true", help="run in the lab that this shell is in")
    parser.add_argument("--image", help="with --in-lab: use this image of Podman instead of the Containerfile")
    parser.add_argument(
        "--publish-at",
        type=ipaddress.IPv4Address,
        default="127.0.0.1",
        metavar="ADDRESS",
        help="with --in-lab: a loopback address for Compose's ports, if another run uses 127.0.0.1",
    )
    options = parser.parse_args()
    if options.image and not (options.in_lab or options.prepare):
        parser.error("a new lab has no images; use --image with --in-lab")
    if options.jobs < 0:
        parser.error("--jobs must not be negative")
    if not options.publish_at.is_loopback:
        parser.error("--publish-at takes an address in 127.0.0.0/8")
    return options


def open_cache(cache: Path) -> None:
    """Root runs programs from the cache, so no other user may have created it or be able to change it."""
    cache.mkdir(mode=0o700, parents=True, exist_ok=True)
    about = cache.lstat()
    if about.st_uid != 0 or about.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise Unavailable(f"other users can change {cache}; name another directory with --cache")


def outside(work: Work, scenarios: list[Scenario], options: argparse.Namespace) -> int:
    """Downloads and builds, and then runs this program again in a new lab."""
    lab.check_machine(work.cache, *work.dists.values())
    work.apt("catatonit", "iproute2", "openssh-client")
    needs_containers = options.shell or any(one.platform in runner.DEPLOYMENTS for one in scenarios)
    programs = [podman.prepare(work)] if needs_containers else []
    for scenario in scenarios:
        if scenario.prepare:
            scenario.prepare(work)
    if options.prepare:
        return 0
    dists = [f"--dist={work.dist(revision)}" for revision in range(1, max(work.dists, default=0) + 1)]
    return lab.run_inside(
        work,
        [
            sys.executable,
            "-m",
            __package__,
            "--in-lab",
            f"--cache={work.cache}",
            *dists,
            f"--jobs={options.jobs}",
            *(["--shell"] if options.shell else options.names),
        ],
        programs,
        is_interactive=options.shell,
    )


def inside(work: Work, scenarios: list[Scenario], options: argparse.Namespace) -> int:
    os.environ["PATH"] = f"{podman.DOCKER_DIRECTORY}:{os.environ['PATH']}"
    if not options.shell:
        return runner.run(work, scenarios, options.jobs)
    podman.start(work)
    control_plane.start()
    print(
        f"To run scenarios here: {sys.executable} -m {__package__} --in-lab --cache={work.cache} "
        f"--dist={work.dist()} NAME...",
        flush=True,
    )
    os.execvp("bash", ["bash", "--norc"])


def main() -> int:
    options = parse_options()
    scenarios = registry.select(options.names)
    if options.list:
        for one in scenarios:
            summary = (one.function.__doc__ or "").partition("\n")[0]
            print(f"{one.name:34} {summary}")
        return 0
    if os.geteuid() != 0:
        raise Unavailable("this soak creates namespaces and cgroups; run it as root")
    os.umask(0o022)
    open_cache(options.cache)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="run-", dir=lab.directory() if options.in_lab else options.cache) as folder:
        work = Work(
            options.cache,
            Path(folder),
            options.in_lab,
            dict(enumerate(options.dist, 1)),
            options.image,
            str(options.publish_at),
        )
        return (inside if options.in_lab else outside)(work, scenarios, options)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Unavailable as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
