"""PuTTY's clients."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import ClassVar

from tests.support.clients.base import Client, Door


class Putty(Client):
    """What PuTTY's two clients have in common."""

    package = "putty-tools"

    def _options(self, door: Door) -> list[str]:
        return [
            "-batch",
            "-P",
            str(door.port),
            "-hostkey",
            f"SHA256:{door.fingerprint.rstrip('=')}",
            "-pwfile",
            str(self._password_file(door)),
        ]

    @staticmethod
    def _password_file(door: Door) -> Path:
        file = door.folder / "putty-password"
        file.write_text(door.password + "\n")
        return file


class Psftp(Putty):
    """PuTTY's psftp; it quotes by doubling."""

    programs = ("psftp",)

    def _batch(self, door: Door, *lines: str) -> str:
        file = door.folder / "putty-batch"
        file.write_text("".join(f"{line}\n" for line in lines))
        return self.run(
            ["psftp", *self._options(door), "-b", str(file), f"{door.user}@{door.host}"], HOME=str(door.folder)
        )

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._batch(door, f"put {_doubled(local)} {_doubled(remote)}")

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._batch(door, f"get {_doubled(remote)} {_doubled(local)}")

    def put_tree(self, door: Door, local: Path, remote: str) -> None:
        self._batch(door, f"put -r {_doubled(local)} {_doubled(remote)}")

    def get_tree(self, door: Door, remote: str, local: Path) -> None:
        self._batch(door, f"get -r {_doubled(remote)} {_doubled(local)}")

    def get_matching(self, door: Door, folder: str, pattern: str, local: Path) -> None:
        self._batch(door, f"cd {_doubled(folder)}", f"lcd {_doubled(local)}", f"mget {pattern}")

    def remove_matching(self, door: Door, folder: str, pattern: str) -> None:
        self._batch(door, f"cd {_doubled(folder)}", f"del {pattern}")

    def names(self, door: Door, remote: str) -> set[str]:
        lines = self._batch(door, f"ls {_doubled(remote)}").splitlines()
        return {line.split(None, 8)[8] for line in lines if line[:1] in "-dl" and len(line.split(None, 8)) > 8} - {
            ".",
            "..",
        }

    def make(self, door: Door, remote: str) -> None:
        self._batch(door, f"mkdir {_doubled(remote)}")

    def rename(self, door: Door, old: str, new: str) -> None:
        self._batch(door, f"mv {_doubled(old)} {_doubled(new)}")

    def remove(self, door: Door, remote: str) -> None:
        self._batch(door, f"del {_doubled(remote)}")

    def unmake(self, door: Door, remote: str) -> None:
        self._batch(door, f"rmdir {_doubled(remote)}")

    def go_on_putting(self, door: Door, local: Path, remote: str) -> None:
        self._batch(door, f"reput {_doubled(local)} {_doubled(remote)}")

    def go_on_getting(self, door: Door, remote: str, local: Path) -> None:
        self._batch(door, f"reget {_doubled(remote)} {_doubled(local)}")

    def login(self, door: Door) -> None:
        self._batch(door, "ls")


class Pscp(Putty):
    """PuTTY's pscp; a tree it puts only into a directory that is there, as with OpenSSH's server."""

    programs = ("pscp", "psftp")
    keeps_times = True
    protocol: ClassVar[str] = "-sftp"

    def _at(self, door: Door, path: str, pattern: str = "") -> str:
        return f"{door.user}@{door.host}:{path}{pattern}"

    def _copy(self, door: Door, source: str, target: str, *options: str) -> str:
        return self.run(
            ["pscp", "-q", "-p", self.protocol, *self._options(door), *options, source, target], HOME=str(door.folder)
        )

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._copy(door, str(local), self._at(door, remote))

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._copy(door, self._at(door, remote), str(local), "-unsafe")

    def put_tree(self, door: Door, local: Path, remote: str) -> None:
        Psftp().make(door, remote)
        for path in sorted(local.iterdir()):
            self._copy(door, str(path), self._at(door, remote), "-r")

    def get_tree(self, door: Door, remote: str, local: Path) -> None:
        self._copy(door, self._at(door, remote), str(local), "-r", "-unsafe")

    def get_matching(self, door: Door, folder: str, pattern: str, local: Path) -> None:
        self._copy(door, self._at(door, f"{folder}/", pattern), str(local), "-unsafe")

    def login(self, door: Door) -> None:
        self._copy(door, str(self._password_file(door)), self._at(door, "pscp-logged-in"))


class OldPscp(Pscp):
    """The same with scp's own protocol, which it speaks to servers without SFTP; a shell is to read the paths."""

    name = "pscp -scp"
    protocol = "-scp"

    def _at(self, door: Door, path: str, pattern: str = "") -> str:
        return f"{door.user}@{door.host}:{shlex.quote(path)}{pattern}"


def _doubled(text: object) -> str:
    return '"' + str(text).replace('"', '""') + '"'
