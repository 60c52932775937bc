"""The life of a cluster under systemd, by the manual's own commands, while clients upload.

Host a is Debian 12 and starts with the previous release, installed with pip. Hosts b and c are Debian 11 and 13
without Python. The steps build on each other.
"""

from __future__ import annotations

import json
import shlex
import shutil
import sys
import time
from pathlib import Path
from typing import Any

from tests.soaks.deploy.clients import Clients
from tests.soaks.deploy.commands import run, until
from tests.soaks.deploy.hosts import PACKAGES, Host, Hosts, systemd_hosts
from tests.soaks.deploy.registry import scenario
from tests.soaks.deploy.work import BUILD_LIMIT_S, Work
from tests.support.cluster.released import LATEST
from tests.support.manual.fences import CHECKOUT, shell_blocks

INSTALL = "docs/getting-started/install.md"
UPGRADE = "docs/operations/upgrade.md"
RECOVER = "docs/recovery/recover-cluster.md"
KEYS = "docs/operations/keys.md"
BACKUPS = "docs/recovery/backups.md"
BUILDS = "/usr/local/lib/raftmft"
BACKUP_MOUNT = "/mnt/backups"

# Exit codes of raftmft status.
DEGRADED = 3
NO_QUORUM = 4

HEALED_WITHIN_S = 300
HOOK = """#!/bin/sh
cat > "/var/lib/raftmft-command/$RAFTMFT_EVENT_NAME"
"""


def roots(work: Work) -> dict[str, Path]:
    return {
        "a": work.debian_root("bookworm", *PACKAGES, "python3-venv"),
        "b": work.debian_root("bullseye", *PACKAGES),
        "c": work.debian_root("trixie", *PACKAGES),
    }


def pip_release(work: Work) -> Path:
    """Returns a checkout of LATEST. Its directory `wheels` has its locked libraries for Debian 12."""

    def create(checkout: Path) -> None:
        checkout.mkdir()
        run("git", "-C", CHECKOUT, "archive", "-o", checkout / "source.tar", LATEST)
        run("tar", "-xf", "source.tar", cwd=checkout)
        for groups in ("build", "base,queues,traces"):
            (checkout / "locked.txt").write_text(
                run(sys.executable, "scripts/dependencies/lockfile.py", groups, cwd=checkout)
            )
            run(
                sys.executable,
                "-m",
                "pip",
                "download",
                "--no-deps",
                "--python-version=3.11",
                "--dest=wheels",
                "--requirement=locked.txt",
                cwd=checkout,
                timeout_s=BUILD_LIMIT_S,
            )

    return work.cached("pip-release", (LATEST,), create)


def prepare(work: Work) -> None:
    work.apt("systemd-container")
    roots(work)
    pip_release(work)
    work.executable(1)
    work.executable(2)


def block(page: str, label: str) -> str:
    (text,) = (one.text for one in shell_blocks(page) if one.label == label)
    return text


def follow(host: Host, script: str) -> str:
    """Runs a block of the manual. A `raftmft status` at its end may report a degraded cluster."""
    done = host.attempt(script, 900)
    is_degraded = done.returncode == DEGRADED and script.splitlines()[-1].startswith("raftmft status")
    assert done.returncode == 0 or is_degraded, (
        f"on {host.name}: exit code {done.returncode}\n{script}\n{done.stdout}{done.stderr}"
    )
    return done.stdout


def status(host: Host) -> dict[str, Any]:
    """Returns the output of raftmft status, which is empty if the node does not answer."""
    return json.loads(host.attempt("raftmft status -o json").stdout or "{}")


def programs(host: Host) -> dict[int, str]:
    """Returns the Python interpreter of the node and of each of its children, by process ID."""
    lines = host.run("""main=$(systemctl show --value -p MainPID raftmft)
                        for pid in $main $(pgrep -P $main); do echo $pid $(readlink /proc/$pid/exe); done""")
    found = (line.partition(" ") for line in lines.splitlines())
    return {int(pid): program for pid, _, program in found if "python" in program}


def running_build(host: Host) -> str:
    """Returns the directory of the build that the node and its workers run."""
    builds = {str(Path(program).parents[1]) for program in programs(host).values()}
    assert len(builds) == 1, f"the processes of {host.name} run different builds: {builds}"
    return builds.pop()


