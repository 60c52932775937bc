"""The .deb and the wheel, used in a clean Debian that runs systemd: python -m tests.soaks.package (as root).

Needs debootstrap and systemd-container. The container has no network but its own loopback.
"""

from __future__ import annotations

import platform
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.cluster.harness import wait_for

CHECKOUT = Path(__file__).parents[2]
USE = r"""
cd /srv
apt-get install -y -qq ./raftmft_*-1_*.deb
man raftmft-member-drain | grep -- --wait
COMP_WORDS="raftmft doc" COMP_CWORD=1 _RAFTMFT_COMPLETE=bash_complete raftmft | grep doctor
grep _RAFTMFT_COMPLETE /usr/share/bash-completion/completions/raftmft
raftmft init --cluster-name files --name a --advertise 127.0.0.1 --sftp-port 22
systemctl start raftmft
raftmft status --wait ready
grep 'sftp_port = 22$' /etc/raftmft/raftmft.toml
ssh-keygen -q -t ed25519 -N '' -f key
raftmft user add acme --key key.pub
head -c 8M /dev/urandom > file
client() { sftp -b - -i key -o StrictHostKeyChecking=accept-new "$@" acme@127.0.0.1; }

: an upgrade waits for the upload in progress, and restarts a node that is not enabled
echo 'put file' | client -l 6000 & upload=$!
until raftmft file list --uploading | grep acme; do sleep 0.2; done
apt-get install -y -qq ./raftmft_*-2_*.deb
wait $upload
echo 'get file back' | client
cmp file back
{ raftmft doctor || true; } | grep 'last stop: clean'

: a scheduled drill kills and restarts the node, which gets port 22 again
for n in 2 3; do
  raftmft token create > token
  raftmft join --token-file token --data-dir /srv/$n --advertise 127.0.0.1 --name n$n --sftp-port 222$n \
    --peer-port 740$n --gossip-port 740$n --admin-port 748$n
  systemd-run -q --unit n$n raftmft node --data-dir /srv/$n
  raftmft status --wait ready --data-dir /srv/$n || test $? = 3
done
raftmft drill kill-node rolling-restart restore-backup --member a --seconds 2 --yes --schedule monthly
systemctl list-timers | grep raftmft-drill
systemctl start raftmft-drill
grep '^ "passed": true' /var/log/raftmft/drill-*.json
test "$(systemctl show -P NRestarts raftmft) $(systemctl is-active raftmft)" = '0 active'
raftmft drill all --schedule off
test ! -e /etc/systemd/system/raftmft-drill.timer
systemctl stop n2 n3

: the unit that the wheel brings, with another directory
systemctl stop raftmft
raftmft systemd install --data-dir '/srv/100% data'
raftmft init --cluster-name other --advertise 127.0.0.1 --sftp-port 22 --data-dir '/srv/100% data'
systemctl start raftmft
raftmft status --wait ready --data-dir '/srv/100% data'

grep -q "^  ldap3 .*LGPL" /usr/share/doc/raftmft/copyright
apt-get purge -y -qq raftmft
test ! -e /usr/lib/raftmft -a ! -e /etc/raftmft -a -e /var/lib/raftmft/seed.json
test "$(systemctl is-active raftmft)" = inactive
"""


def use(root: Path) -> None:
    for revision in "12":
        subprocess.run([CHECKOUT / "scripts/package", root / "srv", revision], check=True)
    with subprocess.Popen(["systemd-nspawn", "-qbD", root, "--register=no", "--keep-unit", "--private-network"],
                          stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as container:
        def first_process() -> str | None:
            assert container.poll() is None, "the container has ended"
            children = Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text().split()
            return next((pid for pid in children if Path(f"/proc/{pid}/root/srv").exists()
                         and Path(f"/proc/{pid}/comm").read_text() == "systemd\n"), None)

        try:
            inside = ["nsenter", "-at", wait_for("systemd", first_process), "env", "-i", "PATH=/usr/sbin:/usr/bin"]
            wait_for("the boot", lambda: not subprocess.run([*inside, "systemctl", "-q", "is-active", "default.target"],
                                                            capture_output=True).returncode)
            if subprocess.run([*inside, "bash", "-euxo", "pipefail", "-c", USE], timeout=900).returncode:
                subprocess.run([*inside, "journalctl", "--no-pager", "-n60", "-u", "raftmft*"])
                sys.exit("the package has failed")
        finally:
            container.terminate()


def main() -> None:
    if not all(map(shutil.which, ("debootstrap", "systemd-nspawn"))):
        sys.exit("please run first: apt-get install debootstrap systemd-container")
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["debootstrap", "--variant=minbase", "--include=systemd-sysv,dbus,python3,openssh-client,man-db",
                        platform.freedesktop_os_release()["VERSION_CODENAME"], f"{folder}/root"], check=True,
                       stdout=subprocess.DEVNULL)
        use(Path(folder, "root"))
    print("the package works")


if __name__ == "__main__":
    main()
