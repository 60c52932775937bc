"""The entry point finds every benchmark, and short runs of the benchmarks produce figures.

The suite loads every benchmark, and runs those that check a bound of the product. The others run only in the soak.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.__main__ import main
from bench.catalog import MODULES
from tests.support.cluster.released import LATEST
from tests.support.cluster.site_network import why_not

CHECKOUT = Path(__file__).parents[2]
pytestmark = pytest.mark.slow


def python(*words: str) -> list[str]:
    """Runs Python in the checkout and returns the lines of its standard output."""
    bench = subprocess.Popen(
        [sys.executable, *words], cwd=CHECKOUT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    try:
        printed, errors = bench.communicate(timeout=480)
    except BaseException:
        bench.send_signal(signal.SIGINT)  # SIGKILL would leave its nodes running
        bench.communicate(timeout=60)
        raise
    finally:
        bench.kill()
    assert bench.returncode == 0, errors[-2000:]
    return printed.splitlines()


def run(name: str, *options: str) -> list[str]:
    """Runs a benchmark and returns the lines of JSON that it prints."""
    return python("-m", "bench", name, *options)


def test_every_benchmark_loads_and_has_help() -> None:
    """Fails when a benchmark imports something that has been renamed or removed."""
    printed = python(
        "-c",
        f"""
import contextlib
from bench.__main__ import main
for arguments in [[name] for name in {list(MODULES)}] + [["--rounds", "1"]]:
    with contextlib.suppress(SystemExit):
        main([*arguments, "--help"])
