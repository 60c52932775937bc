"""Workloads without a rule or job: the trash, uploads by other protocols, and idle nodes."""

from __future__ import annotations

import time
from pathlib import Path

from bench.automation.site import Site
from bench.automation.stage import Pair, Rounds, Stage, files_in, require
from bench.transfer.ftps import Ftps
from tests.support.clients.https import demo_login
from tests.support.cluster.released import LATEST

TRASHED_FILES = 20_000
UPLOADED_FILES = 350
IDLE_S = 10
IDLE_NODES = 3


def trash(stage: Stage) -> Rounds:
    """CPU seconds of the command and the node, to restore a tree and to remove it."""
    site = Site(stage)
    for scale in stage.scales:
        files = stage.small_files(TRASHED_FILES * scale, directories=13)
        path = f"/demo/{files.name}"
        import_s = site.store(files)
        remove_s = site.command("file", "remove", path, "--recursive", "--reason", "sent by mistake", "--yes")
        listing = site.cluster.sftp("n1", f"@ls -1 {files.name}/*/*", check=False).stdout
        require(not listing, "files remain after the removal")
        restore_s = site.command("file", "restore", path, "--all", "--removed", "--yes")
        site.verify(files.name, files)
        yield [Pair(restore_s, import_s), Pair(remove_s, import_s)]


def uploads(stage: Stage) -> Rounds:
    """CPU milliseconds per upload by HTTPS with a password, and by FTPS. Each client logs in once."""
    site = Site(stage)
    ftps = Ftps(site.web.server, site.cluster.node("n1")["ftp"], site.cluster.ca, demo_login(site.cluster))

    def by_https(files: Path) -> None:
        url = f"{site.web.url}/files/{files.name}"
        site.web.curl("--request", "POST", f"{url}?action=mkdir")
        site.web.curl(config=[f'upload-file = "{file}"\nurl = "{url}/"' for file in files_in(files)])

    def by_ftps(files: Path) -> None:
        ftps.lftp(files, [f"mkdir {files.name}", f"cd {files.name}", *(f"put {file.name}" for file in files_in(files))])

    for scale in stage.scales:
        costs_ms = []
        for upload in (by_https, site.upload, by_ftps):
            files = stage.small_files(UPLOADED_FILES * scale)
            costs_ms.append(1000 * site.cpu_of(upload, files) / len(files_in(files)))
            site.verify(files.name, files)
        https_ms, sftp_ms, ftps_ms = costs_ms
        yield [Pair(https_ms, sftp_ms), Pair(ftps_ms, sftp_ms)]


def idle(stage: Stage) -> Rounds:
    """Percent of a core that each of three idle nodes uses. Both clusters are measured in the same interval."""
    sites = [Site(stage, nodes=IDLE_NODES), Site(stage, LATEST, IDLE_NODES)]
    # The warm-up is as long as a round, because a node that has just started still has work to do.
    interval_s = max(1, IDLE_S * stage.scales[-1])
    for _ in stage.scales:
        before_s = [site.cpu_s() for site in sites]
        time.sleep(interval_s)
        used_s = [site.cpu_s() - before for site, before in zip(sites, before_s, strict=True)]
        require(all(site.cluster.status()["verdict"] == "ok" for site in sites), "an idle cluster is not healthy")
        yield [Pair(*(100 * used / interval_s / IDLE_NODES for used in used_s))]
