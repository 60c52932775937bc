"""Clients that are programs."""

from __future__ import annotations

import re
from pathlib import Path
from typing import ClassVar
from urllib.parse import quote

from tests.support.clients.base import Client, Door, quoted


class Sftp(Client):
    """OpenSSH's sftp."""

    programs = ("sftp",)
    package = "openssh-client"
    keeps_times = True
    keeps_modes = True

    def _batch(self, door: Door, *lines: str) -> str:
        return self.run(
            ["sftp", "-q", "-b", "-", "-P", str(door.port), *door.ssh_options(), f"{door.user}@{door.host}"],
            "".join(f"{line}\n" for line in lines),
        )

    def login(self, door: Door) -> None:
        # The first value counts: -b would set BatchMode, which never asks.
        self.run(
            [
                "sftp",
                "-q",
                "-o",
                "BatchMode=no",
                "-b",
                "-",
                "-P",
                str(door.port),
                *door.password_options(),
                f"{door.user}@{door.host}",
            ],
            "ls\n",
            **door.askpass(),
        )

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._batch(door, f"put -p {quoted(local)} {quoted(remote)}")

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._batch(door, f"get -p {quoted(remote)} {quoted(local)}")

    def put_tree(self, door: Door, local: Path, remote: str) -> None:
        self._batch(door, f"put -r {quoted(local)} {quoted(remote)}")

    def get_tree(self, door: Door, remote: str, local: Path) -> None:
        self._batch(door, f"get -r {quoted(remote)} {quoted(local)}")

    def get_matching(self, door: Door, folder: str, pattern: str, local: Path) -> None:
        self._batch(door, f"cd {quoted(folder)}", f"get {pattern} {quoted(local)}")

    def remove_matching(self, door: Door, folder: str, pattern: str) -> None:
        self._batch(door, f"cd {quoted(folder)}", f"rm {pattern}")

    def names(self, door: Door, remote: str) -> set[str]:
        lines = self._batch(door, f"cd {quoted(remote)}", "ls -1").splitlines()
        return {line for line in lines if not line.startswith("sftp>")}

    def make(self, door: Door, remote: str) -> None:
        self._batch(door, f"mkdir {quoted(remote)}")

    def rename(self, door: Door, old: str, new: str) -> None:
        self._batch(door, f"rename {quoted(old)} {quoted(new)}")

    def remove(self, door: Door, remote: str) -> None:
        self._batch(door, f"rm {quoted(remote)}")

    def unmake(self, door: Door, remote: str) -> None:
        self._batch(door, f"rmdir {quoted(remote)}")

    def go_on_putting(self, door: Door, local: Path, remote: str) -> None:
        self._batch(door, f"reput {quoted(local)} {quoted(remote)}")

    def go_on_getting(self, door: Door, remote: str, local: Path) -> None:
        self._batch(door, f"reget {quoted(remote)} {quoted(local)}")


class Dropbear(Sftp):
    """dropbear's client below OpenSSH's sftp: its guess of the key exchange is wrong."""

    programs = ("sftp", "dbclient", "dropbearconvert")
    package = "dropbear-bin"

    def _batch(self, door: Door, *lines: str) -> str:
        key = door.folder / "dropbear.key"
        if not key.exists():
            self.run(["dropbearconvert", "openssh", "dropbear", str(door.key), str(key)])
        return self._below_sftp(door, f"-i {key}", *lines)

    def _below_sftp(self, door: Door, options: str, *lines: str, **environment: str) -> str:
        program = door.folder / f"dropbear-{door.port}"
        program.write_text(f"#!/bin/sh\nexec dbclient -y -y {options} -p {door.port} -s {door.user}@{door.host} sftp\n")
        program.chmod(0o700)
        return self.run(
            ["sftp", "-q", "-b", "-", "-D", str(program)], "".join(f"{line}\n" for line in lines), **environment
        )

    def login(self, door: Door) -> None:
        self._below_sftp(door, "", "ls", DROPBEAR_PASSWORD=door.password, HOME=str(door.folder))


