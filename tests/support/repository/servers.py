"""Real backup targets on loopback: MinIO and OpenSSH's sshd. tests/support/repository/fixtures.py shares them between
tests.
"""

from __future__ import annotations

import base64
import hashlib
import http.client
import os
import pwd
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from raftmft.cli.server.dev import free_ports
from raftmft.outbound.buckets.credentials import Credentials
from raftmft.repository.storage.locations import StorageLocation
from tests.support.cluster.harness import wait_for
from tests.support.process_tree import descendants

MINIO = shutil.which("minio") or shutil.which("minio", path=Path(sys.prefix) / "minio/bin")
SSHD = shutil.which("sshd", path="/usr/sbin:/usr/bin")
HOST = "127.0.0.1"
ACCESS_KEY = "backup-access"
SECRET_KEY = "backup/s3cret+key"
KMS_KEY = "test-key"
_RETENTION = (
    b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
    b"<Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)


@dataclass(frozen=True)
class Target:
    """An empty location. `arguments` are LOCATION and its options for the command line.

    A node dials loopback only if the option that allows rules to do so lists `address`.
    """

    location: StorageLocation
    arguments: tuple[str, ...]
    address: str = ""
    directory: Path | None = None
    """Where the objects are plain files."""


def private_file(path: Path, text: str) -> Path:
    path.touch(0o600)
    path.write_text(text)
    return path


def signed(
    method: str,
    host: str,
    target: str,
    body: bytes = b"",
    headers: Mapping[str, str] | None = None,
    service: str = "s3",
) -> dict[str, str]:
    """Returns the headers of a request by MinIO's administrator."""
    request = AWSRequest(method, f"http://{host}{target}", {"Host": host, **(headers or {})}, body)
    S3SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), service, "us-east-1").add_auth(request)
    return dict(request.headers.items())


class Minio:
    """Runs inside `with`. `stop` and `start` keep the port and the data."""

    def __init__(self, folder: Path) -> None:
        if MINIO is None:
            pytest.skip("MinIO is missing: ./scripts/setup test-all")
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        (self.port,) = free_ports(1)
        self.address = f"{HOST}:{self.port}"
        self.credentials_file = private_file(
            folder / "credentials", f"AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n"
        )

    def __enter__(self) -> Minio:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        environment = {
            "HOME": str(self.folder),
            "PATH": os.defpath,
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MINIO_DOMAIN": "s3.test",
            "MINIO_CI_CD": "on",
            "MINIO_KMS_SECRET_KEY": f"{KMS_KEY}:{base64.b64encode(bytes(32)).decode()}",
        }
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(
                [str(MINIO), "server", "--quiet", "--address", self.address, self.folder / "data"],
                env=environment,
                stdout=log,
                stderr=log,
            )
        try:
            wait_for("MinIO", self._is_ready)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def request(
        self, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None, service: str = "s3"
    ) -> tuple[int, bytes]:
        """Sends a request as the administrator. Returns the status and the body."""
        with closing(http.client.HTTPConnection(HOST, self.port, timeout=60)) as connection:
            connection.request(method, target, body, signed(method, self.address, target, body, headers, service))
            response = connection.getresponse()
            return response.status, response.read()

    def bucket(self, *, locked: bool = False) -> str:
        """Creates a bucket. If it is `locked`, no version of an object can be deleted for a day."""
        name = f"bucket-{secrets.token_hex(4)}"
        lock = {"x-amz-bucket-object-lock-enabled": "true"} if locked else {}
        assert self.request("PUT", f"/{name}", headers=lock)[0] == 200
        if locked:
            digest = {"Content-MD5": base64.b64encode(hashlib.md5(_RETENTION).digest()).decode()}
            assert self.request("PUT", f"/{name}?object-lock=", _RETENTION, digest)[0] == 200
        return name

    def target(self, *, locked: bool = False, port: int | None = None) -> Target:
        """Returns a prefix in a new bucket. `port` is that of a proxy."""
        address = f"{HOST}:{port or self.port}"
        url = f"http://{address}/{self.bucket(locked=locked)}/backups"
        return Target(
            StorageLocation(url, {}, {"access_key": ACCESS_KEY, "secret_key": SECRET_KEY}),
            (url, "--s3-credentials-file", str(self.credentials_file)),
            address,
        )

    def _is_ready(self) -> bool:
        assert self.process.poll() is None, (self.folder / "log").read_text()
        with suppress(OSError):
            return self.request("GET", "/")[0] == 200
        return False


class Sshd:
    """Runs inside `with`, and lets the current user log in with `key`. `sftp_options` go to internal-sftp.

    `settings` are further lines of sshd_config. `key_type` applies to both the host's key and the user's.
    """

    def __init__(
        self, folder: Path, sftp_options: str = "", *, settings: Sequence[str] = (), key_type: str = "ed25519"
    ) -> None:
        if SSHD is None:
            pytest.skip("sshd is missing: ./scripts/setup sshd")
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        (self.port,) = free_ports(1)
        self.user = pwd.getpwuid(os.getuid()).pw_name
        self.key = folder / "key"
        self.host_key = folder / "host.pub"
        for name in ("key", "host"):
            subprocess.run(["ssh-keygen", "-q", "-t", key_type, "-N", "", "-f", folder / name], check=True)
        (folder / "config").write_text(
            "\n".join(
                [
                    f"ListenAddress {HOST}:{self.port}",
                    f"HostKey {folder}/host",
                    f"AuthorizedKeysFile {folder}/key.pub",
                    "PermitRootLogin yes",
                    "PasswordAuthentication no",
                    "KbdInteractiveAuthentication no",
                    "StrictModes no",
                    "UsePAM no",
                    "PidFile none",
                    f"Subsystem sftp internal-sftp -d {folder} {sftp_options}",
                    *settings,
                    "",
                ]
            )
        )

    def __enter__(self) -> Sshd:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        if os.getuid() == 0:
            Path("/run/sshd").mkdir(exist_ok=True)
        command = [str(SSHD), "-f", str(self.folder / "config")]
        if b"persourcepenalties" in subprocess.check_output([*command, "-T"]):  # would lock out the following tests
            command += ["-o", "PerSourcePenalties=no"]
        with open(self.folder / "log", "wb") as log:
            self.process = subprocess.Popen([*command, "-D", "-e"], stderr=log)
        wait_for("sshd", lambda: b"Server listening" in (self.folder / "log").read_bytes())

    def stop(self) -> None:
        """Also ends the sessions."""
        self.signal_sessions(signal.SIGKILL)
        self.process.kill()
        self.process.wait()

    def signal_sessions(self, number: int) -> None:
        for pid in descendants(self.process.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def target(self) -> Target:
        """Returns a new directory."""
        directory = self.folder / f"backups-{secrets.token_hex(4)}"
        directory.mkdir()
        url = f"sftp://{self.user}@{HOST}:{self.port}{directory}"
        return Target(
            StorageLocation(url, {"host_key": self.host_key.read_text()}, {"key": self.key.read_text()}),
            (url, "--sftp-host-key", str(self.host_key), "--sftp-key-file", str(self.key)),
            f"{HOST}:{self.port}",
            directory,
        )


def directory_target(directory: Path) -> Target:
    directory.mkdir()
    return Target(StorageLocation(str(directory)), (str(directory),), directory=directory)