class Site:
    """The three hosts, their clients, and the directory that stands for a network file system."""

    def __init__(self, work: Work, hosts: Hosts) -> None:
        self.work = work
        self.roots = roots(work)
        self.backups = work.scratch("backups")
        self.backups.chmod(0o755)
        self.hosts = [
            hosts.add(name, number, root, f"--bind={self.backups}:{BACKUP_MOUNT}")
            for number, (name, root) in enumerate(self.roots.items(), 1)
        ]
        self.a, self.b, self.c = self.hosts
        for host in self.hosts:
            self._configure(host)
        self.clients = Clients(
            work.scratch("clients"), lambda: [(host.address, 2222) for host in self.hosts], hosts.client_prefix()
        )

    def _configure(self, host: Host) -> None:
        host.profile = block(INSTALL, "every host")
        # A backup directory needs the same user ID on every host, and useradd takes the highest free one.
        host.run("echo SYS_UID_MAX 900 >> /etc/login.defs")
        override = host.root / "etc/systemd/system/raftmft.service.d/override.conf"
        override.parent.mkdir()
        override.write_text(f"[Service]\nReadWritePaths=-{BACKUP_MOUNT}\n")

    def download(self, host: Host, revision: int) -> None:
        """Puts a build and its checksums into root's home, in place of any other."""
        host.run("rm -f raftmft-*")
        shutil.copyfile(file := self.work.executable(revision), host.home / file.name)
        shutil.copyfile(file.with_name("SHA256SUMS"), host.home / "SHA256SUMS")

    def install(self, host: Host) -> None:
        self.download(host, 1)
        follow(host, block(INSTALL, "every host, install"))

    def replace_disk(self, host: Host) -> None:
        """Boots the host from a new system disk, and installs the program."""
        host.install(self.roots[host.name])
        self._configure(host)
        self.install(host)

    def give_token(self, member: Host, host: Host, name: str) -> None:
        follow(member, block(RECOVER, "a member that serves"))
        shutil.move(member.home / "b.token", host.home / name)

    def upgrade(self, host: Host, revision: int) -> None:
        self.download(host, revision)
        with self.clients.no_failures():
            follow(host, block(UPGRADE, "each host"))
        self.wait_healthy()

    def wait_healthy(self) -> None:
        def is_healthy(host: Host) -> bool:
            document = status(host)
            members = [(member["name"], member["state"]) for member in document.get("members", ())]
            return (
                sorted(members) == [(name, "alive") for name in self.roots]
                and document["verdict"] == "ok"
                and not document["under_replicated"]
            )

        for host in self.hosts:
            until(f"a healthy cluster on {host.name}", lambda host=host: is_healthy(host), HEALED_WITHIN_S)

    def sftp(self, batch: str) -> None:
        run(*self.clients.sftp_command(), input=batch)


def released_block(site: Site, label: str) -> str:
    return block(str(pip_release(site.work) / INSTALL), label)


def install_with_pip(site: Site) -> None:
    shutil.copytree(pip_release(site.work), site.a.home / "checkout")
    site.a.profile = released_block(site, "every host") + "\nexport PATH=/opt/raftmft/bin:$PATH\n"
    offline = "cd checkout; export PIP_NO_INDEX=1 PIP_FIND_LINKS=$PWD/wheels\n"
    site.a.run(offline + released_block(site, "every host, pip"), BUILD_LIMIT_S)


def create_cluster(site: Site) -> None:
    a, b, c = site.hosts
    follow(a, released_block(site, "host A"))
    follow(a, released_block(site, "host A, tokens"))
    for host in (b, c):
        assert not host.succeeds("command -v python3")
        site.install(host)
        shutil.move(a.home / f"{host.name}.token", host.home)
        follow(host, block(INSTALL, f"host {host.name.upper()}"))
    site.clients.enroll(lambda *words, input="": b.run(f"printf %s {shlex.quote(input)} | raftmft {shlex.join(words)}"))
    site.clients.start()
    a.run("raftmft drill kill-node --member a --seconds 2 --max-gap 60 --yes --schedule monthly")


