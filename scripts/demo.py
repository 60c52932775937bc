"""Demonstrates a three-node cluster that loses its leader, using only the raftmft command and OpenSSH's sftp."""

from __future__ import annotations

import argparse
import filecmp
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

BIN = Path(sys.executable).parent
RAFTMFT = str(BIN / "raftmft")
started = time.monotonic()


def say(text: str) -> None:
    """Prints one line with the time since the start."""
    print(f"[{time.monotonic() - started:6.1f} s] {text}", flush=True)


class DemoFailed(Exception):
    """A step of the demo did not have the expected result."""


def wait_for(what: str, condition, timeout_s: float):
    """Returns the condition's first true value. Raises DemoFailed after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        value = condition()
        if value:
            return value
        time.sleep(0.05)
    raise DemoFailed(f"{what}: timed out after {timeout_s:.0f} s")


def make_tree(top: Path, seed: int) -> int:
    """Creates a tree with nested directories, unusual names and files of many sizes. Returns its size in bytes."""
    rng = random.Random(seed)
    sizes = {
        "empty": 0,
        "one byte": 1,
        "notes.txt": 4096,
        "edge-minus.bin": (1 << 20) - 1,
        "edge.bin": 1 << 20,
        "edge-plus.bin": (1 << 20) + 1,
        "Übersicht 2026.pdf": 300_000,
        "deep/er/still/file.dat": 70_000,
        "month/report.csv": 2_500_000,
        "video/large.bin": 40 << 20,
    }
    for number in range(40):
        sizes[f"invoices/{number:03}.xml"] = rng.randrange(200, 20_000)
    for name, size in sizes.items():
        path = top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(rng.randbytes(size))
    return sum(sizes.values())


def compare(left: Path, right: Path) -> int:
    """Returns the number of files in two identical trees. Raises DemoFailed on any difference."""
    files = sorted(p.relative_to(left) for p in left.rglob("*") if p.is_file())
    others = sorted(p.relative_to(right) for p in right.rglob("*") if p.is_file())
    if files != others:
        raise DemoFailed(f"names differ: {sorted(set(files) ^ set(others))[:5]}")
    _, different, errors = filecmp.cmpfiles(left, right, [str(f) for f in files], shallow=False)
    if different or errors:
        raise DemoFailed(f"bytes differ in {different[:5] + errors[:5]}")
    return len(files)


class Story:
    """The development cluster of one run, and the processes to stop afterwards."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.cluster = {}
        self.processes: list[subprocess.Popen] = []

    def start(self) -> None:
        """Starts `raftmft dev` and waits until it has written cluster.json."""
        log = open(self.folder / "dev.log", "wb")
        self.processes.append(
            subprocess.Popen(
                [RAFTMFT, "dev", "--nodes", "3", "--dir", str(self.folder / "cluster")], stdout=log, stderr=log
            )
        )
        where = self.folder / "cluster" / "cluster.json"

        def ready():
            if self.processes[0].poll() is not None:
                tail = (self.folder / "dev.log").read_text(errors="replace")[-2000:]
                raise DemoFailed(f"raftmft dev exited with code {self.processes[0].returncode}:\n{tail}")
            return where.exists()

        wait_for("cluster.json", ready, 180)
        self.cluster = json.loads(where.read_text())

    def node(self, name: str) -> dict:
        """Returns a node's entry in cluster.json."""
        return next(n for n in self.cluster["nodes"] if n["name"] == name)

    def sftp_command(self, name: str, *options: str) -> list[str]:
        """Returns an sftp command that logs in to a node as the demo user and reads a batch from standard input."""
        host, port = self.node(name)["sftp"].rsplit(":", 1)
        user = self.cluster["users"][0]
        return [
            "sftp",
            "-q",
            "-b",
            "-",
            "-P",
            port,
            "-i",
            user["key"],
            "-F",
            "/dev/null",
            *options,
            "-o",
            "IdentitiesOnly=yes",
            "-o",
            "BatchMode=yes",
            "-o",
            "StrictHostKeyChecking=yes",
            "-o",
            f"UserKnownHostsFile={self.cluster['known_hosts']}",
            f"{user['name']}@{host}",
        ]

    def sftp(self, name: str, batch: str) -> None:
        """Runs an sftp batch. Raises DemoFailed if the client fails."""
        done = subprocess.run(self.sftp_command(name), input=batch.encode(), capture_output=True, timeout=120)
        if done.returncode:
            raise DemoFailed(f"sftp through {name} failed: {done.stderr.decode(errors='replace').strip()[-500:]}")

    def raftmft(self, *words: str, also: int = 3) -> str:
        """Returns a command's standard output. Raises DemoFailed unless it exits with 0, 3 (degraded) or `also`."""
        done = subprocess.run([RAFTMFT, *words], capture_output=True, text=True, timeout=60)
        if done.returncode not in (0, 3, also):
            raise DemoFailed(f"raftmft {' '.join(words[:3])}: {done.stderr.strip()[-500:]}")
        return done.stdout

    def status(self, name: str) -> dict:
        """Returns `raftmft status` of a node. Exit code 4 (no quorum) is accepted, because it occurs in elections."""
        return json.loads(self.raftmft("status", "-o", "json", "--data-dir", self.node(name)["data_dir"], also=4))

    def saved(self, name: str) -> int:
        """Returns how many bytes of the uploads in progress could be resumed through another node."""
        listed = self.raftmft("file", "list", "--uploading", "-o", "json", "--data-dir", self.node(name)["data_dir"])
        return sum(upload["saved_bytes"] or 0 for upload in json.loads(listed))

    def stop(self) -> None:
        """Stops the processes that the demo started."""
        for process in reversed(self.processes):
            if process.poll() is None:
                process.terminate()
        for process in self.processes:
            try:
                process.wait(40)
            except subprocess.TimeoutExpired:
                process.kill()


