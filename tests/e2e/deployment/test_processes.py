"""Processes as docs/surface.md has them: workers die with their node and are restarted; dev, SIGTERM, pid files,
locks.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster.harness import RAFTMFT, Cluster, process_is_alive, wait_for
from tests.support.cluster.timeouts import STEADY_LEADER, run_with
from tests.support.process_tree import workers_of
from tests.support.secret_search import forms
from tests.support.suite import forked

Dev = Callable[[int], Cluster]


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[Dev]:
    """Starts a cluster of so many nodes as users do: nothing in it is forked from the tests."""
    with ExitStack() as started:

        def start(nodes: int) -> Cluster:
            cluster = Cluster(tmp_path / "c", nodes)
            started.callback(cluster.destroy)
            return cluster.start()

        yield start


@pytest.mark.timed
def test_workers_are_restarted_after_a_crash_and_end_with_their_node(dev: Dev, tmp_path: Path) -> None:
    cluster = dev(2)
    one, two = cluster.names
    source = tmp_path / "s"
    source.write_bytes(b"x")
    before = {name: workers_of(cluster.pid(name)) for name in cluster.names}
    os.kill(before[one][0], signal.SIGKILL)
    wait_for("another worker", lambda: set(workers_of(cluster.pid(one))) - set(before[one]))
    wait_for("service", lambda: cluster.sftp(one, f"put {source} after\n", check=False).returncode == 0)
    assert workers_of(cluster.pid(two)) == before[two]
    # SIGTERM and SIGINT are for the node; workers ignore both.
    worker = workers_of(cluster.pid(two))[0]
    os.kill(worker, signal.SIGTERM)
    os.kill(worker, signal.SIGINT)
    cluster.sftp(two, "ls\n")
    pid = cluster.pid(two)
    assert workers_of(pid) == before[two]
    os.kill(pid, signal.SIGKILL)
    killed = time.monotonic()
    wait_for("the workers' end", lambda: not any(map(process_is_alive, before[two])))
    tiers.assert_within(time.monotonic() - killed, 1.0, "the workers' end")


def stop_and_restart_one_node(cluster: Cluster, tmp_path: Path) -> None:
    """SIGTERM stops a node cleanly. `dev` goes on without it, and it comes back with all files."""
    one, two, _ = cluster.names
    source = tmp_path / "kept"
    source.write_bytes(b"kept")
    cluster.sftp(one, f"put {source} kept\n")
    pid = cluster.pid(one)
    os.kill(pid, signal.SIGTERM)
    begun = time.monotonic()
    wait_for("a clean stop", lambda: not process_is_alive(pid))
    tiers.assert_within(time.monotonic() - begun, 10, "a clean stop")
    assert "ended (exit code 0)" in wait_for(
        "dev to tell", lambda: (t := cluster.folder.with_suffix(".log").read_text()) and "ended" in t and t
    )
    assert cluster.dev is not None and cluster.dev.poll() is None, "dev ended with its node"
    cluster.sftp(two, f"put {source} meanwhile\n")
    cluster.restart(one)
    cluster.wait_ready(one)
    assert cluster.pid(one) != pid
    cluster.sftp(one, f"get kept {tmp_path}/back\nget meanwhile {tmp_path}/back2\n")
    assert (tmp_path / "back").read_bytes() == (tmp_path / "back2").read_bytes() == b"kept"


@pytest.mark.timed
def test_dev_survives_a_node_stop_and_keeps_its_files_across_a_restart(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "c")
    source = tmp_path / "s"
    source.write_bytes(b"over the restart")
    try:
        cluster.start()
        where = cluster.folder / "cluster.json"
        assert where.stat().st_mode & 0o777 == 0o600
        about = json.loads(where.read_text())
        assert about["pid"] == cluster.dev.pid and [n["name"] for n in about["nodes"]] == ["n1", "n2", "n3"]
        cluster.sftp("n1", f"put {source} s\n")
        stop_and_restart_one_node(cluster, tmp_path)
        pids = [cluster.pid(n) for n in cluster.names]
        begun = time.monotonic()
        cluster.stop()
        tiers.assert_within(time.monotonic() - begun, 10, "the stop of dev")
        assert not any(process_is_alive(p) for p in pids), "a node outlives dev"
        assert not where.exists()
        cluster.start()
        assert cluster.about["nodes"][0]["sftp"] == about["nodes"][0]["sftp"], "ports are kept"
        cluster.sftp("n3", f"get s {tmp_path}/back\n")
        assert (tmp_path / "back").read_bytes() == source.read_bytes()
        cluster.stop()
        secrets = [about["users"][0]["password"].encode(), b"OPENSSH PRIVATE KEY"]
        secrets += [(cluster.folder / name / "keys" / "cluster.key").read_bytes() for name in ("n1", "n2", "n3")]
        files = [
            f for n in cluster.names for f in (cluster.folder / n).rglob("*") if f.is_file() and f.parent.name != "keys"
        ]
        for file in [*files, *cluster.folder.glob("*.log")]:
            content = file.read_bytes()
            assert not any(secret in content or secret.hex().encode() in content for secret in secrets), file
        secrets.append(Path(about["admin_token_file"]).read_bytes().strip())
        for file in [cluster.folder.with_suffix(".log"), *cluster.folder.glob("*.log")]:
            assert [secret for secret in secrets if any(form in file.read_bytes() for form in forms(secret))] == []
    finally:
        cluster.stop()


def one_line(done: subprocess.CompletedProcess[bytes]) -> str:
    text = done.stderr.decode()
    assert done.returncode == 1, (done.returncode, text)
    assert text.count("\n") == 1 and "Traceback" not in text, text
    return text


def node(data_dir: Path) -> subprocess.CompletedProcess[bytes]:
    return run_with({}, "node", "--data-dir", data_dir)


def test_bad_data_directories_settings_and_ports_get_a_one_line_error(cluster: Cluster, tmp_path: Path) -> None:
    name = cluster.names[0]
    data_dir = Path(cluster.node(name)["data_dir"])
    assert "in use" in one_line(node(data_dir))
    assert "raftmft.toml" in one_line(node(tmp_path))
    assert "init" in one_line(node(tmp_path / "nowhere"))
    (tmp_path / "something").touch()
    done = subprocess.run([*RAFTMFT, "dev", "--dir", str(tmp_path)], capture_output=True, timeout=60)
    assert "not empty" in one_line(done)
    cluster.kill(name)
    settings = data_dir / "raftmft.toml"
    good = settings.read_text()
    for bad, says in (
        (good + "nonsense = 1\n", "nonsense"),
        ("name = [", "TOML"),
        (good + "workers = 1\n", "TOML"),
        (good.replace("workers = 1", 'workers = "many"'), "workers"),
        ("", "name is missing"),
        (good.replace("segment_mib = 256", "segment_mib = 1"), "segment_mib"),
    ):
        settings.write_text(bad)
        assert says in one_line(node(data_dir)), bad
    other = cluster.node(cluster.names[1])["sftp"].rsplit(":", 1)[1]
    mine = cluster.node(name)["sftp"].rsplit(":", 1)[1]
    settings.write_text(good.replace(f"sftp_port = {mine}", f"sftp_port = {other}"))
    assert other in one_line(node(data_dir)), "the port in use is named"
    settings.write_text(good + "heal = false\n")
    os.chmod(data_dir, 0o755)
    assert "chmod 700" in one_line(node(data_dir))
    os.chmod(data_dir, 0o700)
    journal = data_dir / "raft" / "journal.00000001"
    (data_dir / "raft" / "anchor").unlink(missing_ok=True)  # with it, the node would repair the damage
    whole = journal.read_bytes()
    journal.write_bytes(b"\x80\x04\x95" + f"cos\nsystem\n(S'touch {tmp_path}/pwned'\ntR.".encode() * 10)
    assert str(journal) in one_line(node(data_dir)), "pickles in the journal"
    assert not (tmp_path / "pwned").exists()
    middle = bytearray(whole)
    middle[len(whole) // 2] ^= 0xFF
    journal.write_bytes(middle)
    assert str(journal) in one_line(node(data_dir))
    assert journal.read_bytes() == bytes(middle), "a damaged journal was changed"
    journal.write_bytes(whole)
    settings.write_text(good)
    cluster.restart(name)
    cluster.wait_ready(name)


@pytest.mark.timings(STEADY_LEADER)
def test_random_bytes_and_pickles_at_the_ports_change_nothing(cluster: Cluster, tmp_path: Path) -> None:
    import pickle
    import random
    import socket

    class Bomb:
        def __reduce__(self) -> tuple[object, tuple[str]]:
            return os.system, (f"touch {tmp_path}/pwned",)

    rng = random.Random(7)
    before = cluster.status()["term"]
    payloads = [
        pickle.dumps(Bomb()),
        b"\x16\x03\x01" + rng.randbytes(500),
        rng.randbytes(5000),
        b"GET / HTTP/1.0\r\n\r\n",
        b"\x89RMFTRLY" + rng.randbytes(600),
        b"SSH-2.0-x\r\n" + rng.randbytes(4000),
        b"\0" * 9000,
    ]
    for name in cluster.names:
        for port in ("peer", "sftp", "admin"):
            host, number = cluster.node(name)[port].removeprefix("http://").rsplit(":", 1)
            for payload in payloads:
                with socket.create_connection((host, int(number)), 60) as connection:
                    try:
                        connection.sendall(payload)
                        connection.shutdown(socket.SHUT_WR)
                        connection.settimeout(10)
                        while connection.recv(4096):
                            pass
                    except OSError:
                        pass
        host, number = cluster.node(name)["gossip"].rsplit(":", 1)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            for payload in payloads:
                udp.sendto(payload[:1400], (host, int(number)))
    assert not (tmp_path / "pwned").exists()
    # Whoever is slow for a moment is suspect for a moment.
    status = wait_for("ok", lambda: (told := cluster.status())["verdict"] == "ok" and told)
    assert status["term"] == before
    for name in cluster.names:
        cluster.sftp(name, "ls\n")


def test_bad_names_get_the_right_sftp_status(lone: Cluster, tmp_path: Path) -> None:
    one = lone.names[0]
    source = tmp_path / "s"
    source.write_bytes(b"x")
    lone.sftp(one, f"put {source} {'n' * 255}\nrm {'n' * 255}\n")
    done = lone.sftp(one, f"put {source} {'n' * 256}\n", check=False)
    assert done.returncode != 0
    done = lone.sftp(one, f"get missing {tmp_path}/x\n", check=False)
    assert done.returncode != 0 and b"not found" in done.stderr or b"No such file" in done.stderr
    assert lone.sftp(one, f"put {source} no/such/dir/x\n", check=False).returncode != 0
    assert lone.sftp(one, "mkdir bad1\nrmdir bad1\nrmdir bad1\n", check=False).returncode != 0


def test_cli_errors_are_one_line_with_the_right_exit_code(lone: Cluster, tmp_path: Path) -> None:
    cluster = lone
    no_key = tmp_path / "text"
    no_key.write_text("ann:x:1001:100::/home/ann:/bin/sh\n")
    for words, code, says in (
        (("user", "show", "nobody"), 1, "user list"),
        (("user", "add", "demo"), 1, "demo"),
        (("user", "add", "bad/name"), 1, "name"),
        (("user", "set", "demo"), 2, "nothing to set"),
        (("user", "add", "x", "--quota", "many"), 2, "50GiB"),
        (("audit", "query", "--since", "soon"), 2, "2027-03-01"),
        (("status", "--data-dir", str(tmp_path)), 5, "node"),
        (("user", "key", "add", "demo", str(no_key)), 2, "key"),
        (("frobnicate",), 2, "frobnicate"),
    ):
        done = cluster.run(*words, check=False)
        assert done.returncode == code, (words, done.returncode, done.stderr)
        assert says in done.stderr.decode() and "Traceback" not in done.stderr.decode(), (words, done.stderr)
    admin = cluster.node(cluster.names[0])["admin"]
    plain = {k: v for k, v in os.environ.items() if not k.startswith("RAFTMFT")}

    def status(**env: str) -> subprocess.CompletedProcess[bytes]:
        return forked.run(["status"], env={**plain, "RAFTMFT_ADMIN": admin, **env}, timeout=60)

    assert (done := status()).returncode == 1, done.stderr
    done = wait_for(
        "a cluster that is not degraded",
        lambda: (told := status(RAFTMFT_ADMIN_TOKEN_FILE=cluster.about["admin_token_file"])).returncode != 3 and told,
    )
    assert done.returncode == 0, done.stderr
