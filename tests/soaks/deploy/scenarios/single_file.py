"""The single file runs offline in minimal roots without Python: Debian 11 and 13, and the glibc 2.28 of RHEL 8.

Each root has only its own loopback interface, and its /tmp is mounted noexec.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.soaks.deploy.clients import Clients
from tests.soaks.deploy.commands import call, run, until
from tests.soaks.deploy.registry import scenario
from tests.soaks.deploy.work import Work

ROOT = 0
USER = 1000
HOMES = {ROOT: "/root", USER: "/home/user"}
BUILDS = {ROOT: "/usr/local/lib/raftmft/", USER: "/home/user/.local/share/raftmft/"}
ROOT_PACKAGES = {"bullseye": ("ca-certificates",), "trixie": ()}
OLDEST_SYSTEM = ("sysroot_linux-64=2.28", "bash", "coreutils", "sed", "libgcc")
"""The sysroot has the C library of an Enterprise Linux 8. The others stand in for its base system."""
HOST_LIBRARIES = re.compile(r"(ld|lib(c|m|dl|rt|util|pthread|resolv|nss_\w+|crypt|gcc_s|stdc\+\+|nettle))[-.].*")
"""The C library and the compiler's runtime. asyncssh also loads Nettle if the host has it."""
FIRST_PROCESS = """
ip link set lo up
mount -t proc proc "$0/proc"
mount --rbind /dev "$0/dev"
mount -t tmpfs -o noexec,mode=1777 tmpfs "$0/tmp"
echo ready
while :; do sleep 3600 & wait $!; done
"""
TLS_SERVER = """
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
openssl req -new -newkey rsa:2048 -nodes -subj /CN=partner -keyout server.key -out server.csr
openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -set_serial 1 -extfile <(echo subjectAltName=IP:127.0.0.1) \
  -out server.crt
openssl s_server -www -accept 127.0.0.1:8443 -key server.key -cert server.crt > server.log 2>&1 &
until (: < /dev/tcp/127.0.0.1/8443) 2> /dev/null; do kill -0 $!; done
"""
ADD_CONNECTION = """
raftmft config set rules.allowed_hosts 127.0.0.1:8443
printf '[default]\\naws_access_key_id = a\\naws_secret_access_key = b\\n' > s3.keys
chmod 600 s3.keys
raftmft connection add partner s3://files/in --s3-endpoint https://127.0.0.1:8443 --s3-credentials-file s3.keys
"""
LOAD_MODULES = """
import ctypes, pathlib, sys
import google.protobuf.descriptor_pb2  # falls back to Python, because this root has no libstdc++
for pattern in ("*.cpython-*.so", "*.abi3.so"):
    for path in pathlib.Path(sys.prefix).rglob(pattern):
        if path.parent.name != "_upb":
            ctypes.CDLL(path)
"""
"""Loads the extension modules that a node needs only for some features, such as message queues."""
DEBIAN_LAYOUT = "cp ca.crt /usr/local/share/ca-certificates/; update-ca-certificates"
RHEL_LAYOUT = "rm -r /etc/ssl /usr/lib/ssl; mkdir -p /etc/pki/tls/certs; cp ca.crt /etc/pki/tls/certs/ca-bundle.crt"


class Root:
    """A root directory with network, mount and PID namespaces of its own."""

    def __init__(self, directory: Path, first_process: int) -> None:
        self.directory = directory
        self.enter = ["nsenter", f"--target={first_process}", "--net", "--mount", "--pid"]

    def command(self, script: str, user: int = ROOT) -> list[str]:
        home = HOMES[user]
        return [
            *self.enter,
            "chroot",
            f"--userspec={user}:{user}",
            str(self.directory),
            "/usr/bin/env",
            "-i",
            "-C",
            home,
            f"HOME={home}",
            f"RAFTMFT_DATA_DIR={home}/data",
            "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin",
            "bash",
            "-euo",
            "pipefail",
            "-c",
            script,
        ]

    def run(self, script: str, user: int = ROOT) -> str:
        return run(*self.command(script, user))

    def raftmft(self, *words: str, input: str | None = None, user: int = ROOT) -> str:
        # A user can open /dev/stdin only if that user has created the pipe.
        return run(*self.command(f"cat | raftmft {shlex.join(words)}", user), input=input, timeout_s=900)

    @contextmanager
    def node(self, user: int = ROOT) -> Iterator[None]:
        """Runs a node within the block, and expects it to stop cleanly."""
        log = self.directory / "node.log"
        with open(log, "wb") as output:
            process = subprocess.Popen(
                self.command("echo $$ > node.pid; exec raftmft node", user),
                stdout=output,
                stderr=output,
                stdin=subprocess.DEVNULL,
            )
        try:
            self.raftmft("status", "--wait", "ready", "--timeout", "180", user=user)
            yield
            self.run("kill $(< node.pid)", user)
            assert process.wait(180) == 0
        except Exception:
            print(log.read_text()[-5000:])
            raise

    def workers(self, user: int) -> set[str]:
        """Returns the process IDs of the node's workers."""
        return set(
            self.run(
                """for process in /proc/[0-9]*; do
                                 [[ $(tr '\\0' ' ' < $process/cmdline) != *raftmft[.]worker* ]] || echo ${process##*/}
                               done 2> /dev/null""",
                user,
            ).split()
        )


