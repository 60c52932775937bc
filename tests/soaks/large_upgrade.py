"""The previous release with many files is upgraded host by host, while a client uploads, downloads and deletes.

Each host is killed several times during its first starts, at moments that the seed decides, so that the migrations of
its state and its indexes are interrupted, and once more while it rebuilds its reference counts. In the end, every
member must have every file and no deleted one.
"""

import argparse
import json
import os
import random
import signal
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event, Lock

from bench.storage.growth import command
from bench.storage.growth_site import Site
from raftmft.core.manifest import ENCRYPTION_BYTES
from raftmft.store.format import aligned
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for
from tests.support.cluster.populate import content_of, path_of, populate
from tests.support.cluster.released import LATEST_VERSION, released_commands, start_released

FILE_BYTES = 16
KILL_AFTER_S = ((1, 3), (3, 10), (10, 30))
SERVED_BY = {"n1": "n3", "n2": "n1", "n3": "n2"}
"""The node that the client uses while another is restarted."""


class Partner:
    """Uses one node at a time. Each round uploads a file, reads a populated one, and deletes another."""

    def __init__(self, cluster, files, seed):
        self.cluster = cluster
        self.local = cluster.folder.parent
        self.numbers = iter(random.Random(seed).sample(range(files), min(files, 100_000)))
        self.node = "n1"
        self.in_round = Lock()
        self.stop = Event()
        self.uploaded = {}
        self.longest_s = 0

    def run(self):
        while not self.stop.wait(0.5):
            read = next(self.numbers)
            deleted = next(self.numbers)
            name = f"new{read}"
            content = os.urandom(100_000 if read % 2 else 1000)
            (self.local / "sent").write_bytes(content)
            with self.in_round:
                began = time.monotonic()
                self.cluster.sftp(
                    self.node,
                    f"lcd {self.local}\nput sent {name}\nget {path_of(read)} received\nrm {path_of(deleted)}\n",
                )
                self.longest_s = max(self.longest_s, time.monotonic() - began)
            assert (self.local / "received").read_bytes() == content_of(read, FILE_BYTES)
            self.uploaded[name] = content

    def check_uploads(self, node):
        (back := self.local / f"from-{node}").mkdir()
        self.cluster.sftp(node, f"get new* {back}\n")
        assert {file.name: file.read_bytes() for file in back.iterdir()} == self.uploaded


def upgrade(site, name, chance, in_round):
    """The node is stopped only between rounds, because a session may have been routed to it."""
    with in_round:
        os.kill(pid := site.cluster.pid(name), signal.SIGTERM)
        site.wait("its end", lambda: not process_is_alive(pid))
    for period_s in KILL_AFTER_S:
        process = site.cluster.start_node(name)
        time.sleep(chance.uniform(*period_s))
        assert process.poll() is None, (site.cluster.folder / f"{name}.log").read_text()[-3000:]
        with in_round:
            process.kill()
            process.wait()
    start(site, name)


def interrupt_counting(site, name, in_round):
    def is_counting():
        rows = json.loads(site.cluster.run("gc", "status", "-o", "json", node=name, check=False).stdout)["members"]
        return any(row["name"] == name and row["state"] == "building" and row["counted"] for row in rows)

    site.cluster.run("gc", "rebuild", "--member", name, "--no-wait")
    wait_for(f"{name} to count references, which ends too soon if there are few files", is_counting, 300)
    with in_round:
        site.cluster.kill(name)
    start(site, name)


def start(site, name):
    site.start(name)
    site.wait("a healthy cluster", lambda: site.cluster.run("status", node=name, check=False).returncode == 0)


def run(cluster, files, seed):
    site = Site(cluster)
    began = time.monotonic()

    def report(step):
        print(f"{time.monotonic() - began:5.0f} s  {step}", flush=True)

    def overhead(name):
        """A round leaves the number of chunks as it is, but replaces a plain one with an encrypted one."""
        return site.metric("chunk_bytes", name) - site.metric("file_bytes", name)

    start_released(cluster)
    with released_commands(cluster):
        cluster.switch_off_trash()
        cluster.sftp("n1", f"put {__file__} first\n")
        cluster.settle()
        cluster.stop()
        populate(cluster, files, FILE_BYTES)
        site.start(*cluster.names)
    report(f"{LATEST_VERSION} serves {files:,} files")
    overhead_before = overhead("n1")
    partner = Partner(cluster, files, seed)
    chance = random.Random(seed)
    with ThreadPoolExecutor() as pool:
        client = pool.submit(partner.run)
        try:
            for name, serving in SERVED_BY.items():
                partner.node = serving
                upgrade(site, name, chance, partner.in_round)
                assert not client.done(), client.result()
                report(f"{name} is upgraded; {len(partner.uploaded)} rounds, the longest {partner.longest_s:.1f} s")
            cluster.wait_upgraded()
            for name, serving in SERVED_BY.items():
                partner.node = serving
                interrupt_counting(site, name, partner.in_round)
                report(f"{name} was killed while it counted references")
        finally:
            partner.stop.set()
        client.result()
    encryption_bytes = aligned(ENCRYPTION_BYTES) * len(partner.uploaded)
    for name in cluster.names:
        partner.check_uploads(name)
        site.wait("the deletions", lambda name=name: overhead(name) == overhead_before + encryption_bytes)
    report("every member has one chunk for each file")
    command(site, "check", "sync")
    assert not [log.name for log in cluster.folder.glob("*.log") if "Traceback" in log.read_text()]
    report("every file has all its copies")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--files", type=int, default=1_000_000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder, "c"))
        try:
            run(cluster, options.files, options.seed)
        except BaseException:
            print(*(f"--- {log.name}\n{log.read_text()[-4000:]}" for log in cluster.folder.glob("n*.log")), sep="\n")
            raise
        finally:
            cluster.destroy()


if __name__ == "__main__":
    main()
