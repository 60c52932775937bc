"""The .deb and the RPM contain the single file's build, and are installed, upgraded and removed under a real systemd.

The hosts have no Python. The RPM is installed with the rpm of Debian 11, so dnf and SELinux are not covered.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from tests.soaks.deploy.commands import run
from tests.soaks.deploy.hosts import PACKAGES, Host, systemd_hosts
from tests.soaks.deploy.registry import scenario
from tests.soaks.deploy.work import Work

HOST_PACKAGES = {"bullseye": (*PACKAGES, "rpm"), "trixie": PACKAGES}
PROFILE = """
set -x
client() { sftp -b - -i key -o StrictHostKeyChecking=accept-new "$@" acme@127.0.0.1; }
"""
FIRST_USE = r"""
test -z "$(type -P python python3)"
test "$(systemctl is-active raftmft) $(systemctl is-enabled raftmft)" = 'inactive disabled'
_RAFTMFT_LINE="raftmft doc" _RAFTMFT_WORD=doc _RAFTMFT_COMPLETE=bash_complete raftmft | grep doctor
grep _RAFTMFT_COMPLETE /usr/share/bash-completion/completions/raftmft
zgrep wait /usr/share/man/man1/raftmft-member-drain.1.gz
grep "^  ldap3 .*LGPL" /usr/share/doc/raftmft/copyright
raftmft init --cluster-name files --name a --advertise 127.0.0.1 --sftp-port 22
systemctl start raftmft raftmft-command.socket
raftmft status --wait ready
grep 'sftp_port = 22$' /etc/raftmft/raftmft.toml
ssh-keygen -q -t ed25519 -N '' -f key
raftmft user add acme --key key.pub
echo '# changed' >> /etc/raftmft/environment
"""
UPGRADE = r"""
head -c 8M /dev/urandom > file
before=$(systemctl show --value -p MainPID raftmft)
echo 'put file' | client -l 4000 & upload=$!
until raftmft file list --uploading | grep acme; do kill -0 $upload; done
upgrade
wait $upload
test "$(systemctl show --value -p MainPID raftmft)" != "$before"
echo 'get file back' | client
cmp file back
{ raftmft doctor || true; } | grep 'last stop: clean'
grep '# changed' /etc/raftmft/environment
"""
DRILL = r"""
for n in 2 3; do
  raftmft token create > token
  raftmft join --token-file token --data-dir /srv/$n --advertise 127.0.0.1 --name n$n --sftp-port 222$n \
    --peer-port 740$n --gossip-port 740$n --admin-port 748$n
  systemd-run -q --unit n$n raftmft node --data-dir /srv/$n
  raftmft status --wait ready --data-dir /srv/$n || test $? = 3
done
raftmft drill kill-node rolling-restart restore-backup --member a --seconds 2 --yes --schedule monthly
systemctl list-timers | grep raftmft-drill
systemctl start raftmft-drill || { grep -A 6 '"failures"' /var/log/raftmft/drill-*.json; false; }
grep '^ "passed": true' /var/log/raftmft/drill-*.json
test "$(systemctl show --value -p NRestarts raftmft) $(systemctl is-active raftmft)" = '0 active'
raftmft drill all --schedule off
test ! -e /etc/systemd/system/raftmft-drill.timer
systemctl stop n2 n3
"""
OTHER_DIRECTORY = r"""
systemctl stop raftmft
raftmft systemd install --data-dir '/srv/100% data'
grep '^ExecStart=/usr/bin/env /usr/lib/raftmft/bin/' /etc/systemd/system/raftmft.service
raftmft init --cluster-name other --advertise 127.0.0.1 --sftp-port 22 --data-dir '/srv/100% data'
systemctl start raftmft
raftmft status --wait ready --data-dir '/srv/100% data'
"""
REMOVED = """
test ! -e /usr/lib/raftmft -a ! -e /usr/local/lib/raftmft -a -e /var/lib/raftmft/seed.json
test "$(systemctl is-active raftmft) $(systemctl is-active raftmft-command.socket)" = 'inactive inactive'
test -z "$(find /etc/systemd/system -path '*.wants/raftmft*')"
"""
APT_INSTALL = "apt-get install -y --no-install-recommends"
RPM_INSTALL = "rpm --upgrade --nodeps"
"""Debian's RPM database is empty, so it satisfies no dependency."""


def prepare_host(suite: str, work: Work) -> Path:
    work.apt("systemd-container", "iproute2")
    work.dist(1)
    work.dist(2)
    return work.debian_root(suite, *HOST_PACKAGES[suite])


def prepare_tools(work: Work) -> None:
    work.apt("rpm", "cpio")
    work.dist()


@contextmanager
def booted(suite: str, work: Work) -> Iterator[Host]:
    """Yields a host that has each revision of the packages in /mnt/REVISION."""
    with systemd_hosts(work.scratch(suite)) as hosts:
        mounts = [f"--bind-ro={work.dist(revision)}:/mnt/{revision}" for revision in (1, 2)]
        host = hosts.add(suite, 1, work.debian_root(suite, *HOST_PACKAGES[suite]), *mounts)
        host.profile = PROFILE
        yield host