def upgrade_from_pip(site: Site) -> None:
    a = site.a
    a.profile = block(INSTALL, "every host")
    site.upgrade(a, 1)
    assert running_build(a).startswith(BUILDS)
    a.run("rm -r /opt/raftmft")


def kill(site: Site) -> None:
    host = next(host for host in site.hosts if host.name == status(site.a)["leader"])
    restarts = int(host.service("NRestarts"))
    host.run(f"kill -KILL {host.service('MainPID')}")
    until("the restart of the killed node", lambda: int(host.service("NRestarts")) > restarts)


def hang(site: Site) -> None:
    """Host b hangs. Then c is stopped, which leaves a without a quorum until the watchdog has restarted b."""
    a, b, c = site.hosts
    alone = a.service("MainPID")
    hung = b.service("MainPID")
    b.run(f"kill -STOP {hung}")
    began = time.monotonic()
    site.clients.wait_progress()
    c.run("systemctl stop raftmft")
    until("a to report the lost quorum", lambda: a.attempt("raftmft status").returncode == NO_QUORUM)
    heartbeat = a.service("WatchdogTimestampMonotonic")
    until("a heartbeat without a quorum", lambda: a.service("WatchdogTimestampMonotonic") != heartbeat)
    until("the restart of the hung node", lambda: b.service("MainPID") not in (hung, "0"), HEALED_WITHIN_S)
    print(f"the hung node was restarted after {time.monotonic() - began:.0f} s")
    c.run("systemctl start raftmft")
    assert a.service("MainPID") == alone, "the node without a quorum was restarted"


def lose_disk(site: Site) -> None:
    site.replace_disk(site.b)
    until(
        "b to be declared dead",
        lambda: any((member["name"], member["state"]) == ("b", "dead") for member in status(site.a).get("members", ())),
    )
    site.give_token(site.a, site.b, "b.token")
    follow(site.b, block(RECOVER, "the empty host"))
    assert site.b.succeeds("systemctl is-enabled raftmft"), "the replaced member would not start after a reboot"


def upgrade_and_roll_back(site: Site) -> None:
    c = site.c
    old = running_build(c)
    list_files = f"find {old} -printf '%i %s %T@ %p\\n' | sort"
    files = c.run(list_files)
    site.download(c, 2)
    installation, restart, rest = block(UPGRADE, "each host").partition("systemctl restart")
    follow(c, installation)
    assert c.run(f"realpath {BUILDS}/current").strip() != old

    # Workers that start before the restart must still come from the node's own build.
    node, *workers = programs(c)
    c.run(f"kill -KILL {' '.join(map(str, workers))}")
    until("new workers", lambda: len(programs(c).keys() - {node, *workers}) >= len(workers))
    assert running_build(c) == old and c.run(list_files) == files
    site.clients.wait_progress()
    with site.clients.no_failures():
        follow(c, restart + rest)
    assert running_build(c) != old
    site.wait_healthy()
    site.upgrade(c, 1)
    assert running_build(c) == old


def scheduled_drill(site: Site) -> None:
    """The drill was scheduled on the installation with pip, which has since been replaced and deleted."""
    a = site.a
    a.run("systemctl is-active raftmft-drill.timer")
    a.run("systemctl start raftmft-drill", 600)
    (report,) = a.root.glob("var/log/raftmft/drill-*.json")
    assert json.loads(report.read_text())["passed"]


def wrap_keys(site: Site) -> None:
    """A host key stands for the TPM. Debian 11's systemd has no encrypted credentials."""
    (recipe,) = (one.text for one in shell_blocks(KEYS) if "systemd-creds" in one.text)
    for host in (site.a, site.c):
        assert host.service("OOMPolicy") == "continue"
        follow(host, recipe.replace("=tpm2", "=host"))
        site.wait_healthy()
        assert not host.succeeds("grep -rq 'PRIVATE KEY-----' /var/lib/raftmft")
    until(
        "their reports",
        lambda: [member["is_wrapped"] for member in status(site.b)["members"]].count(True) == 2,
        HEALED_WITHIN_S,
    )