def run_demo(story: Story, folder: Path) -> None:
    """Runs all steps. Raises DemoFailed if one of them fails."""
    say("starting three nodes on loopback: raftmft dev --nodes 3")
    story.start()
    n1, n2, _ = (n["name"] for n in story.cluster["nodes"])
    first = story.status(n1)
    say(f"the cluster is ready: {first['leader']} is the leader in term {first['term']}; user demo can log in anywhere")

    tree = folder / "tree"
    back = folder / "back"
    size = make_tree(tree, seed=1)
    begun = time.monotonic()
    story.sftp(n1, f"put -r {tree} first\n")
    say(f"uploaded a tree of {size / 1e6:.0f} MB through {n1} in {time.monotonic() - begun:.1f} s (sftp put -r)")
    begun = time.monotonic()
    story.sftp(n2, f"get -r first {back}\n")
    say(f"downloaded it through {n2} in {time.monotonic() - begun:.1f} s: {compare(tree, back)} files, all identical")

    leader = wait_for("a leader", lambda: story.status(n2)["leader"], 60)
    survivor = next(n["name"] for n in story.cluster["nodes"] if n["name"] != leader)
    big = folder / "big.bin"
    big.write_bytes(random.Random(2).randbytes(160 << 20))
    say(f"uploading 168 MB through the leader {leader}, which will be killed during the transfer")
    # -l limits the client to about 20 MB/s, so that the node is killed in the middle of the file.
    client = subprocess.Popen(
        story.sftp_command(leader, "-l", "160000"),
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    story.processes.append(client)
    client.stdin.write(f"put {big} big.bin\n".encode())
    client.stdin.close()
    wait_for("a part of the second upload", lambda: client.poll() is not None or story.saved(survivor) > 32 << 20, 120)
    if client.poll() is not None:
        raise DemoFailed("the second upload ended before the kill")
    pid = int((Path(story.node(leader)["data_dir"]) / "node.pid").read_text())
    os.kill(pid, signal.SIGKILL)
    killed = time.monotonic()
    say(f"killed {leader} (pid {pid}) with SIGKILL")
    client.wait(60)
    if client.returncode == 0:
        raise DemoFailed("the client reported success although its node was killed")
    now = wait_for("a new leader", lambda: (s := story.status(survivor))["leader"] not in (None, leader) and s, 60)
    say(
        f"{now['leader']} is the new leader {time.monotonic() - killed:.1f} s after the kill, in term {now['term']}; "
        f"cluster status: {now['verdict']}"
    )
    wait_for(
        "a login on a surviving node",
        lambda: (
            subprocess.run(story.sftp_command(survivor), input=b"ls -l\n", capture_output=True, timeout=60).returncode
            == 0
        ),
        60,
    )
    begun = time.monotonic()
    story.sftp(survivor, f"reput {big} big.bin\n")
    say(f"resumed the upload through {survivor} (sftp reput) in {time.monotonic() - begun:.1f} s")

    say(f"restarting {leader}: raftmft node --data-dir {story.node(leader)['data_dir']}")
    log = open(folder / "restarted.log", "wb")
    story.processes.append(
        subprocess.Popen([RAFTMFT, "node", "--data-dir", story.node(leader)["data_dir"]], stdout=log, stderr=log)
    )
    begun = time.monotonic()
    story.raftmft("status", "--wait", "ready", "--data-dir", story.node(leader)["data_dir"])
    say(f"{leader} has rejoined and caught up after {time.monotonic() - begun:.1f} s")
    again = folder / "again"
    again.mkdir()
    story.sftp(leader, f"get -r first {again}/tree\nget big.bin {folder}/big.back\n")
    if not filecmp.cmp(big, folder / "big.back", shallow=False):
        raise DemoFailed("big.bin differs")
    say(f"downloaded everything through {leader}: {compare(tree, again / 'tree')} files and big.bin, all identical")

    print("\n$ raftmft status", flush=True)
    print(story.raftmft("status", "--data-dir", story.node(n2)["data_dir"]))
    print("$ raftmft audit query --path big.bin")
    print(story.raftmft("audit", "query", "--path", "big.bin", "--data-dir", story.node(n1)["data_dir"]))


def main() -> int:
    """Returns 0 if all steps succeeded, and 1 otherwise."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keep", action="store_true", help="keep the directory with the data and logs")
    options = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="raftmft-demo-"))
    story = Story(folder)
    code = 0
    try:
        run_demo(story, folder)
        say("done: nothing was lost")
    except (DemoFailed, subprocess.TimeoutExpired) as error:
        say(f"FAILED: {error}")
        code = 1
    finally:
        story.stop()
        if options.keep or code:
            print(f"data and logs are in {folder}", flush=True)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    return code


if __name__ == "__main__":
    sys.exit(main())
