"""`member remove` beside a dead member says what it waits for, ends by itself, and goes on when it is asked again."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.harness import RAFTMFT, Cluster, process_is_alive, wait_for

pytestmark = pytest.mark.slow


@pytest.fixture
def four(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "c", 4)
    try:
        yield cluster.start()
    finally:
        cluster.stop()


def test_a_removal_beside_a_dead_member_ends_and_can_be_ended_later(four: Cluster, tmp_path: Path) -> None:
    content = os.urandom(20 << 20)
    (tmp_path / "f").write_bytes(content)
    four.sftp("n1", f"put {tmp_path}/f f")
    four.wait_ready()
    four.kill("n3")
    with subprocess.Popen([*RAFTMFT, "member", "remove", "n4"], stderr=subprocess.PIPE,
                          env={**os.environ, "RAFTMFT_DATA_DIR": four.node("n1")["data_dir"]}) as removing:
        assert removing.stderr is not None
        assert removing.stderr.readline().startswith(b"removing n4: "), "it says what it waits for"
        removing.send_signal(signal.SIGINT)
        told = removing.stderr.read().decode()
    assert removing.returncode == 130 and "n4 is still a member" in told, told
    begun = time.monotonic()
    refused = four.run("member", "remove", "n4", check=False)
    assert refused.returncode == 1 and time.monotonic() - begun < 60, "not after an hour"
    line = refused.stderr.decode().splitlines()[-1]
    assert "n3 is dead" in line and "raftmft member remove n3 --force" in line, line
    modes = {m["name"]: m["mode"] for m in json.loads(four.run("member", "list", "-o", "json").stdout)}
    assert modes == {"n1": "active", "n2": "active", "n3": "active", "n4": "leaving"}
    four.restart("n3")
    assert b"n4 is removed" in four.run("member", "remove", "n4").stdout
    wait_for("the end of the removed node", lambda: not process_is_alive(four.pid_or("n4")))
    four.sftp("n2", f"get f {tmp_path}/back")
    assert (tmp_path / "back").read_bytes() == content
