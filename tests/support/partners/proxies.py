"""Real outbound proxies on loopback: Tinyproxy for HTTP CONNECT, and MicroSocks for SOCKS5."""

from __future__ import annotations

import shutil
import socket
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

import pytest

from raftmft.cli.server.dev import free_ports
from tests.support.cluster.harness import wait_for

USER = "proxy-user"
PASSWORD = "pr0xy-sesame"


class RealProxy(ABC):
    """Runs inside `with`, and requires USER and PASSWORD unless `has_login` is false."""

    scheme = ""

    def __init__(self, folder: Path, *, has_login: bool = True, host: str = "127.0.0.1") -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        self.has_login = has_login
        self.host = host
        (self.port,) = free_ports(1)
        self.address = f"{host}:{self.port}"
        self.url = f"{self.scheme}://{f'{USER}@' * has_login}{self.address}"
        self.secret_url = self.url.replace("@", f":{PASSWORD}@")
        self.password_file = folder / "password"
        self.password_file.touch(0o600)
        self.password_file.write_text(PASSWORD + "\n")

    def __enter__(self) -> Self:
        with open(self.folder / "log", "wb") as log:
            self.process = subprocess.Popen(self._command(), stdout=log, stderr=log)
        try:
            wait_for("the proxy", self._is_ready)
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    @property
    def settings(self) -> dict[str, str]:
        """The keys of raftmft.toml that make a host use this proxy."""
        return {"proxy": self.url} | ({"proxy_password_file": str(self.password_file)} if self.has_login else {})

    @property
    def arguments(self) -> list[str]:
        """The options that make a command without a cluster use this proxy."""
        return [f"--{key.replace('_', '-')}={value}" for key, value in self.settings.items()]

    def tunnels(self, port: int | None = None) -> int:
        """Returns how many tunnels have been opened, to this port or to any."""
        lines = (self.folder / "log").read_text().splitlines()
        return sum(f":{port or ''}" in line for line in lines if "): CONNECT " in line or "connected to" in line)

    @abstractmethod
    def _command(self) -> list[str]:
        """Returns the command line of the proxy."""

    def _is_ready(self) -> bool:
        assert self.process.poll() is None, (self.folder / "log").read_text()
        with suppress(OSError), socket.create_connection((self.host, self.port)):
            return True
        return False


class Tinyproxy(RealProxy):
    """`lines` are further lines of its configuration, such as "ConnectPort 443"."""

    scheme = "http"

    def __init__(
        self, folder: Path, lines: Sequence[str] = (), *, has_login: bool = True, host: str = "127.0.0.1"
    ) -> None:
        super().__init__(folder, has_login=has_login, host=host)
        self._lines = [*lines, *[f"BasicAuth {USER} {PASSWORD}"] * has_login]

    def _command(self) -> list[str]:
        config = self.folder / "tinyproxy.conf"
        config.write_text("\n".join([f"Port {self.port}", f"Listen {self.host}", "LogLevel Connect", *self._lines, ""]))
        return [_program("tinyproxy", "tinyproxy-bin"), "-d", "-c", str(config)]


class Microsocks(RealProxy):
    scheme = "socks5"

    def _command(self) -> list[str]:
        return [
            _program("microsocks", "microsocks"),
            "-i",
            self.host,
            "-p",
            str(self.port),
            *["-u", USER, "-P", PASSWORD] * self.has_login,
        ]


def _program(name: str, package: str) -> str:
    path = shutil.which(name, path=f"{sys.prefix}/{package}/usr/bin:/usr/bin")
    return path or pytest.skip(f"{name} is missing: ./scripts/setup test-all")
