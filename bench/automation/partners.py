"""Partners' servers, each directory of which raftmft and rclone reach through a line with a delay."""

from __future__ import annotations

import os
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from xml.etree import ElementTree

from bench.automation.site import Site
from bench.automation.stage import Stage, execute, files_in, require
from tests.support.cluster.lines import ServerLine
from tests.support.partners.directories import BucketPartner, DirectoryPartner, on_minio, on_sshd
from tests.support.repository.servers import ACCESS_KEY, HOST, SECRET_KEY, Minio, Sshd


@dataclass(frozen=True, slots=True)
class Remote:
    """A directory on a partner's server. `for_rclone` is its name on the command line of rclone."""

    partner: DirectoryPartner | BucketPartner
    for_rclone: str

    def connect(self, site: Site, name: str) -> None:
        """Adds a connection to this directory."""
        site.cluster.run("config", "set", "rules.allowed_hosts", self.partner.address)
        site.cluster.run("connection", "add", name, *self.partner.arguments)

    def fill(self, files: Path) -> None:
        """Copies local files into the directory, without the delay."""
        for file in files_in(files):
            self.partner.put(file.name, file.read_bytes())

    def verify(self, files: Path) -> None:
        """Ends the benchmark unless the directory has exactly these files."""
        expected = {file.name: file.read_bytes() for file in files_in(files)}
        require(self.partner.files() == expected, f"the partner's files differ from {files}")

    def verify_push(self, files: Path) -> float:
        """Verifies the content and the order of a push, and returns the Unix time at which its last file appeared."""
        self.verify(files)
        times_s = [self._appeared_s(file.name) for file in files_in(files)]
        require(times_s == sorted(times_s), f"the files of {files} were delivered out of order")
        return times_s[-1]

    def _appeared_s(self, name: str) -> float:
        if isinstance(self.partner, DirectoryPartner):
            return (self.partner.directory / name).stat().st_ctime
        # Unlike the header Last-Modified, a listing has milliseconds.
        endpoint = self.partner.endpoint
        _, listing = self.partner.minio.request("GET", f"/{endpoint.bucket}?prefix={endpoint.directory}%2F{name}")
        modified = ElementTree.fromstring(listing).findtext("{*}Contents/{*}LastModified", "")
        return datetime.fromisoformat(modified).timestamp()


class PartnerServer:
    """OpenSSH's sshd for the protocol `sftp`, or MinIO for `s3`."""

    def __init__(self, stage: Stage, protocol: str, round_trip_ms: int = 0) -> None:
        self._stage = stage
        self._round_trip_s = round_trip_ms / 1000
        self._server: Sshd | Minio = (Sshd if protocol == "sftp" else Minio)(stage.new_directory())
        stage.enter_context(self._server)

    def new_remote(self) -> Remote:
        """Returns an empty directory. With a delay, it has a port of its own, so that no earlier login is reused."""
        server = self._server
        port = server.port
        if self._round_trip_s:
            port = self._stage.enter_context(ServerLine(port, self._round_trip_s)).port
        if isinstance(server, Minio):
            bucket = on_minio(server, port)
            keys = f"access_key_id={ACCESS_KEY},secret_access_key='{SECRET_KEY}'"
            path = f"{bucket.endpoint.bucket}/{bucket.endpoint.directory}"
            return Remote(bucket, f":s3,provider=Minio,{keys},endpoint='http://{HOST}:{port}':{path}")
        direct = on_sshd(server)
        url = f"sftp://{server.user}@{HOST}:{port}{direct.directory}"
        partner = replace(direct, endpoint=replace(direct.endpoint, port=port), arguments=(url, *direct.arguments[1:]))
        # Partners offer no shell, in which rclone would otherwise compute a checksum of each file.
        login = f"host={HOST},port={port},user={server.user},key_file={server.key}"
        return Remote(partner, f":sftp,{login},shell_type=none,disable_hashcheck=true:{partner.directory}")


def rclone_copy_s(source: object, destination: object) -> float:
    """Returns the duration of `rclone copy` with its default settings, which no variable can change."""
    environment = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"}
    return execute(["rclone", "--config", os.devnull, "copy", source, destination], env=environment).elapsed_s
