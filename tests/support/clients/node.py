"""The client that programs on node.js have: ssh2-sftp-client, on ssh2."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

from tests.support.clients.base import Client, Door

PACKAGES = Path(sys.prefix) / "node" / "node_modules"
"""Where scripts/setup puts it."""
PROGRAM = Path(__file__).with_name("node_client.js")


class Node(Client):
    """ssh2-sftp-client: streams for puts, many reads at once for gets."""

    name = "ssh2-sftp-client"
    programs = ("node",)
    package = "npm"

    def missing(self) -> str:
        """Also when npm was not there at the time of the setup."""
        if not super().missing() and not (PACKAGES / "ssh2-sftp-client").exists():
            return "ssh2-sftp-client is missing: apt-get install npm, and ./scripts/setup test-all"
        return super().missing()

    def _do(self, door: Door, verb: str, password: str = "", **of_verb: object) -> Any:
        login = {
            "host": door.host,
            "port": door.port,
            "username": door.user,
            **({"password": password} if password else {"privateKey": door.key.read_text()}),
        }
        asked = {
            "verb": verb,
            "login": login,
            "fingerprint": door.fingerprint,
            **{key: str(value) for key, value in of_verb.items()},
        }
        return json.loads(self.run(["node", str(PROGRAM)], json.dumps(asked), NODE_PATH=str(PACKAGES)))

    def put(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, "put", local=local, remote=remote)

    def get(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, "get", local=local, remote=remote)

    def put_tree(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, "put_tree", local=local, remote=remote)

    def get_tree(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, "get_tree", local=local, remote=remote)

    def names(self, door: Door, remote: str) -> set[str]:
        return set(self._do(door, "names", remote=remote))

    def make(self, door: Door, remote: str) -> None:
        self._do(door, "make", remote=remote)

    def rename(self, door: Door, old: str, new: str) -> None:
        self._do(door, "rename", remote=old, to=new)

    def remove(self, door: Door, remote: str) -> None:
        self._do(door, "remove", remote=remote)

    def unmake(self, door: Door, remote: str) -> None:
        self._do(door, "unmake", remote=remote)

    def go_on_putting(self, door: Door, local: Path, remote: str) -> None:
        self._do(door, "go_on_putting", local=local, remote=remote)

    def go_on_getting(self, door: Door, remote: str, local: Path) -> None:
        self._do(door, "go_on_getting", local=local, remote=remote)

    def login(self, door: Door) -> None:
        self._do(door, "names", door.password, remote="/")
