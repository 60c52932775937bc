"""A cluster of one loses nothing if a row is damaged after the last checkpoint."""

import os
import re
import signal
from pathlib import Path

from tests.support.cluster.harness import Cluster, process_is_alive, wait_for


def test_a_clean_stop_does_not_save_a_damaged_row(lone: Cluster) -> None:
    lone.sftp("n1", "mkdir invoice-4710\n")
    pid = lone.pid("n1")
    state = Path(lone.node("n1")["data_dir"]) / "state"
    for name in ("state.db", "state.db-wal"):
        with (state / name).open("r+b") as file:
            for found in re.finditer(b"invoice-4710", file.read()):
                os.pwrite(file.fileno(), b"1", found.end() - 1)
    os.kill(pid, signal.SIGTERM)
    wait_for("the stop", lambda: not process_is_alive(pid))
    assert "fails its checksum" in (lone.folder / "n1.log").read_text()
    lone.restart("n1")
    lone.wait_ready()
    assert "invoice-4710" in lone.sftp("n1", "ls -1\n").stdout.decode().split()
