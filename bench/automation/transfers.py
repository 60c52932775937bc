"""Workloads that push files to partners and pull files from them."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from bench.automation.partners import PartnerServer, Remote, rclone_copy_s
from bench.automation.site import Site
from bench.automation.stage import Pair, Rounds, Stage, digests, execute, files_in, require
from tests.support.cluster.released import LATEST
from tests.support.partners.directories import on_sshd
from tests.support.repository.servers import HOST, Sshd

DISTANT_FILES = {20: 150, 100: 50}
"""By the round trip in milliseconds."""
LOOPBACK_FILES = 170
LARGE_MB = 280


def add_job(site: Site, remote: Remote, name: str) -> None:
    """Adds a connection and a job that pulls into the directory `name`."""
    remote.connect(site, name)
    site.cluster.run(
        "job", "add", name, "--connection", name, "--user", "demo", "--to", f"/{name}", "--stable-for", "0"
    )


def distant_push(stage: Stage, protocol: str, round_trip_ms: int) -> Rounds:
    """Seconds from the login of the uploading session until the partner has the last file."""
    site = Site(stage)
    server = PartnerServer(stage, protocol, round_trip_ms)
    for scale in stage.scales:
        files = stage.small_files(DISTANT_FILES[round_trip_ms] * scale)
        remote = server.new_remote()
        remote.connect(site, files.name)
        site.add_rule(files, f"push connection={files.name}")
        began_s = time.time()
        site.upload(files)
        site.drain(files.name)
        ours_s = remote.verify_push(files) - began_s
        remote = server.new_remote()
        peer_s = rclone_copy_s(files, remote.for_rclone)
        remote.verify(files)
        yield [Pair(ours_s, peer_s)]


def distant_pull(stage: Stage, protocol: str, round_trip_ms: int) -> Rounds:
    """Seconds of `job run`."""
    site = Site(stage)
    server = PartnerServer(stage, protocol, round_trip_ms)
    for scale in stage.scales:
        files = stage.small_files(DISTANT_FILES[round_trip_ms] * scale)
        remote = server.new_remote()
        remote.fill(files)
        add_job(site, remote, files.name)
        began_s = time.monotonic()
        site.cluster.run("job", "run", files.name)
        ours_s = time.monotonic() - began_s
        site.verify(files.name, files)
        copy = stage.new_directory()
        peer_s = rclone_copy_s(remote.for_rclone, copy)
        require(digests(copy) == digests(files), "rclone's copy differs")
        yield [Pair(ours_s, peer_s)]


def loopback(stage: Stage) -> Rounds:
    """CPU milliseconds per file of a push and of a pull by SFTP."""
    sites = [Site(stage), Site(stage, LATEST)]
    server = PartnerServer(stage, "sftp")

    def push_ms(site: Site, files: Path) -> float:
        remote = server.new_remote()
        remote.connect(site, files.name)
        site.upload(files)
        cpu_s = site.rule_cpu_s(files, f"push connection={files.name}")
        remote.verify_push(files)
        return 1000 * cpu_s / len(files_in(files))

    def pull_ms(site: Site, files: Path) -> float:
        remote = server.new_remote()
        remote.fill(files)
        add_job(site, remote, files.name)
        cpu_s = site.cpu_of(site.cluster.run, "job", "run", files.name)
        site.verify(files.name, files)
        return 1000 * cpu_s / len(files_in(files))

    for scale in stage.scales:
        yield [
            Pair(*(cost_ms(site, stage.small_files(LOOPBACK_FILES * scale)) for site in sites))
            for cost_ms in (push_ms, pull_ms)
        ]


def large_pull(stage: Stage) -> Rounds:
    """CPU seconds to fetch one large file by SFTP."""
    site = Site(stage)
    sshd = stage.enter_context(Sshd(stage.new_directory()))
    known_hosts = stage.folder / "known_hosts"
    known_hosts.write_text(f"[{HOST}]:{sshd.port} {sshd.host_key.read_text()}")
    options = ["-F", "/dev/null", "-i", sshd.key, "-P", sshd.port, f"-oUserKnownHostsFile={known_hosts}"]
    for scale in stage.scales:
        partner = on_sshd(sshd)
        file = stage.large_file(LARGE_MB * scale).move_into(partner.directory)
        copy = stage.new_directory()
        add_job(site, Remote(partner, ""), copy.name)
        ours_s = site.cpu_of(site.cluster.run, "job", "run", copy.name)
        peer_s = execute(["sftp", "-q", "-oBatchMode=yes", *options, f"{sshd.user}@{HOST}:{file}", copy]).cpu_s
        site.verify(copy.name, copy)
        require(digests(copy) == digests(partner.directory), "the copy of sftp differs")
        shutil.rmtree(copy)
        file.unlink()
        yield [Pair(ours_s, peer_s)]