""",
    )
    started = [line.split()[2] for line in printed if line.startswith("usage: ./scripts/bench")]
    assert started == [*MODULES, "compare"], "options without a name select the comparison"


def test_the_list_names_every_benchmark(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--list"]) == 0
    listed = [line.split()[0] for line in capsys.readouterr().out.splitlines() if line.startswith(" ")]
    present = [
        path.stem.replace("_", "-")
        for path in CHECKOUT.glob("bench/*/*.py")
        if "\ndef add_options(" in path.read_text()
    ]
    assert sorted(listed) == sorted(present)


@pytest.mark.parametrize(
    "name, suggestion",
    [
        ("failovr", "failover"),
        ("etcd", "etcd-commits or etcd-reads"),
        ("admin", "audit-log or transfer-search or panel or overview or hardening or single-file"),
    ],
)
def test_an_unknown_name_gets_a_suggestion(name: str, suggestion: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([name]) == 2
    assert f"Did you mean {suggestion}?" in capsys.readouterr().err


@pytest.mark.soak
def test_commits(tmp_path: Path) -> None:
    words = "commits", "--seconds", "0.2", "--proposers", "4", "--dir", str(tmp_path)
    (line,) = run(*words)
    result = json.loads(line)
    assert result["digests_equal"] and [row["kind"] for row in result["rows"][::2]] == ["noop", "command", "publish"]
    assert all(row["per_s"] > 0 for row in result["rows"])


@pytest.mark.soak
def test_snapshots(tmp_path: Path) -> None:
    (line,) = run(
        "snapshots",
        "--files",
        "3000",
        "--rounds",
        "1",
        "--seconds",
        "0.5",
        "--replay",
        "200",
        "--log-mb",
        "2",
        "--dir",
        str(tmp_path),
    )
    rows = json.loads(line)["rows"]
    assert {row["kind"] for row in rows} >= {
        "quiet",
        "one snapshot",
        "all snapshots",
        "install",
        "start, clean",
        "start, killed",
        "long",
    }
    assert next(row for row in rows if row["kind"] == "install")["installed"] == 1


@pytest.mark.soak
def test_audit_log(tmp_path: Path) -> None:
    unpacked, packed = run(
        "audit-log", "--records", "3000", "--unpacked", "1000", "--keep", "512", "--dir", str(tmp_path)
    )
    assert json.loads(packed)["packs"] > json.loads(unpacked)["packs"] == 0


@pytest.mark.soak
def test_transfer_search(tmp_path: Path) -> None:
    (line,) = run("transfer-search", "--rules", "--records", "30000", "--dir", str(tmp_path))
    assert json.loads(line)["transfer list, ms"]["rare infix"] > 0


@pytest.mark.soak
def test_panel(tmp_path: Path) -> None:
    (line,) = run("panel", "--scale", "0.001", "--rounds", "1", "--dir", str(tmp_path))
    assert json.loads(line)["audit, ms"] > 0


@pytest.mark.soak
def test_overview(tmp_path: Path) -> None:
    (line,) = run("overview", "--transfers", "20000", "--rounds", "1", "--dir", str(tmp_path))
    assert json.loads(line)["uploads in the chart of 12 months"] == 20_002


@pytest.mark.soak
def test_web_listing(tmp_path: Path) -> None:
    (line,) = run("web-listing", "--files", "20", "--rounds", "1", "--dir", str(tmp_path))
    assert json.loads(line)["open, ms"] > 0


@pytest.mark.soak
def test_file_search(tmp_path: Path) -> None:
    (line,) = run("file-search", "--files", "20", "--rounds", "1", "--seconds", "0.2", "--dir", str(tmp_path))
    assert json.loads(line)["spread, last name, page, ms"] > 0


@pytest.mark.soak
def test_catch_up(tmp_path: Path) -> None:
    (line,) = run("catch-up", "--stop", "1", "--proposers", "4", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert set(rows) == {"before", "stopped", "catching up"} and rows["catching up"]["commits_per_s"] > 0


@pytest.mark.soak
def test_small_files(tmp_path: Path) -> None:
    (line,) = run(
        "small-files",
        "--only",
        "strict",
        "relaxed",
        "--sessions",
        "2",
        "--rounds",
        "1",
        "--seconds",
        "0.5",
        "--dir",
        str(tmp_path),
    )
    rows = json.loads(line)["rows"]
    assert [(row["subject"], row["way"]) for row in rows] == [
        (f"raftmft {opens}", way) for way in ("put", "get") for opens in ("strict", "relaxed")
    ]
    assert all(row["per_s"] > 0 for row in rows)
    assert all(row["commits"] >= 2.0 for row in rows if row["way"] == "put")


@pytest.mark.soak
def test_huge_file() -> None:
    (line,) = run("huge-file", "--size-gib", "1", "--nodes", "1", "--short")
    assert all(row["ms"] > 0 for row in json.loads(line)["rows"])


@pytest.mark.soak
def test_growth(tmp_path: Path) -> None:
    (line,) = run("growth", "--files", "2000", "--entries", "200", "--repair-files", "5000", "--dir", str(tmp_path))
    result = json.loads(line)
    assert all(row["cpu_s"] > 0 < row["peak_mib"] for row in result["rows"]) and len(result["repair"]) == 3


@pytest.mark.soak
@pytest.mark.parametrize("options", [(), ("--additions",)])
def test_partners(tmp_path: Path, options: tuple[str, ...]) -> None:
    (line,) = run("partners", "--partners", "100", "--dir", str(tmp_path), *options)
    assert all(row["cpu_s"] > 0 < row["peak_mib"] for row in json.loads(line)["rows"])


@pytest.mark.soak
def test_partners_on_three_nodes_of_a_release(tmp_path: Path) -> None:
    words = "partners", "--partners", "20", "--nodes", "3", "--only-starts", "--release", LATEST
    (line,) = run(*words, "--dir", str(tmp_path))
    result = json.loads(line)
    applied, *starts = result["rows"]
    assert result["apply_cpu_s"] > applied["cpu_s"] > 0
    assert [row["operation"] for row in starts] == ["start after SIGKILL", "start after SIGTERM"]


@pytest.mark.soak
def test_site(tmp_path: Path) -> None:
    (line,) = run(
        "site",
        "--partners",
        "12",
        "--visits",
        "1",
        "--mix-visits",
        "10",
        "--slow-kb",
        "100",
        "--round-trip-ms",
        "20",
        "--dir",
        str(tmp_path),
    )
    rows = [row for row in json.loads(line)["rows"] if row["subject"] != "sshd"]
    assert len({(row["part"], row["subject"]) for row in rows}) == 8 and not any(row["failed"] for row in rows)
    assert all(row["entries"] >= 2 and row["p50_ms"] > 20 for row in rows if row["part"] in ("kinds", "mix"))
    assert [row["at_once"] for row in rows if row["part"] == "rush"] == [12, 12]


def test_checkpoints() -> None:
    (line,) = run("checkpoints", "--gib", "1", "32")
    assert all(row["percent"] < 1 and row["most_ids_bytes"] <= 4096 for row in json.loads(line)["rows"])


@pytest.mark.soak
def test_links() -> None:
    (line,) = run("links", "--mib", "32", "--rounds", "1")
    result = json.loads(line)
    assert all(result[name]["gb_per_s"] > 0 for name in ("plain", "floor", "newer", "sslstream", "tlsstream", "link"))


@pytest.mark.soak
def test_replication(tmp_path: Path) -> None:
    (line,) = run("replication", "--mib", "70", "--rounds", "1", "--idle-s", "1", "--dir", str(tmp_path))
    result = json.loads(line)
    assert all(result[way]["mb_per_s"] > 0 and result[way]["left_to_repair"] == 0 for way in ("chain", "fan-out"))
    assert result["idle_cpu_s_per_s"] > 0
    assert all(0 < result[way]["bare_cpu_s_per_gb"] < result[way]["cpu_s_per_gb"] for way in ("chain", "fan-out"))
    assert result["pipeline"]["cpu_s_per_gb"] > 0 and result["chain_of_pipeline"] > 0
    first, *others = result["counts"]
    assert first["chained"] and all(node["passed_on"] for node in others)


@pytest.mark.soak
def test_deduplication(tmp_path: Path) -> None:
    (line,) = run("deduplication", "--mb", "8", "--rounds", "1", "--dir", str(tmp_path))
    written = {row["kind"]: row["written_mb"] for row in json.loads(line)["rows"]}
    assert written["new"] > 23 and written["same"] < 4


def test_index_memory() -> None:
    rows = json.loads(run("index-memory", "--chunks", "70000")[0])
    assert [row["way"] for row in rows] == ["load", "add"] and all(row["chunks"] == 70_000 for row in rows)
    assert all(0 < row["mib"] <= 64 for row in rows), "the memory bound of the chunk index"


@pytest.mark.soak
def test_memory(tmp_path: Path) -> None:
    (line,) = run("memory", "--files", "2", "--mib", "8", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert [row["way"] for row in rows] == ["put", "get"]
    assert all(row["node_mib"] > 10 and row["worker_mib"] > 10 for row in rows)


@pytest.mark.soak
def test_scrub(tmp_path: Path) -> None:
    (line,) = run("scrub", "--mib", "8", "--dir", str(tmp_path))
    assert all(row["gb_per_s"] > 0 and row["cpu_s_per_gb"] > 0 for row in json.loads(line)["rows"])


@pytest.mark.soak
def test_reclaim(tmp_path: Path) -> None:
    (line,) = run("reclaim", "--mib", "64", "--dir", str(tmp_path))
    assert all(row["ratio"] <= 1.25 for row in json.loads(line)["rows"])


@pytest.mark.soak
@pytest.mark.parametrize(("target", "parts"), [("directory", ["large", "clients", "site"]), ("minio", ["small"])])
def test_backup(target: str, parts: list[str], tmp_path: Path) -> None:
    (line,) = run(
        "backup",
        "--target",
        target,
        "--only",
        *parts,
        "--large-files",
        "5",
        "--large-mb",
        "3",
        "--small-files",
        "200",
        "--rounds",
        "1",
        "--seconds",
        "1",
        "--dir",
        str(tmp_path),
    )
    result = json.loads(line)
    first, changed, *_ = rows = result["rows"]
    assert [row["step"] for row in rows] == [
        "first backup",
        "1% changed",
        "unchanged",
        "serves",
        "all local",
        "extract",
    ]
    assert result["restic"].startswith("restic ") and all(row["seconds"] > 0 < row["restic_seconds"] for row in rows)
    assert changed["sent_bytes"] < first["sent_bytes"] / 2 and result["aims"]
    if "site" in parts:
        assert [row["alone_mb_s"] > 0 for row in result["clients"]] == [True] * 3
        assert result["site"]["kept_files"] > 0 < result["site"]["serves_s"]


@pytest.mark.soak
def test_file_import() -> None:
    (line,) = run("file-import", "--files", "20", "--nodes", "1")
    assert json.loads(line)["imported_files"] == 20


@pytest.mark.soak
def test_user_import() -> None:
    (line,) = run("user-import", "--users", "2", "--rounds", "1", "--nodes", "1")
    assert [row["kind"] for row in json.loads(line)["rows"]] == ["passwd", "sftpgo", "csv"]


@pytest.mark.soak
def test_sweep() -> None:
    (line,) = run("sweep", "--chunks", "10000")
    result = json.loads(line)
    assert result["mark_s"] > 0 < result["look_s"] and result["found"] > 0.5


@pytest.mark.soak
def test_compare(tmp_path: Path) -> None:
    (line,) = run(
        "compare",
        "--only",
        "sshd: large",
        "sshd: ls",
        "first",
        "floor",
        "sshd: 4 KiB",
        "--rounds",
        "1",
        "--scale",
        "0.02",
        "--dir",
        str(tmp_path),
        "--log",
        str(tmp_path / "log"),
        "--plot",
        str(tmp_path / "plot.svg"),
    )
    rows = json.loads(line)["rows"]
    assert (tmp_path / "plot.svg").read_text().count("/s</text>") == 8, "two bars for each of four headline operations"
    assert len(rows) == 7 and all(row["ours"]["per_s"] > 0 < row["theirs"]["per_s"] for row in rows)
    assert all(row["release"]["per_s"] > 0 for row in rows if row["peer"] == "sshd")
    assert 0 < rows[0]["ours"]["node_cpu_ms"]
    assert [json.loads(logged) for logged in (tmp_path / "log").read_text().splitlines()] == rows


@pytest.mark.soak
def test_compare_without_a_peer(tmp_path: Path) -> None:
    words = "compare", "--only", "lftp", "rclone", "apply", "import", "--no-peer", "--rounds", "2", "--scale", "0.05"
    (line,) = run(*words, "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert [row["what"] for row in rows] == ["files", "files", "partners", "node", "worker"]
    assert all(0 < low < value < high for value, low, high in (row["ratios"]["release"]["cpu_ms"] for row in rows))
    assert all(row["ours"]["entries"] > 1 for row in rows[:2])


@pytest.mark.soak
def test_scaling(tmp_path: Path) -> None:
    (line,) = run(
        "scaling",
        "--nodes",
        "1",
        "3",
        "--rounds",
        "1",
        "--seconds",
        "2",
        "--sessions",
        "2",
        "--release",
        "",
        "--dir",
        str(tmp_path),
        "--plot",
        str(tmp_path / "plot.svg"),
    )
    rows = json.loads(line)["rows"]
    assert len(rows) == (tmp_path / "plot.svg").read_text().count("<circle") == 10
    assert {row["sessions"] for row in rows} == {2}, "every size gets the same load"
    assert all(row["per_s"] > 0 == row["failed_sessions"] and 0 < row["busiest_quota"] < 1.1 for row in rows)


@pytest.mark.soak
def test_https(tmp_path: Path) -> None:
    printed = subprocess.run(
        [
            "scripts/bench",
            "https",
            "--rounds",
            "1",
            "--mib",
            "8",
            "--files",
            "5",
            "--memory-gb",
            "0.02",
            "--dir",
            tmp_path,
        ],
        cwd=CHECKOUT,
        stdout=subprocess.PIPE,
        check=True,
    ).stdout
    result = json.loads(printed)
    assert {row["subject"] for row in result["rows"] if row["per_s"] > 0} == {"https", "tus", "sftp", "nginx"}
    assert [row["operation"] for row in result["memory"]] == ["put", "zip"] * 2


@pytest.mark.soak
def test_gateway(tmp_path: Path) -> None:
    (line,) = run("gateway", "--rounds", "1", "--mib", "8", "--connections", "20", "--dir", str(tmp_path))
    result = json.loads(line)
    assert [row["ratio"] > 0 for row in result["rows"]] == [True] * 4 and result["memory"]["peak_mib"] > 0


@pytest.mark.soak
def test_ftps(tmp_path: Path) -> None:
    (line,) = run("ftps", "--nodes", "1", "--rounds", "1", "--mib", "8", "--files", "5", "--dir", str(tmp_path))
    assert {row["subject"] for row in json.loads(line)["rows"] if row["per_s"] > 0} == {"ftps", "sftp", "vsftpd"}


@pytest.mark.soak
def test_file_cost(tmp_path: Path) -> None:
    (line,) = run("file-cost", "--nodes", "1", "--files", "50", "--profile", "3", "--dir", str(tmp_path))
    put, get, removal = json.loads(line)["rows"]
    assert put["entries"] >= 1 <= get["entries"]
    assert [(round(row["barriers"]), round(row["requests"])) for row in (put, get)] == [(1, 2), (2, 3)]
    node, *workers = put["processes"].values()
    serving_worker = max(workers, key=lambda row: row["calls"])
    assert all(
        row[column] > 0
        for row in (put, get, removal, node, serving_worker)
        for column in ("calls", "c_calls", "messages", "cpu_ms")
    )


@pytest.mark.soak
def test_file_cost_per_mib(tmp_path: Path) -> None:
    (line,) = run("file-cost", "--nodes", "1", "--mib", "16", "--dir", str(tmp_path))
    result = json.loads(line)
    assert 0 < result["rows"][0]["entries"] < 1 and result["idle"]["calls"] > 0


@pytest.mark.soak
def test_bandwidth(tmp_path: Path) -> None:
    (line,) = run(
        "bandwidth", "--seconds", "1", "--rate", "500000", "--only", "group steady download", "--dir", str(tmp_path)
    )
    assert [row["limit"] for row in json.loads(line)["rows"]] == ["group"]


@pytest.mark.soak
def test_distance(tmp_path: Path) -> None:
    """Ignores the exit code, which depends on the machine's other work."""
    words = "distance", "--only", "far-leader", "--no-release", "--seconds", "1", "--dir", tmp_path
    printed = subprocess.run([sys.executable, "-m", "bench", *words], cwd=CHECKOUT, stdout=subprocess.PIPE).stdout
    assert [row["per_s"] > 0 for row in json.loads(printed)["rows"]] == [True] * 4