def upgrade_during_upload(host: Host, command: str) -> None:
    """The upgrade waits for the upload, and restarts the node although its service is not enabled."""
    output = host.run(f"upgrade() {{ {command} 2>&1; }}\n{UPGRADE}", timeout_s=900)
    assert "draining and stopping the node" in output and "not ready" not in output, output


def contents(root: Path) -> dict[Path, tuple[str, str]]:
    """Returns the mode of each path below `root`, with the hash of a file or the target of a link."""

    def identity(path: Path) -> str:
        if path.is_symlink():
            return os.readlink(path)
        return hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else ""

    return {path.relative_to(root): (stat.filemode(path.lstat().st_mode), identity(path)) for path in root.rglob("*")}


@scenario("package", order=10, prepare=prepare_tools)
def same_build(work: Work) -> None:
    """The single file, the .deb and the RPM contain identical builds, and match their checksums."""
    (deb,), (rpm,) = work.dist().glob("*.deb"), work.dist().glob("*.rpm")
    verified = run("sha256sum", "--check", "SHA256SUMS", cwd=work.dist())
    assert all(f"{file.name}: OK" in verified for file in (deb, rpm, work.executable())), verified
    run(work.executable(), "--unpack", unpacked := work.scratch("file"))
    run("dpkg-deb", "--extract", deb, from_deb := work.scratch("deb"))
    run("bash", "-o", "pipefail", "-c", 'rpm2cpio "$0" | cpio -id', rpm, cwd=(from_rpm := work.scratch("rpm")))
    expected = contents(unpacked)
    assert Path("share/doc/raftmft/THIRD-PARTY-NOTICES.txt") in expected
    for root in (from_deb, from_rpm):
        different = {path for path, _ in contents(root / "usr/lib/raftmft").items() ^ expected.items()}
        assert not different, f"{root.name} differs from the single file in {sorted(different)[:10]}"
    print(f"{len(expected)} paths are identical")

    query = partial(run, "rpm", "--dbpath", work.scratch("database"), "--query", "--package", rpm)
    assert ".so" not in query("--provides") and "python" not in query("--requires")
    assert ".build-id" not in query("--list")
    # rpm 4.14 reads xz, and SHA-256 (algorithm 8) is allowed in FIPS mode.
    assert query("--queryformat", "%{PAYLOADCOMPRESSOR} %{FILEDIGESTALGO} %{PAYLOADDIGESTALGO}") == "xz 8 8"


def use_deb(suite: str, work: Work, *further_scripts: str) -> None:
    with booted(suite, work) as host:
        assert "to finish the setup" in host.run(f"{APT_INSTALL} /mnt/1/*.deb", timeout_s=900)
        host.run(FIRST_USE)
        upgrade_during_upload(host, f"{APT_INSTALL} /mnt/2/*.deb")
        assert host.run("dpkg --verify raftmft").split() == ["??5??????", "c", "/etc/raftmft/environment"]
        for script in further_scripts:
            host.run(script, timeout_s=900)
        host.run("systemctl enable raftmft; apt-get remove -y raftmft; grep '# changed' /etc/raftmft/environment")
        host.run(f"apt-get purge -y raftmft; test ! -e /etc/raftmft\n{REMOVED}")


@scenario("package", order=30, prepare=partial(prepare_host, "bullseye"))
def deb_on_debian_11(work: Work) -> None:
    """The .deb is installed, upgraded during an upload, given another data directory, and purged."""
    use_deb("bullseye", work, OTHER_DIRECTORY)


@scenario("package", order=31, prepare=partial(prepare_host, "trixie"))
def deb_on_debian_13(work: Work) -> None:
    """The same .deb is installed, upgraded during an upload, used for a scheduled drill, and purged."""
    use_deb("trixie", work, DRILL)


@scenario("package", order=32, prepare=partial(prepare_host, "bullseye"))
def rpm_on_debian_11(work: Work) -> None:
    """The RPM is installed, upgraded during an upload, rolled back, and removed."""
    with booted("bullseye", work) as host:
        assert "to finish the setup" in host.run(f"{RPM_INSTALL} /mnt/1/*.rpm", timeout_s=900)
        host.run(FIRST_USE)
        upgrade_during_upload(host, f"{RPM_INSTALL} /mnt/2/*.rpm")
        changed = host.attempt("rpm --verify --nodeps raftmft").stdout
        assert changed.split()[1:] == ["c", "/etc/raftmft/environment"], changed

        host.run("systemctl stop raftmft; touch /usr/local/bin/raftmft")
        rollback = host.run(f"{RPM_INSTALL} --oldpackage /mnt/1/*.rpm 2>&1", timeout_s=900)
        assert "overrides this package with /usr/local/bin/raftmft;" in rollback, rollback
        assert host.service("ActiveState") == "inactive"

        host.run("rm /usr/local/bin/raftmft; systemctl enable --now raftmft; rpm --erase raftmft")
        host.run(f"grep '# changed' /etc/raftmft/environment.rpmsave\n{REMOVED}")