class Scp(Client):
    """OpenSSH's scp, which speaks SFTP."""

    programs = ("scp",)
    package = "openssh-client"
    keeps_times = True
    keeps_modes = True
    protocol: ClassVar[tuple[str, ...]] = ()

    def _at(self, door: Door, path: str, pattern: str = "") -> str:
        return f"{door.user}@{door.host}:{path}{pattern}"

    def _copy(self, door: Door, source: str, target: str, *options: str) -> None:
        self.run(
            ["scp", *self.protocol, "-q", "-p", "-P", str(door.port), *door.ssh_options(), *options, source, target]
        )

    def get_matching(self, door: Door, folder: str, pattern: str, local: Path) -> None:
        self._copy(door, self._at(door, f"{folder}/", pattern), str(local))

    def login(self, door: Door) -> None:
        self.run(
            [
                "scp",
                *self.protocol,
                "-q",
                "-P",
                str(door.port),
                *door.password_options(),
                str(door.known_hosts),
                f"{door.user}@{door.host}:scp-logged-in",
            ],
            **door.askpass(),
        )

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._copy(door, str(local), self._at(door, remote))

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._copy(door, self._at(door, remote), str(local))

    def put_tree(self, door: Door, local: Path, remote: str) -> None:
        self._copy(door, str(local), self._at(door, remote), "-r")

    def get_tree(self, door: Door, remote: str, local: Path) -> None:
        self._copy(door, self._at(door, remote), str(local), "-r")


class OldScp(Scp):
    """The same as before version 9: its own protocol, and a shell is to read the paths. It compares what comes with
    them, and knows backslashes there, but no quotes.
    """

    name = "scp -O"
    protocol = ("-O",)

    def _at(self, door: Door, path: str, pattern: str = "") -> str:
        escaped = re.sub(r"([^\w/.-])", r"\\\1", path)
        return f"{door.user}@{door.host}:{escaped}{pattern}"


class Lftp(Client):
    """lftp: mirror for trees, segmented downloads."""

    programs = ("lftp",)
    package = "lftp"
    keeps_times = True

    def _do(self, door: Door, *commands: str) -> str:
        return self._open(door, door.ssh_options(), "x", *commands)

    def _open(self, door: Door, options: list[str], password: str, *commands: str) -> str:
        settings = f'set sftp:connect-program "{" ".join(["ssh", "-a", "-x", *options])}"; set net:max-retries 1'
        where = f"sftp://{door.user}:{quote(password)}@{door.host}:{door.port}"
        return self.run(
            ["lftp"],
            f"{settings}; set cmd:fail-exit yes; open {where} && " + " && ".join(commands),
            HOME=str(door.folder),
        )

    def login(self, door: Door) -> None:
        self._open(door, door.password_options(), door.password, "ls")

    def get_matching(self, door: Door, folder: str, pattern: str, local: Path) -> None:
        self._do(door, f"cd {quoted(folder)}", f"mget {pattern} -O {quoted(local)}")

    def remove_matching(self, door: Door, folder: str, pattern: str) -> None:
        self._do(door, f"cd {quoted(folder)}", f"mrm {pattern}")

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, f"put {quoted(local)} -o {quoted(remote)}")

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, f"pget -n 3 {quoted(remote)} -o {quoted(local)}")

    def put_tree(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, f"mirror -R {quoted(local)} {quoted(remote)}")

    def get_tree(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, f"mirror {quoted(remote)} {quoted(local)}")

    def names(self, door: Door, remote: str) -> set[str]:
        return {line.rstrip("/") for line in self._do(door, f"cd {quoted(remote)}", "cls -1 -a").splitlines()} - {
            ".",
            "..",
        }

    def make(self, door: Door, remote: str) -> None:
        self._do(door, f"mkdir {quoted(remote)}")

    def rename(self, door: Door, old: str, new: str) -> None:
        self._do(door, f"mv {quoted(old)} {quoted(new)}")

    def remove(self, door: Door, remote: str) -> None:
        self._do(door, f"rm {quoted(remote)}")

    def unmake(self, door: Door, remote: str) -> None:
        self._do(door, f"rmdir {quoted(remote)}")

    def go_on_putting(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, f"put -c {quoted(local)} -o {quoted(remote)}")

    def go_on_getting(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, f"get -c {quoted(remote)} -o {quoted(local)}")