@pytest.mark.soak
@pytest.mark.skipif(bool(why_not()), reason=why_not())
def test_two_sites(tmp_path: Path) -> None:
    """Ignores the exit code, which depends on the machine's other work."""
    words = "two-sites", "--rounds", "1", "--mib", "8", "--dir", tmp_path
    printed = subprocess.run([sys.executable, "-m", "bench", *words], cwd=CHECKOUT, stdout=subprocess.PIPE).stdout
    assert [bool(row.get("ratio") or row["pause_s"]) for row in json.loads(printed)["rows"]] == [True] * 4


@pytest.mark.soak
def test_round_trips() -> None:
    printed = run("round-trips", "--no-release", "--delay-ms", "5", "--attempts", "1", "--seconds", "1")
    assert [json.loads(line)["column"] for line in printed] == ["leader", "follower"]


@pytest.mark.soak
def test_workflows(tmp_path: Path) -> None:
    (line,) = run("workflows", "--rounds", "1", "--scale", "0.02", "--dir", str(tmp_path))
    rows = json.loads(line)["rows"]
    assert len(rows) == 24 and all(row["ratio"] > 0 for row in rows)


@pytest.mark.soak
def test_slow_disk(tmp_path: Path) -> None:
    """Ignores the exit code, which depends on the machine's other work."""
    words = "slow-disk", "--only", "hung-follower", "--seconds", "3", "--dir", tmp_path
    printed = subprocess.run([sys.executable, "-m", "bench", *words], cwd=CHECKOUT, stdout=subprocess.PIPE).stdout
    assert [row["stopped_per_s"] > 0 for row in json.loads(printed)["rows"]] == [True]


@pytest.mark.soak
def test_overload(tmp_path: Path) -> None:
    (line,) = run("overload", "--nodes", "1", "--minutes", "0.05", "--clients", "2", "--dir", str(tmp_path))
    assert json.loads(line)["per_s"] > 0
