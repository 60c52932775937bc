"""Benches must not rot: each runs for a moment and gives figures. What they say is not looked at here.

The suite loads every benchmark, and runs the short ones and those that check a bound of the product. Those that
measure a real cluster for many seconds run in the soak.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

CHECKOUT = Path(__file__).parents[1]
pytestmark = pytest.mark.slow


def run(*words: str) -> list[str]:
    """The lines of JSON that a bench prints."""
    bench = subprocess.Popen([sys.executable, *words], cwd=CHECKOUT, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                             text=True)
    try:
        printed, errors = bench.communicate(timeout=480)
    except BaseException:
        bench.send_signal(signal.SIGINT)  # killed at once, it would leave its nodes running
        bench.communicate(timeout=60)
        raise
    finally:
        bench.kill()
    assert bench.returncode == 0, errors[-2000:]
    return printed.splitlines()


def test_every_benchmark_loads() -> None:
    """Fails when a benchmark imports something that has been renamed or removed."""
    names = [path.stem for path in sorted((CHECKOUT / "bench").glob("*.py"))]
    assert len(names) > 30
    run("-c", "".join(f"import bench.{name}\n" for name in names))


def test_commit(tmp_path: Path) -> None:
    words = "bench/commit.py", "--seconds", "0.2", "--proposers", "4", "--dir", str(tmp_path)
    (line,) = run(*words)
    told = json.loads(line)
    assert told["digests_equal"] and [row["kind"] for row in told["rows"][::2]] == ["noop", "command", "publish"]
    assert all(row["per_s"] > 0 for row in told["rows"])


def test_raft_inproc() -> None:
    assert all(json.loads(line)["per_s"] > 0 for line in run("bench/raft_inproc.py", "0.1"))


@pytest.mark.soak
def test_snapshots(tmp_path: Path) -> None:
    (line,) = run("bench/snapshots.py", "--files", "3000", "--rounds", "1", "--seconds", "0.5", "--replay", "200",
                  "--log-mb", "2", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert {row["kind"] for row in rows} >= {"quiet", "one snapshot", "all snapshots", "install", "start, clean",
                                             "start, killed", "long"}
    assert next(row for row in rows if row["kind"] == "install")["installed"] == 1


def test_audit(tmp_path: Path) -> None:
    unpacked, packed = run("-m", "bench.audit", "--records", "3000", "--unpacked", "1000", "--keep", "512",
                           "--dir", str(tmp_path))
    assert json.loads(packed)["packs"] > json.loads(unpacked)["packs"] == 0


@pytest.mark.soak
def test_panel(tmp_path: Path) -> None:
    (line,) = run("-m", "bench.panel", "--scale", "0.001", "--rounds", "1", "--dir", str(tmp_path))
    assert json.loads(line)["audit, ms"] > 0


@pytest.mark.soak
def test_catch_up(tmp_path: Path) -> None:
    (line,) = run("bench/catch_up.py", "--stop", "1", "--proposers", "4", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert set(rows) == {"before", "stopped", "catching up"} and rows["catching up"]["commits_per_s"] > 0


@pytest.mark.soak
def test_publishes(tmp_path: Path) -> None:
    (line,) = run("bench/publishes.py", "--only", "strict", "relaxed", "--sessions", "2", "--rounds", "1", "--seconds",
                  "0.5", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert [(row["subject"], row["way"]) for row in rows] == [
        (f"raftmft {opens}", way) for way in ("put", "get") for opens in ("strict", "relaxed")]
    assert all(row["per_s"] > 0 for row in rows)
    assert all(row["commits"] >= 2.0 for row in rows if row["way"] == "put")


@pytest.mark.soak
def test_anysize() -> None:
    (line,) = run("bench/anysize.py", "--size-gib", "1", "--nodes", "1", "--short")
    assert all(row["ms"] > 0 for row in json.loads(line)["rows"])


def test_checkpoints() -> None:
    (line,) = run("bench/checkpoints.py", "--gib", "1", "32")
    assert all(row["percent"] < 1 and row["most_ids_bytes"] <= 4096 for row in json.loads(line)["rows"])


def test_links() -> None:
    (line,) = run("bench/links.py", "--mib", "32", "--rounds", "1")
    told = json.loads(line)
    assert all(told[name]["gb_per_s"] > 0 for name in ("plain", "floor", "newer", "sslstream", "tlsstream", "link"))


@pytest.mark.soak
def test_ingest(tmp_path: Path) -> None:
    (line,) = run("bench/ingest.py", "--mib", "70", "--rounds", "1", "--idle-s", "1", "--dir", str(tmp_path))
    told = json.loads(line)
    assert all(told[way]["mb_per_s"] > 0 and told[way]["left_to_repair"] == 0 for way in ("chain", "fan-out"))
    assert told["idle_cpu_s_per_s"] > 0
    assert all(0 < told[way]["bare_cpu_s_per_gb"] < told[way]["cpu_s_per_gb"] for way in ("chain", "fan-out"))
    assert told["pipeline"]["cpu_s_per_gb"] > 0 and told["chain_of_pipeline"] > 0
    first, *others = told["counts"]
    assert first["chained"] and all(node["passed_on"] for node in others)


@pytest.mark.soak
def test_reuploads(tmp_path: Path) -> None:
    (line,) = run("bench/reuploads.py", "--mb", "8", "--rounds", "1", "--dir", str(tmp_path))
    written = {row["kind"]: row["written_mb"] for row in json.loads(line)["rows"]}
    assert written["new"] > 23 and written["same"] < 4


def test_index_memory() -> None:
    rows = json.loads(run("bench/index_memory.py", "--chunks", "1000000")[0])
    assert [row["way"] for row in rows] == ["load", "add"] and all(row["chunks"] == 1_000_000 for row in rows)
    assert all(0 < row["bytes_a_chunk"] <= 64 for row in rows), "what a node's index may take"


@pytest.mark.soak
def test_memory(tmp_path: Path) -> None:
    (line,) = run("bench/memory.py", "--files", "2", "--mib", "8", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert [row["way"] for row in rows] == ["put", "get"]
    assert all(row["node_mib"] > 10 and row["worker_mib"] > 10 for row in rows)


def test_scrub(tmp_path: Path) -> None:
    (line,) = run("-m", "bench.scrub", "--mib", "8", "--dir", str(tmp_path))
    assert all(row["gb_per_s"] > 0 and row["cpu_s_per_gb"] > 0 for row in json.loads(line)["rows"])


def test_space(tmp_path: Path) -> None:
    (line,) = run("-m", "bench.space", "--mib", "64", "--dir", str(tmp_path))
    assert all(row["ratio"] <= 1.25 for row in json.loads(line)["rows"])


@pytest.mark.soak
def test_imports() -> None:
    (line,) = run("-m", "bench.imports", "--users", "2", "--rounds", "1", "--nodes", "1")
    assert [row["kind"] for row in json.loads(line)["rows"]] == ["passwd", "sftpgo", "csv"]


def test_sweep() -> None:
    (line,) = run("-m", "bench.sweep", "--chunks", "10000")
    told = json.loads(line)
    assert told["mark_s"] > 0 < told["look_s"] and told["found"] > 0.5


@pytest.mark.soak
def test_peers(tmp_path: Path) -> None:
    (line,) = run("-m", "bench.peers", "--only", "sshd: large", "sshd: ls", "first", "floor", "--rounds", "1",
                  "--scale", "0.02", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert len(rows) == 5 and all(row["ours"]["per_s"] > 0 < row["theirs"]["per_s"] for row in rows)


@pytest.mark.soak
def test_bandwidth(tmp_path: Path) -> None:
    (line,) = run("-m", "bench.bandwidth", "--seconds", "1", "--rate", "500000", "--only", "group steady download",
                  "--dir", str(tmp_path))
    assert [row["limit"] for row in json.loads(line)["rows"]] == ["group"]