@contextmanager
def entered(directory: Path, executable: Path) -> Iterator[Root]:
    """Copies the single file into a root, and ends all processes of that root afterward."""
    assert not [*directory.glob("usr/bin/python*"), *directory.glob("usr/lib/python3*/os.py")]
    for path in ("proc", "dev", "tmp", "root", "home/user", "usr/local/bin"):
        (directory / path).mkdir(parents=True, exist_ok=True)
    directory.chmod(0o755)
    os.chown(directory / "home/user", USER, USER)
    with open(directory / "etc/passwd", "a") as accounts:
        accounts.write(f"user:x:{USER}:{USER}::{HOMES[USER]}:/bin/sh\n")
    shutil.copy(executable, directory / "usr/local/bin/raftmft")
    with subprocess.Popen(
        ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "bash", "-ec", FIRST_PROCESS, directory],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
    ) as holder:
        try:
            assert holder.stdout and holder.stdout.readline() == b"ready\n"
            yield Root(directory, int(Path(f"/proc/{holder.pid}/task/{holder.pid}/children").read_text()))
        finally:
            holder.kill()


def transfer(work: Work, root: Root, user: int) -> None:
    """Starts a cluster. Transfers work before and after /tmp is emptied, also with workers that start afterward."""
    root.raftmft("init", "--cluster-name", "files", "--name", "a", "--advertise", "127.0.0.1", user=user)
    with root.node(user):
        clients = Clients(work.scratch("clients"), lambda: [("127.0.0.1", 2222)], root.enter[:3])
        clients.enroll(partial(root.raftmft, user=user))
        upload(clients)
        root.run("shopt -s dotglob; rm -rf /tmp/* /var/tmp/*")
        assert (old := root.workers(user))
        root.run(f"kill -KILL {' '.join(old)}", user)
        until("new workers", lambda: len(root.workers(user) - old) >= len(old))
        until("a login", lambda: call(*clients.sftp_command(), input="ls\n").returncode == 0)
        upload(clients)
        print(f"user {user}: {clients.compare()} files are identical")
        check_libraries(root, user)


def upload(clients: Clients) -> None:
    with clients.no_failures():
        clients.start()
        try:
            clients.wait_progress()
        finally:
            clients.stop()


def check_libraries(root: Root, user: int) -> None:
    """The node and its workers use the bundled libraries, also if the host has its own OpenSSL or SQLite."""
    maps = run(
        *root.enter,
        "bash",
        "-c",
        'cd "$0"; for pid; do cat proc/$pid/maps; done',
        root.directory,
        root.run("cat node.pid", user).strip(),
        *root.workers(user),
    )
    libraries = {path.removeprefix(str(root.directory)) for path in re.findall(r" (/\S+\.so\S*)", maps)}
    assert any(path.startswith(BUILDS[user]) for path in libraries), libraries
    foreign = [
        path
        for path in libraries
        if not path.startswith(BUILDS[user]) and not HOST_LIBRARIES.fullmatch(Path(path).name)
    ]
    assert not foreign, foreign


def is_partner_trusted(root: Root) -> bool:
    report = json.loads(call(*root.command("raftmft connection test partner -o json")).stdout)
    result = next(step["result"] for step in report["steps"] if step["step"] == "verify")
    assert result != "skipped", report
    return bool(result == "passed")


def check_host_cas(root: Root) -> None:
    root.run(TLS_SERVER)
    with root.node():
        root.run(ADD_CONNECTION)
        assert not is_partner_trusted(root)
        root.run(DEBIAN_LAYOUT)
        assert is_partner_trusted(root)
    root.run(RHEL_LAYOUT)
    with root.node():
        assert is_partner_trusted(root)


def prepare_debian(suite: str, work: Work) -> Path:
    work.dist()
    return work.debian_root(suite, *ROOT_PACKAGES[suite])


def use_debian(suite: str, work: Work) -> None:
    with entered(work.copy_root(work.debian_root(suite, *ROOT_PACKAGES[suite]), suite), work.executable()) as root:
        transfer(work, root, USER)  # first, because a user would share the build that root has unpacked
        transfer(work, root, ROOT)
        if "ca-certificates" in ROOT_PACKAGES[suite]:
            check_host_cas(root)


@scenario("package", order=20, prepare=partial(prepare_debian, "bullseye"))
def file_on_debian_11(work: Work) -> None:
    """The single file serves transfers as root and as a user, and trusts the host's CAs."""
    use_debian("bullseye", work)


@scenario("package", order=21, prepare=partial(prepare_debian, "trixie"))
def file_on_debian_13(work: Work) -> None:
    """The single file serves transfers as root and as a user, on a host that has no CAs."""
    use_debian("trixie", work)


def prepare_oldest(work: Work) -> None:
    work.dist()
    work.conda("glibc", *OLDEST_SYSTEM)


@scenario("package", order=22, prepare=prepare_oldest)
def file_on_glibc_2_28(work: Work) -> None:
    """The single file serves transfers, and loads all its modules, with the oldest supported C library."""
    prefix = work.conda("glibc", *OLDEST_SYSTEM)
    directory = work.scratch("glibc")
    sysroot = prefix / "x86_64-conda-linux-gnu/sysroot"
    for path in ("usr", "etc"):
        (directory / path).mkdir()
    run("cp", "-a", sysroot / "lib64", directory)
    run("cp", "-a", prefix / "bin", prefix / "lib", directory / "usr")
    run("cp", sysroot / "usr/bin/getconf", directory / "usr/bin")
    run("cp", prefix / "lib/libgcc_s.so.1", directory / "lib64")
    (directory / "bin").symlink_to("usr/bin")
    (directory / "usr/bin/sh").unlink(missing_ok=True)
    (directory / "usr/bin/sh").symlink_to("bash")
    (directory / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    with entered(directory, work.executable()) as root:
        assert root.run("getconf GNU_LIBC_VERSION") == "glibc 2.28\n"
        transfer(work, root, ROOT)
        root.run(f"{BUILDS[ROOT]}*/bin/python -I -c {shlex.quote(LOAD_MODULES)}")
