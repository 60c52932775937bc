"""Temporary keys from MinIO's STS, and a program that prints them like AWS's `credential_process`."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.support.repository.servers import Minio


def assume_role(minio: Minio) -> dict[str, Any]:
    """Returns new keys, which MinIO accepts for 15 minutes, in the program's format."""
    form = {"Action": "AssumeRole", "Version": "2011-06-15", "DurationSeconds": "900"}
    _, body = minio.request(
        "POST", "/", urlencode(form).encode(), {"Content-Type": "application/x-www-form-urlencoded"}, "sts"
    )
    return {"Version": 1} | {
        tag: re.findall(f"<{tag}>(.*?)<", body.decode())[0]
        for tag in ("AccessKeyId", "SecretAccessKey", "SessionToken", "Expiration")
    }


class KeyProgram:
    """Prints what `prints` was last given, and counts its runs."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "s3 keys"
        self._output = folder / "keys.json"
        self._runs = folder / "runs"
        self.command = f"'{self.path}' '{self._output}'"
        self.settings = {"commands": (str(self.path),), "command_user": str(os.geteuid())}
        self._runs.touch()
        self.does('cat "$1"')

    def does(self, script: str) -> None:
        self.path.write_text(f"#!/bin/sh\necho >> '{self._runs}'\n{script}\n")
        self.path.chmod(0o755)

    def prints(self, keys: dict[str, Any]) -> dict[str, Any]:
        self._output.write_text(json.dumps(keys))
        return keys

    @property
    def runs(self) -> int:
        return len(self._runs.read_text())
