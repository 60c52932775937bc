"""Processes as docs/surface.md describes them.

Workers die with their node and are restarted. The tests also cover dev, SIGTERM, pid files and locks.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster.harness import RAFTMFT, Cluster, process_is_alive, wait_for
from tests.support.cluster.timeouts import STEADY_LEADER, run_with
from tests.support.process_tree import workers_of
from tests.support.secret_search import forms
from tests.support.suite import forked


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[Cluster]:
    """Starts a cluster as users do: nothing in it is forked from the tests.

    It has one node, except in soaks. tests/docs/test_pages.py::test_readme runs `raftmft dev` with three.
    """
    cluster = Cluster(tmp_path / "c", tiers.scaled(1, 3))
    try:
        yield cluster.start()
    finally:
        cluster.destroy()


@pytest.mark.timed
def test_workers_are_restarted_after_a_crash_and_end_with_their_node(dev: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "s"
    source.write_bytes(b"x")
    pid = dev.pid("n1")
    (crashed,) = workers_of(pid)
    os.kill(crashed, signal.SIGKILL)
    (worker,) = wait_for("another worker", lambda: set(workers_of(pid)) - {crashed})
    wait_for("service", lambda: dev.sftp("n1", f"put {source} after\n", check=False).returncode == 0)
    # SIGTERM and SIGINT are for the node; workers ignore both.
    os.kill(worker, signal.SIGTERM)
    os.kill(worker, signal.SIGINT)
    dev.sftp("n1", "ls\n")
    assert workers_of(pid) == [worker]
    os.kill(pid, signal.SIGKILL)
    killed = time.monotonic()
    wait_for("the worker's end", lambda: not process_is_alive(worker))
    tiers.assert_within(time.monotonic() - killed, 1.0, "the worker's end")


def stop_first_node(cluster: Cluster) -> None:
    """SIGTERM stops a node cleanly, and `dev` reports it."""
    pid = cluster.pid("n1")
    os.kill(pid, signal.SIGTERM)
    begun = time.monotonic()
    wait_for("a clean stop", lambda: not process_is_alive(pid))
    tiers.assert_within(time.monotonic() - begun, 10, "a clean stop")
    assert "ended (exit code 0)" in wait_for(
        "dev to tell", lambda: (t := cluster.folder.with_suffix(".log").read_text()) and "ended" in t and t
    )


def restart_first_node(cluster: Cluster, source: Path) -> None:
    """The node comes back with a file that was uploaded while it was stopped."""
    back = source.with_name("meanwhile")
    cluster.sftp("n2", f"put {source} meanwhile\n")
    cluster.restart("n1")
    cluster.wait_ready("n1")
    cluster.sftp("n1", f"get meanwhile {back}\n")
    assert back.read_bytes() == source.read_bytes()


def stop_dev(cluster: Cluster) -> None:
    pids = [cluster.pid(name) for name in cluster.running()]
    begun = time.monotonic()
    cluster.stop()
    tiers.assert_within(time.monotonic() - begun, 10, "the stop of dev")
    assert not any(map(process_is_alive, pids)), "a node outlives dev"
    assert not (cluster.folder / "cluster.json").exists()


@pytest.mark.timed
def test_dev_survives_a_node_stop_and_keeps_its_files_across_a_restart(dev: Cluster, tmp_path: Path) -> None:
    source = tmp_path / "s"
    source.write_bytes(b"over the restart")
    where = dev.folder / "cluster.json"
    assert where.stat().st_mode & 0o777 == 0o600
    about = json.loads(where.read_text())
    assert about["pid"] == dev.dev.pid and dev.names == tiers.scaled(["n1"], ["n1", "n2", "n3"])
    dev.sftp("n1", f"put {source} s\n")
    stop_first_node(dev)
    if len(dev.names) > 1:
        restart_first_node(dev, source)
    assert dev.dev.poll() is None and where.exists(), "dev ended with its node"
    stop_dev(dev)
    dev.start()
    assert dev.about["nodes"][0]["sftp"] == about["nodes"][0]["sftp"], "ports are kept"
    dev.sftp(dev.names[-1], f"get s {tmp_path}/back\n")
    assert (tmp_path / "back").read_bytes() == source.read_bytes()
    stop_dev(dev)
    secrets = [about["users"][0]["password"].encode(), b"OPENSSH PRIVATE KEY"]
    secrets += [(dev.folder / name / "keys" / "cluster.key").read_bytes() for name in dev.names]
    files = [f for n in dev.names for f in (dev.folder / n).rglob("*") if f.is_file() and f.parent.name != "keys"]
    for file in [*files, *dev.folder.glob("*.log")]:
        content = file.read_bytes()
        assert not any(secret in content or secret.hex().encode() in content for secret in secrets), file
    secrets.append(Path(about["admin_token_file"]).read_bytes().strip())
    for file in [dev.folder.with_suffix(".log"), *dev.folder.glob("*.log")]:
        assert [secret for secret in secrets if any(form in file.read_bytes() for form in forms(secret))] == []


def one_line(done: subprocess.CompletedProcess[bytes]) -> str:
    text = done.stderr.decode()
    assert done.returncode == 1, (done.returncode, text)
    assert text.count("\n") == 1 and "Traceback" not in text, text
    return text


def node(data_dir: Path) -> subprocess.CompletedProcess[bytes]:
    return run_with({}, "node", "--data-dir", data_dir)


def test_bad_data_directories_settings_and_ports_get_a_one_line_error(lone: Cluster, tmp_path: Path) -> None:
    cluster = lone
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
    mine = cluster.node(name)["sftp"].rsplit(":", 1)[1]
    with socket.create_server(("127.0.0.1", 0)) as occupant:
        other = str(occupant.getsockname()[1])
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
