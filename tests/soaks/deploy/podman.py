"""Podman in the lab, with a stand-in for the base image so that the Containerfile builds offline."""

from __future__ import annotations

import os
import re
import resource
import shutil
from pathlib import Path

from tests.soaks.deploy import lab
from tests.soaks.deploy.commands import locked, run, start_daemon, succeeds, until
from tests.soaks.deploy.work import BUILD_LIMIT_S, Work
from tests.support.manual.fences import CHECKOUT

CONTAINERFILE = "deploy/container/Containerfile"
BASE_IMAGE = "docker.io/library/debian:13-slim"
BASE_SUITE = "trixie"
DOCKER_DIRECTORY = Path(__file__).with_name("bin")
_CONFIGURATION = """\
[containers]
default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
network_config_dir = "{networks}"
"""


def prepare(work: Work) -> Path:
    """Installs the tools of both container platforms and builds what the image needs. Returns the tools' directory."""
    work.apt(
        "podman",
        "runc",
        "netavark",
        "aardvark-dns",
        "iptables",
        "containerd",
        "containernetworking-plugins",
        "conntrack",
        "dnsmasq-base",
        "openssl",
    )
    if not work.image:
        _offline_source(work)
        work.executable()
    return (
        work.conda(
            "tools",
            "kubernetes-server",
            "kubernetes-node",
            "kubernetes-client",
            "kubernetes-helm",
            "etcd",
            "docker-compose",
        )
        / "bin"
    )


def start(work: Work) -> None:
    """Starts Podman's Docker API and builds the image, unless that is done. Later builds reuse its layers."""
    folder = lab.directory()
    with locked(folder / "podman.lock"):
        socket = Path(os.environ["DOCKER_HOST"].removeprefix("unix://"))
        if not socket.exists():
            # The default limits may exceed the machine's hard limits.
            Path(os.environ["CONTAINERS_CONF"]).write_text(
                _CONFIGURATION.format(
                    files=resource.getrlimit(resource.RLIMIT_NOFILE)[1],
                    networks=folder / "networks",
                    processes=resource.getrlimit(resource.RLIMIT_NPROC)[1],
                )
            )
            run("podman", "info")
            (containers := lab.CGROUPS / "cpu/libpod_parent").mkdir(exist_ok=True)
            (containers / "cpu.shares").write_text(str(lab.CPU_SHARES))
            start_daemon(folder / "podman.log", "podman", "system", "service", "--time", 0, os.environ["DOCKER_HOST"])
            until("Podman's socket", socket.exists)
        if not work.image and not succeeds("podman", "image", "exists", BASE_IMAGE):
            _import_base(work)
            run("docker", "build", "-f", CONTAINERFILE, ".", cwd=copy_checkout(work, "image"), timeout_s=BUILD_LIMIT_S)


def copy_checkout(work: Work, name: str) -> Path:
    """Returns a directory with what the manual's commands use of a checkout in which ./scripts/package has run."""
    folder = work.scratch(name)
    shutil.copytree(CHECKOUT / "deploy", folder / "deploy", ignore=shutil.ignore_patterns(".env"))
    for rules in CHECKOUT.glob(".*erignore"):
        shutil.copy(rules, folder)
    (folder / "scripts").mkdir()
    (folder / "scripts/package").symlink_to(shutil.which("true") or "")  # it needs the network, and ran beforehand
    if work.image:
        (folder / CONTAINERFILE).write_text(f"FROM {work.image}\n")
    else:
        (folder / "dist").mkdir()
        shutil.copy2(work.executable(), folder / "dist")
    return folder


def _offline_source(work: Work) -> Path:
    commands = (CHECKOUT / CONTAINERFILE).read_text().replace("\\\n", " ")
    words = " ".join(re.findall(r"apt-get install ([^&;\n]*)", commands)).split()
    return work.debs(BASE_SUITE, *(word for word in words if not word.startswith("-")))


def _import_base(work: Work) -> None:
    root = work.copy_root(work.debian_root(BASE_SUITE), "base")
    shutil.copytree(_offline_source(work), root / "offline")
    (root / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/offline ./\n")
    run(
        "bash",
        "-o",
        "pipefail",
        "-c",
        'tar -c --exclude "./usr/share/doc/*" --exclude "./usr/share/locale/*" '
        '--exclude "./var/lib/apt/lists/*" . | podman import -c "ENV PATH=$1" - "$0"',
        BASE_IMAGE,
        "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        cwd=root,
    )
    shutil.rmtree(root)