def reboot(site: Site) -> None:
    """Also prepares the hosts for command actions, whose setting needs a restart."""
    for host in site.hosts:
        (hook := host.root / "usr/local/bin/import").write_text(HOOK)
        hook.chmod(0o755)
        host.run("""sed -i '1i commands = ["/usr/local/bin/import"]' $RAFTMFT_DATA_DIR/raftmft.toml
                    systemctl enable --now raftmft-command.socket""")
        with site.clients.no_failures():
            host.reboot()
            until(f"the node on {host.name}", lambda host=host: host.service("ActiveState") == "active")
        site.wait_healthy()


def actions(site: Site) -> None:
    """An upload is encrypted, decrypted again, and passed to a program that runs as another user."""
    site.b.run("""
        gpg --batch --passphrase '' --quick-generate-key soak@example.com future-default
        gpg --armor --export > public.asc
        gpg --armor --export-secret-keys > private.asc
        raftmft rule add seal --on upload --names '*.csv' --do 'encrypt key=@public.asc'
        raftmft rule add open --on upload --names '*.pgp' --do 'decrypt key=@private.asc to={{stem}}.clear' \\
          --do 'command run=/usr/local/bin/import'""")
    (source := site.clients.folder / "orders.csv").write_text("article,amount\n7,12\n")
    site.sftp(f"put {source}")
    result = until(
        "the command's output",
        lambda: next(
            (
                (host, file)
                for host in site.hosts
                for file in host.root.glob("var/lib/raftmft-command/orders.*")
                if file.read_text() == source.read_text()
            ),
            None,
        ),
    )
    host, file = result
    assert file.stat().st_uid == int(host.run("id -u raftmft-command"))


def recover_quorum(site: Site) -> None:
    """Hosts b and c fail when a has everything, and return with their old data directories."""
    a, b, c = site.hosts
    with site.clients.paused():
        site.wait_healthy()
        for host in (b, c):
            host.run("systemctl disable raftmft")
            host.power_off()
    until("a to report the lost quorum", lambda: a.attempt("raftmft status").returncode == NO_QUORUM)
    follow(a, block(RECOVER, "each survivor"))
    follow(a, block(RECOVER, "the best survivor"))
    site.clients.wait_progress()
    for host in (b, c):
        host.boot()
        site.give_token(a, host, "b.token")
        follow(host, block(RECOVER, "the damaged host"))


def restore(site: Site) -> None:
    """All hosts are lost after a backup, and are replaced by empty ones."""
    a, b, c = site.hosts
    with site.clients.paused():
        a.run(f"install -d -m 700 -o raftmft -g raftmft {BACKUP_MOUNT}/files")
        follow(a, block(BACKUPS, "target").replace("$PWD/mnt/backup", f"{BACKUP_MOUNT}/files"))
        passphrase = (a.home / "backup.pass").read_text()
        for host in site.hosts:
            host.power_off()
        for host in site.hosts:
            site.replace_disk(host)
        (a.home / "backup.pass").touch(0o600)
        (a.home / "backup.pass").write_text(passphrase)
        follow(a, block(RECOVER, "the first new host"))
    assert a.succeeds("systemctl is-enabled raftmft"), "the restored member would not start after a reboot"
    follow(a, block(INSTALL, "host A, tokens"))
    for host in (b, c):
        shutil.move(a.home / f"{host.name}.token", host.home)
        follow(host, block(INSTALL, f"host {host.name.upper()}"))
    follow(b, block(RECOVER, "any new host"))
    follow(b, block(RECOVER, "the restored cluster"))


STEPS = (
    create_cluster,
    upgrade_from_pip,
    kill,
    hang,
    lose_disk,
    upgrade_and_roll_back,
    scheduled_drill,
    wrap_keys,
    reboot,
    actions,
    recover_quorum,
    restore,
)


@scenario("systemd", prepare=prepare)
def lifecycle(work: Work) -> None:
    """Three hosts are installed, upgraded, damaged, recovered and restored."""
    with systemd_hosts(work.scratch("hosts")) as hosts:
        site = Site(work, hosts)
        install_with_pip(site)
        try:
            for step in STEPS:
                began = time.monotonic()
                step(site)
                site.wait_healthy()
                site.clients.wait_progress()
                print(
                    f"{step.__name__}: {time.monotonic() - began:.0f} s, {site.clients.compare()} files compared",
                    flush=True,
                )
        finally:
            site.clients.stop()
