"""The lab: private network, mount, PID, IPC, UTS and cgroup namespaces around one command.

Podman and the kubelet change the firewall, mounts, cgroups and sysctls, so they run only here. The network has no route
out, and the machine-wide sysctls are read-only. When the first process ends, the kernel ends all others and removes the
namespaces with their mounts and interfaces. Only the cgroups are left to remove.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from tests.soaks.deploy.commands import Unavailable, run, until
from tests.soaks.deploy.work import Work
from tests.support.manual.fences import CHECKOUT

HOSTNAME = "lab"
CGROUPS = Path("/sys/fs/cgroup")
CONTROLLERS = ("cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids", "name=systemd")
CPU_SHARES = 4096
"""With the default of 1024, all clusters of the lab together would get as much CPU time as one other busy process."""
EMPTY_DIRECTORIES = ("/run", "/dev/shm")
PRIVATE_DIRECTORIES = ("/var/lib", "/var/log", "/var/cache", "/var/tmp", "/opt")
PRIVATE_FILES = {
    "/etc/resolv.conf": "nameserver 127.0.0.1",
    "/etc/hosts": f"127.0.0.1 localhost {HOSTNAME}",
    # The kubelet refuses to start unless it reads these values.
    "/proc/sys/vm/overcommit_memory": "1",
    "/proc/sys/kernel/panic": "10",
    "/proc/sys/kernel/panic_on_oops": "1",
}


def check_machine(*needed: Path) -> None:
    """Raises Unavailable if this machine cannot run a lab, or if the lab would hide a needed path."""
    if missing := set(CONTROLLERS) - {name for hierarchy in _own_cgroups() for name in hierarchy.split(",")}:
        raise Unavailable(
            f"this soak needs cgroup v1, and {min(missing)} is not mounted; "
            "boot with systemd.unified_cgroup_hierarchy=0"
        )
    for path in (CHECKOUT, Path(sys.executable).resolve(), *needed):
        for hidden in (*EMPTY_DIRECTORIES, *PRIVATE_DIRECTORIES):
            if path.is_relative_to(hidden):
                raise Unavailable(f"the lab has its own {hidden}, so it cannot see {path}; move that elsewhere")


def directory() -> Path:
    """Returns the directory for the state of the lab in which this process runs. Raises Unavailable outside a lab."""
    if socket.gethostname() != HOSTNAME or "LAB" not in os.environ or run("ip", "route", "show", "default"):
        raise Unavailable("this is not a lab; omit --in-lab, or open a lab with --shell")
    return Path(os.environ["LAB"])


def run_inside(work: Work, command: Sequence[str], programs: Sequence[Path], *, is_interactive: bool = False) -> int:
    """Runs a command in a new lab, with `programs` on its PATH, and returns the exit code.

    No process, mount or cgroup remains afterward, even after an exception.
    """
    (work.folder / "home").mkdir()
    environment = {
        "PATH": ":".join(map(str, (*programs, "/usr/sbin:/usr/bin:/sbin:/bin"))),
        "LAB": str(work.folder),
        "HOME": str(work.folder / "home"),
        "LANG": "C.UTF-8",
        "TERM": os.environ.get("TERM", "dumb"),
        "CONTAINERS_CONF": str(work.folder / "containers.conf"),
        "DOCKER_HOST": "unix:///run/podman.sock",
        "KUBECONFIG": str(work.folder / "k8s/config"),
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    # Below this process's own cgroups, so that their limits still apply.
    groups = [parent / f"raftmft-{work.folder.name}" for parent in _own_cgroups().values()]

    def join_cgroups() -> None:
        for group in groups:
            (group / "cgroup.procs").write_text("0")

    try:
        for group in groups:
            group.mkdir()
            if (group / "cpu.shares").exists():
                (group / "cpu.shares").write_text(str(CPU_SHARES))
            for name in ("cpuset.cpus", "cpuset.mems"):
                if (group / name).exists():
                    (group / name).write_text((group.parent / name).read_text())
        with subprocess.Popen(
            [
                "setpriv",
                "--pdeathsig",
                "KILL",
                "unshare",
                "--net",
                "--mount",
                "--pid",
                "--ipc",
                "--uts",
                "--cgroup",
                "--fork",
                "--kill-child",
                "--mount-proc",
                sys.executable,
                "-m",
                __name__,
                *command,
            ],
            cwd=CHECKOUT,
            env=environment,
            preexec_fn=join_cgroups,
            start_new_session=not is_interactive,
            stdin=None if is_interactive else subprocess.DEVNULL,
        ) as process:
            try:
                return process.wait()
            finally:
                for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # a second one must not end the clean-up
                    signal.signal(number, signal.SIG_IGN)
                process.kill()
    finally:
        until(
            f"the removal of the cgroups raftmft-{work.folder.name}",
            lambda: all([_remove_cgroup(group) for group in groups]),
        )


def _own_cgroups() -> dict[str, Path]:
    """Maps the controllers of each hierarchy that the lab uses, such as "cpu,cpuacct", to this process's cgroup."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {
        names: CGROUPS / names.removeprefix("name=") / path.lstrip("/")
        for _, names, path in lines
        if set(names.split(",")) & set(CONTROLLERS)
    }


def _remove_cgroup(group: Path) -> bool:
    for path, _, _ in os.walk(group, topdown=False):
        with suppress(OSError):
            if (state := Path(path, "freezer.state")).exists():
                state.write_text("THAWED")  # a frozen process cannot die
            os.rmdir(path)
    return not group.exists()


def _isolate(folder: Path) -> None:
    assert os.getpid() == 1, "only the first process of a new lab may do this"
    socket.sethostname(HOSTNAME)
    run("ip", "link", "set", "lo", "up")
    hierarchies = _own_cgroups()
    run("umount", "--recursive", "/sys")
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    for path in (CGROUPS, *EMPTY_DIRECTORIES):
        run("mount", "-t", "tmpfs", "tmpfs", path)
    for names in hierarchies:
        (point := CGROUPS / names.removeprefix("name=")).mkdir()
        run("mount", "-t", "cgroup", "-o", f"none,{names}" if names.startswith("name=") else names, "cgroup", point)
        for name in names.split(",") if "," in names else ():
            (CGROUPS / name).symlink_to(names)
    for path in PRIVATE_DIRECTORIES:
        (private := folder / f"root{path}").mkdir(parents=True)
        run("mount", "--bind", private, path)
    for name in ("vm", "kernel", "fs"):
        run("mount", "--bind", "-o", "ro", f"/proc/sys/{name}", f"/proc/sys/{name}")
    for path, text in PRIVATE_FILES.items():
        (private := Path("/run", path.replace("/", "_"))).write_text(f"{text}\n")
        run("mount", "--bind", private, path)
    run("mount", "--make-rshared", "/")  # the kubelet needs it; unshare has cut the propagation to the machine


if __name__ == "__main__":
    _isolate(Path(os.environ["LAB"]))
    os.execvp("catatonit", ["catatonit", "--", *sys.argv[1:]])
