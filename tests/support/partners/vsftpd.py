"""Runs a real vsftpd on loopback, without changing the host. It does not need pytest, so benchmarks can use it.

Accounts with passwords would need PAM and system users. The server therefore has only its anonymous account, for which
it accepts one random password, and runs as the current user without a chroot: absolute paths are those of the host.
"""

from __future__ import annotations

import hashlib
import os
import pwd
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import trustme

from raftmft.cli.server.dev import free_ports
from tests.support.cluster.harness import wait_for
from tests.support.process_tree import descendants

HOST = "127.0.0.1"
_UNPACKED = Path(sys.prefix) / "vsftpd"
VSFTPD = shutil.which("vsftpd", path=f"{_UNPACKED}/usr/sbin:/usr/sbin")


class Vsftpd:
    """Serves `root` by FTPS inside `with`. `stop` and `start` keep the port, the certificate and the files.

    `options` replace lines of vsftpd.conf. As by vsftpd's default, data connections must reuse the TLS session. The
    certificate is for 127.0.0.1 and localhost, unless `certificate` is given, which `ca` must have issued.
    """

    user = "ftp"

    def __init__(
        self,
        folder: Path,
        *,
        is_implicit: bool = False,
        options: Mapping[str, str] | None = None,
        ca: trustme.CA | None = None,
        certificate: trustme.LeafCert | None = None,
    ) -> None:
        if VSFTPD is None:
            raise FileNotFoundError("vsftpd is missing: ./scripts/setup test-all")
        self.folder = folder
        self.root = folder / "root"
        self.is_implicit = is_implicit
        self.root.mkdir(parents=True, exist_ok=True)
        [self.port] = free_ports(1)
        self.address = f"{HOST}:{self.port}"
        self.password = secrets.token_hex(12)
        self.password_file = folder / "password"
        self.ca_file = folder / "ca.pem"
        self.log = folder / "log"
        self.password_file.touch(0o600)
        self.password_file.write_text(self.password + "\n")
        ca = ca or trustme.CA()
        certificate = certificate or ca.issue_cert(HOST, "localhost")
        ca.cert_pem.write_to_path(self.ca_file)
        certificate.private_key_and_cert_chain_pem.write_to_path(folder / "server.pem")
        der = ssl.PEM_cert_to_DER_cert(certificate.cert_chain_pems[0].bytes().decode())
        self.fingerprint = hashlib.sha256(der).hexdigest()
        settings = {**self._settings(), **(options or {})}
        (folder / "vsftpd.conf").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

    def __enter__(self) -> Vsftpd:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        command = [str(VSFTPD), str(self.folder / "vsftpd.conf")]
        if os.getuid() == 0:  # without its capabilities, root is subject to the modes of files
            command = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", *command]
        libraries = os.pathsep.join(map(str, _UNPACKED.glob("usr/lib/*-linux-*")))
        with open(self.folder / "output", "wb") as output:  # vsftpd writes its start-up errors to descriptor 0
            self.process = subprocess.Popen(
                command,
                env={"PATH": os.defpath, "LD_LIBRARY_PATH": libraries},
                stdin=output,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        try:
            wait_for("vsftpd", self._is_ready)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Also ends the sessions."""
        with suppress(ProcessLookupError):
            os.kill(self.process.pid, signal.SIGSTOP)  # so that it starts no further session
        self.signal_sessions(signal.SIGKILL)
        self.process.kill()
        self.process.wait()

    def signal_sessions(self, number: int) -> None:
        for pid in self.sessions():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def sessions(self) -> list[int]:
        """Returns the ids of the processes that serve connections."""
        return descendants(self.process.pid)

    def _settings(self) -> dict[str, object]:
        enabled = [
            "listen",
            "run_as_launching_user",
            "anonymous_enable",
            "secure_email_list_enable",
            "write_enable",
            "anon_upload_enable",
            "anon_mkdir_write_enable",
            "anon_other_write_enable",
            "ssl_enable",
            "allow_anon_ssl",
            "force_anon_logins_ssl",
            "force_anon_data_ssl",
            "xferlog_enable",
        ]
        disabled = ["background", "anon_world_readable_only", "seccomp_sandbox", "isolate", "isolate_network"]
        return {
            **dict.fromkeys(enabled, "YES"),
            **dict.fromkeys(disabled, "NO"),
            "listen_address": HOST,
            "listen_port": self.port,
            "implicit_ssl": "YES" if self.is_implicit else "NO",
            "anon_root": self.root,
            "anon_umask": "022",
            "email_password_file": self.password_file,
            "rsa_cert_file": self.folder / "server.pem",
            "ssl_ciphers": "HIGH",
            "vsftpd_log_file": self.log,
            "ftp_username": pwd.getpwuid(os.getuid()).pw_name,
            "delay_failed_login": 0,
            "max_per_ip": 0,
        }

    def _is_ready(self) -> bool:
        assert self.process.poll() is None, (self.folder / "output").read_text()
        with suppress(OSError), socket.create_connection((HOST, self.port)):
            return True
        return False
