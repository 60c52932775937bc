"""Hosts that run a real systemd: minimal Debian roots that systemd-nspawn boots inside the lab.

They share a bridge in a network namespace of its own, and have the addresses of docs/getting-started/install.md.
"""

from __future__ import annotations

import os
import resource
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.harness import wait_for
from tests.support.cluster.machines import Machines

PACKAGES = ("systemd-sysv", "dbus", "procps", "ca-certificates", "openssh-client", "gpg", "gpg-agent")
"""What a root needs beyond a minimal Debian. Python is not among them."""
CGROUPS = Path("/sys/fs/cgroup/systemd")
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Host:
    """One host. Its disk is the directory `root`, and its commands run in `home`. Its /tmp is mounted noexec."""

    def __init__(self, name: str, address: str, namespace: str, root: Path, options: Sequence[str]) -> None:
        self.name = name
        self.address = address
        self.root = root
        self.home = root / "root"
        self.profile = ""
        """Shell lines that run before every script."""
        self._namespace = namespace
        self._options = options
        self._cgroup = CGROUPS / namespace
        self._container: subprocess.Popen[bytes] | None = None
        self._init = 0

    def install(self, template: Path) -> None:
        """Replaces the host's disk with a copy of `template`, and boots it."""
        self.power_off()
        shutil.rmtree(self.root, ignore_errors=True)
        self.root.mkdir()
        # Most files are in /usr, where they are replaced but never changed, so hosts can share them.
        links = ["--link"] if template.stat().st_dev == self.root.stat().st_dev else []
        subprocess.run(["cp", "-a", *links, template / "usr", self.root], check=True)
        others = [part for part in template.iterdir() if part.name != "usr"]
        subprocess.run(["cp", "-a", *others, self.root], check=True)
        (self.root / "etc/hostname").write_text(f"{self.name}\n")
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost {self.name}\n")
        (self.root / "etc/machine-id").write_text(f"{os.urandom(16).hex()}\n")
        self.boot()

    def boot(self) -> None:
        """Starts the host, and returns when its systemd accepts commands."""
        self._cgroup.mkdir()
        command = [
            "systemd-nspawn",
            "--quiet",
            "--boot",
            f"--directory={self.root}",
            f"--machine={self._namespace}",
            f"--hostname={self.name}",
            f"--network-namespace-path=/run/netns/{self._namespace}",
            "--register=no",
            "--keep-unit",
            "--resolv-conf=off",
            "--link-journal=no",
            "--console=pipe",
            "--tmpfs=/tmp:noexec,mode=1777",
            f"--rlimit=NOFILE={resource.getrlimit(resource.RLIMIT_NOFILE)[1]}",
            *self._options,
            "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1",
        ]  # the lab has cgroup v1, which systemd 256 and later refuse
        with open(self.root.with_suffix(".console"), "ab") as console:
            self._container = subprocess.Popen(
                ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', self._cgroup, *command],
                env={**os.environ, "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "0"},
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
            )
        self._init = wait_for(f"the first process of {self.name}", self._find_init)
        wait_for(f"the boot of {self.name}", lambda: self.succeeds("systemctl is-active basic.target dbus"), 180)

    def _find_init(self) -> int | None:
        assert self._container
        assert self._container.poll() is None, self.root.with_suffix(".console").read_text()
        for child in Path(f"/proc/{self._container.pid}/task/{self._container.pid}/children").read_text().split():
            try:
                if Path(f"/proc/{child}/comm").read_text() == "systemd\n":
                    return int(child)
            except FileNotFoundError, ProcessLookupError:
                continue
        return None

    def attempt(self, script: str, timeout_s: float = 300) -> subprocess.CompletedProcess[str]:
        """Runs a script as root, up to its first failing command."""
        return subprocess.run(
            [
                "nsenter",
                "--all",
                f"--target={self._init}",
                "env",
                "-i",
                "-C",
                "/root",
                f"PATH={PATH}",
                "HOME=/root",
                "LANG=C.UTF-8",
                "bash",
                "-euo",
                "pipefail",
                "-c",
                f"{self.profile}\n{script}",
            ],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
        )

    def run(self, script: str, timeout_s: float = 300) -> str:
        """Returns the standard output of a script, which must succeed."""
        done = self.attempt(script, timeout_s)
        assert not done.returncode, f"on {self.name}: exit code {done.returncode}\n{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def succeeds(self, script: str) -> bool:
        return self.attempt(script).returncode == 0

    def service(self, name: str, unit: str = "raftmft") -> str:
        """Returns a property of a unit, such as MainPID."""
        return self.run(f"systemctl show --value -p {name} {unit}").strip()

    def journal(self, lines: int = 60) -> str:
        return self.attempt(f"journalctl --no-pager -n {lines} -u 'raftmft*'").stdout

    def reboot(self) -> None:
        """Shuts the host down in an orderly way, and boots it again."""
        assert self._container
        self.attempt("systemctl reboot")
        self._container.wait(180)
        self.power_off()
        self.boot()

    def power_off(self) -> None:
        """Kills all processes of the host."""
        if self._container and self._container.poll() is None:
            os.kill(self._find_init() or self._container.pid, signal.SIGKILL)
            self._container.wait()
        self._container = None
        wait_for(f"the last process of {self.name} to end", self._remove_cgroup)

    def _remove_cgroup(self) -> bool:
        try:
            for directory, _, _ in os.walk(self._cgroup, topdown=False):
                os.rmdir(directory)
        except OSError:
            return False
        return True


class Hosts:
    """The hosts on one bridge, with their disks in `folder`."""

    def __init__(self, folder: Path, network: Machines) -> None:
        self._folder = folder
        self._network = network
        self.all: list[Host] = []

    def add(self, name: str, number: int, template: Path, *options: str) -> Host:
        """Boots a copy of `template` with the address 10.77.0.`number`. `options` are those of systemd-nspawn."""
        namespace, address = self._network.wire(name, number)
        host = Host(name, address, namespace, self._folder / name, options)
        self.all.append(host)
        host.install(template)
        return host

    def client_prefix(self, name: str = "clients", number: int = 100) -> list[str]:
        """Adds an address to the bridge, and returns the words that make a program of the lab use it."""
        namespace, _ = self._network.wire(name, number)
        return ["nsenter", f"--net=/run/netns/{namespace}"]


@contextmanager
def systemd_hosts(folder: Path) -> Iterator[Hosts]:
    """Yields an empty network, and powers its hosts off afterward. After a failure, prints their journals."""
    folder.mkdir(parents=True, exist_ok=True)
    network = Machines(folder, "")
    hosts = Hosts(folder, network)
    try:
        network.open()
        yield hosts
    except Exception:
        for host in hosts.all:
            print(f"--- the journal of {host.name}\n{host.journal()}")
        raise
    finally:
        for host in hosts.all:
            host.power_off()
        network.close()
