"""Nodes that are started as a StatefulSet starts them: python -m tests.soaks.pods [--rounds 20] [--seed 0].

Each is the first process of its own namespaces, with a read-only root, no capabilities, a volume, and another address
at each start. A hosts file plays the headless service.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import secrets
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from tests.support.cluster.harness import RAFTMFT, process_is_alive, wait_for
from tests.support.cluster.hosts import Host, Hosts
from tests.support.cluster.machines import LET_GO, Machines

HOSTS_BYTES = 2048
_POD = (
    LET_GO
    + """
for file in hosts nsswitch.conf host.conf; do mount --bind "$1/$file" "/etc/$file"; done
mount --bind "$1/$2" /mnt
mount -o remount,bind,ro /
mount -t tmpfs tmpfs /dev/shm
hostname "$2"
shift 2
exec setpriv --bounding-set -all --no-new-privs --pdeathsig KILL "$@" node --auto --data-dir /mnt/member
"""
)


class Pods:
    def __init__(self, folder: Path, machines: Machines) -> None:
        self.folder = folder
        self._machines = machines
        self.hosts = Hosts(folder)
        self._numbers = count(1)
        self._secret = secrets.token_hex(32)
        self.running: dict[int, tuple[subprocess.Popen, str, str]] = {}
        """Ordinal -> process, network namespace, address."""
        for name, text in {"hosts": "", "nsswitch.conf": "hosts: files\n", "host.conf": "multi on\n"}.items():
            (folder / name).write_text(text)

    def __getitem__(self, ordinal: int) -> Host:
        return Host(f"files-{ordinal}", self.folder / f"files-{ordinal}" / "member")

    def start(self, *ordinals: int) -> None:
        for ordinal in ordinals:
            host = self[ordinal]
            number = next(self._numbers)
            host.data_dir.parent.mkdir(exist_ok=True)
            namespace, address = self._machines.wire(f"pod{number}", number)
            with open(host.log, "ab") as log:
                self.running[ordinal] = (
                    subprocess.Popen(
                        [
                            "ip",
                            "netns",
                            "exec",
                            namespace,
                            "unshare",
                            "--mount",
                            "--uts",
                            "--pid",
                            "--fork",
                            "--kill-child",
                            "--mount-proc",
                            "bash",
                            "-c",
                            _POD,
                            "pod",
                            str(self.folder),
                            host.name,
                            *RAFTMFT,
                        ],
                        stderr=log,
                        start_new_session=True,
                        env=os.environ
                        | {
                            "RAFTMFT_PEERS": "members.test",
                            "RAFTMFT_JOIN_SECRET": self._secret,
                            "TMPDIR": "/dev/shm",
                            "RAFTMFT_SET_WORKERS": "1",
                            "RAFTMFT_SET_ADMIN_LISTEN": "0.0.0.0",
                        },
                    ),
                    namespace,
                    address,
                )
            self._publish()

    def end(self, ordinal: int, number: int | None = signal.SIGKILL) -> int:
        """Its exit code; without a signal it must end by itself."""
        process = self.running[ordinal][0]
        if number is not None and process.poll() is None:
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
            for pid in wait_for(
                "its first process", lambda: children.read_text() or ("" if process_is_alive(process.pid) else " ")
            ).split():
                os.kill(int(pid), number)
        code = process.wait(60)
        del self.running[ordinal]
        self._publish()
        return code

    def inside(self, ordinal: int, *words: str, input: bytes = b"") -> bytes:
        """What a command in its network prints."""
        done = subprocess.run(
            ["ip", "netns", "exec", self.running[ordinal][1], *words], capture_output=True, input=input, timeout=60
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def one_cluster(self) -> str:
        """Waits until all that run are its voters, and nobody else is; its id."""
        hosts = [self[ordinal] for ordinal in self.running]
        self.hosts.wait_ready(*hosts)
        for host in hosts:
            self.hosts.wait_members(host, len(hosts))
        (cluster,) = {json.loads((host.data_dir / "seed.json").read_text())["cluster_id"] for host in hosts}
        return cluster

    def settle(self) -> None:
        """Waits until the running pods, which are members of one cluster, have settled
        (tests/support/cluster/settling.py).
        """
        self.hosts.settle(*(self[ordinal] for ordinal in self.running))

    def _publish(self) -> None:
        lines = [
            f"{address} {name}"
            for ordinal, (_, _, address) in self.running.items()
            for name in (f"files-{ordinal}.members.test", "members.test")
        ]
        with open(self.folder / "hosts", "r+") as file:  # it is mounted, and never to be seen empty
            file.write("\n".join(lines).ljust(HOSTS_BYTES, "\n"))


@contextmanager
def stateful_set(folder: Path) -> Iterator[Pods]:
    pods = Pods(folder, machines := Machines(folder, ""))
    try:
        machines.open()
        yield pods
    except BaseException:
        for log in sorted(folder.glob("*/*.log")):
            print(log, log.read_text()[-4000:], sep="\n")
        raise
    finally:
        for ordinal in list(pods.running):
            pods.end(ordinal)
        machines.close()


def begin(pods: Pods, seed: int) -> str:
    """Three start in any order; one is killed as it makes one of its files, and started again. What happened."""
    dice = random.Random(seed)
    order = dice.sample(range(3), 3)
    victim = dice.randrange(3)
    file = dice.choice(["raftmft.toml", "keys", "keys/node.key", "seed.json", "started", "repair.mark"])
    pods.start(*order)
    deadline = time.monotonic() + 90
    while not (pods[victim].data_dir / file).exists():
        assert time.monotonic() < deadline, f"no {file}"
        time.sleep(0.001)  # some of them are a moment apart
    pods.end(victim)
    pods.start(victim)
    pods.one_cluster()
    return f"order {order}, pod {victim} killed at {file}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    for seed in range(options.seed, options.seed + options.rounds):
        print(f"seed {seed}: ", end="", flush=True)
        with tempfile.TemporaryDirectory() as folder, stateful_set(Path(folder)) as pods:
            began = time.monotonic()
            print(f"{begin(pods, seed)}: one cluster after {time.monotonic() - began:.1f} s")


if __name__ == "__main__":
    main()
