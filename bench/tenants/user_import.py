"""How long does `raftmft user import` take, from the start of its process to its end?

    python -m bench.imports [--users 200] [--rounds 3] [--nodes 3]

Each user has a key and a password: a hash in passwd and in SFTPGo's dump, a plain one in the CSV. `s` is the median of
the rounds, `cpu_s` what the command itself took of all cores. Prints JSON.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from raftmft.cli.target import found_or_started
from raftmft.core.features import LEVELS
from raftmft.interpreter import python_command
from raftmft.node.keys.sshkeys import make_ssh_key
from raftmft.node.services.logins import DUMMY_HASH
from tests.e2e.harness import wait_for


def passwd(folder: Path, keys: dict[str, str]) -> str:
    """The text of the file, with the others written beside it."""
    (folder / "shadow").write_text("".join(f"{name}:{DUMMY_HASH}:20000::::::\n" for name in keys))
    for name, key in keys.items():
        (folder / name / ".ssh").mkdir(parents=True)
        (folder / name / ".ssh/authorized_keys").write_text(key)
    return "".join(f"{name}:x:{uid}:100::/{name}:/bin/false\n" for uid, name in enumerate(keys, 1000))


def sftpgo(folder: Path, keys: dict[str, str]) -> str:
    """With rights that make each home a folder."""
    return json.dumps({"users": [{"username": name, "status": 1, "password": DUMMY_HASH, "public_keys": [key],
                                  "permissions": {"/": ["list"], "/in": ["*"]}} for name, key in keys.items()]})


def csv(folder: Path, keys: dict[str, str]) -> str:
    """With passwords to hash."""
    return "user;password;key\n" + "".join(f"{name};{os.urandom(8).hex()};{key}\n" for name, key in keys.items())


def timed(file: Path, data_dir: Path | None, users: int) -> tuple[float, float]:
    """Seconds of one import: on the clock, and of cores."""
    began, cpu_s = time.monotonic(), sum(os.times()[2:4])
    told = subprocess.check_output(python_command("-m", "raftmft", "user", "import", str(file), "--data-dir",
                                                  str(data_dir), "-o", "json"))
    assert len(json.loads(told)["added"]) == users
    return time.monotonic() - began, sum(os.times()[2:4]) - cpu_s


def main() -> None:
    """Each kind of file into one cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in (("users", 200), ("rounds", 3), ("nodes", 3)):
        parser.add_argument(f"--{name}", type=int, default=default)
    given, rows = parser.parse_args(), []
    with found_or_started(None, given.nodes, "imports") as target, tempfile.TemporaryDirectory() as folder:
        wait_for("the feature level", lambda: target.client.get("/api/v1/status")["feature_level"] == LEVELS[-1].number)
        file = Path(folder) / "users"
        for kind in (passwd, sftpgo, csv):
            times = []
            for turn in range(given.rounds):
                keys = {f"{kind.__name__}-{turn}-{number}": make_ssh_key()[1].strip() for number in range(given.users)}
                file.write_text(kind(file.parent, keys))
                times.append(timed(file, target.client.data_dir, given.users))
            clock_s, cpu_s = (round(statistics.median(column), 2) for column in zip(*times, strict=True))
            rows.append({"kind": kind.__name__, "s": clock_s, "cpu_s": cpu_s})
    print(json.dumps({"users": given.users, "rows": rows}))


if __name__ == "__main__":
    main()