class Rclone(Client):
    """rclone; Debian's 1.60 sends WRITEs with bytes behind them. It asks for a shell to find its hash programs."""

    programs = ("rclone",)
    package = "rclone"
    keeps_times = True

    def _do(self, door: Door, *words: str, **proof: str) -> str:
        return self.run(
            ["rclone", "--retries", "1", "--low-level-retries", "1", *words], **self.settings(door, **proof)
        )

    @staticmethod
    def settings(door: Door, **proof: str) -> dict[str, str]:
        """The environment in which r: is that door; by key if nothing else is said."""
        return {
            "RCLONE_CONFIG": "/dev/null",
            "HOME": str(door.folder),
            "RCLONE_CONFIG_R_TYPE": "sftp",
            "RCLONE_CONFIG_R_HOST": door.host,
            "RCLONE_CONFIG_R_PORT": str(door.port),
            "RCLONE_CONFIG_R_USER": door.user,
            "RCLONE_CONFIG_R_KNOWN_HOSTS_FILE": str(door.known_hosts),
            **(proof or {"RCLONE_CONFIG_R_KEY_FILE": str(door.key)}),
        }

    def login(self, door: Door) -> None:
        hidden = self.run(["rclone", "obscure", "-"], door.password).strip()
        self._do(door, "lsf", "r:/", RCLONE_CONFIG_R_PASS=hidden)

    def get_matching(self, door: Door, folder: str, pattern: str, local: Path) -> None:
        self._do(door, "copy", "--include", pattern, f"r:{folder}", str(local))

    def remove_matching(self, door: Door, folder: str, pattern: str) -> None:
        self._do(door, "delete", "--include", pattern, f"r:{folder}")

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, "copyto", str(local), f"r:{remote}")

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, "copyto", f"r:{remote}", str(local))

    def put_tree(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, "sync", "--create-empty-src-dirs", str(local), f"r:{remote}")
        self._do(door, "check", "--download", str(local), f"r:{remote}")

    def get_tree(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, "copy", "--create-empty-src-dirs", f"r:{remote}", str(local))

    def names(self, door: Door, remote: str) -> set[str]:
        return {line.rstrip("/") for line in self._do(door, "lsf", f"r:{remote}").splitlines()}

    def make(self, door: Door, remote: str) -> None:
        self._do(door, "mkdir", f"r:{remote}")

    def rename(self, door: Door, old: str, new: str) -> None:
        self._do(door, "moveto", f"r:{old}", f"r:{new}")

    def remove(self, door: Door, remote: str) -> None:
        self._do(door, "deletefile", f"r:{remote}")

    def unmake(self, door: Door, remote: str) -> None:
        self._do(door, "rmdir", f"r:{remote}")


class Curl(Client):
    """curl, which has libssh2."""

    programs = ("curl",)
    package = "curl"

    def _do(self, door: Door, path: str, *lines: str) -> str:
        settings = [
            f'user = "{door.user}:{door.password}"',
            f'hostpubsha256 = "{door.ecdsa_fingerprint}"',
            "silent",
            "show-error",
            "fail",
            f"url = {quoted(f'sftp://{door.host}:{door.port}{quote(path)}')}",
        ]
        return self.run(["curl", "--config", "-"], "".join(f"{line}\n" for line in [*settings, *lines]))

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, remote, f"upload-file = {quoted(local)}")

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, remote, f"output = {quoted(local)}")

    def names(self, door: Door, remote: str) -> set[str]:
        return set(self._do(door, f"{remote}/", "list-only").splitlines()) - {".", ".."}

    def _quote(self, door: Door, command: str) -> None:
        self._do(door, "/", f"quote = {quoted(command)}")

    def make(self, door: Door, remote: str) -> None:
        self._quote(door, f"mkdir {quoted(remote)}")

    def rename(self, door: Door, old: str, new: str) -> None:
        self._quote(door, f"rename {quoted(old)} {quoted(new)}")

    def remove(self, door: Door, remote: str) -> None:
        self._quote(door, f"rm {quoted(remote)}")

    def unmake(self, door: Door, remote: str) -> None:
        self._quote(door, f"rmdir {quoted(remote)}")

    def go_on_putting(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, remote, f"upload-file = {quoted(local)}", "continue-at = -")

    def go_on_getting(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, remote, f"output = {quoted(local)}", "continue-at = -")

    def login(self, door: Door) -> None:
        self.names(door, "")
