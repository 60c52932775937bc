"""FTPS on a real cluster, with curl, lftp, rclone and ftplib.

n1 serves its own sessions, and n2 and n3 relay theirs to each other. The last test kills a node.
"""

import os
import shutil
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from socketserver import ThreadingTCPServer

import pytest

from tests.support.clients.ftps import curl, curl_command, ftplib_client, lftp, rclone, relay
from tests.support.cluster.harness import wait_for
from tests.support.cluster.metrics import metric
from tests.support.ftp.transfers import wait_for_bytes
from tests.support.rules.icap_scanner import Scanner

pytestmark = [
    pytest.mark.timings({"features.rules.scheduler.LOOK_EVERY_S": 0.2, "features.rules.inspection.LOOK_EVERY_S": 0.2}),
    pytest.mark.skipif(not all(map(shutil.which, ("curl", "lftp", "rclone"))), reason="needs curl, lftp and rclone"),
    pytest.mark.contract("uploads"),
]
BIG = os.urandom(2_500_000)
TREE = {"big": BIG, "empty": b"", "sub/größe 1.csv": b"a,b\r\n1,2\n", "sub/.hidden": b"\0"}


@pytest.fixture(scope="module")
def cluster(module_clusters):
    """`demo` has a drop box with a move rule, a small folder, and one from which a rule deletes what is downloaded."""
    cluster = module_clusters(3)
    cluster.suit_old_rclone()
    for folder, rights, *options in (
        ("box", "drop-box"),
        ("work", "all"),
        ("small", "all", "--quota", "1MiB"),
        ("out", "all"),
    ):
        cluster.run("folder", "add", folder, *options)
        cluster.run("folder", "grant", folder, "--user", "demo", "--rights", rights)
    cluster.run("rule", "add", "take", "--on", "upload", "--folder", "box", "--do", "move to=/:work/")
    cluster.run("rule", "add", "collect", "--on", "download", "--folder", "out", "--user", "demo", "--do", "delete")
    cluster.settle()
    relay(cluster, "n2", "n3")
    relay(cluster, "n3", "n2")
    return cluster


@pytest.fixture
def ftp(cluster):
    with ftplib_client(cluster, "n2") as client:
        yield client


@pytest.fixture
def tree(tmp_path):
    (tmp_path / "tree/sub").mkdir(parents=True)
    for name, content in TREE.items():
        (tmp_path / "tree" / name).write_bytes(content)
        os.utime(tmp_path / "tree" / name, (1_000_000_000, 1_000_000_000))
    return tmp_path / "tree"


def files_in(folder):
    return {
        str(path.relative_to(folder)): (path.read_bytes(), path.stat().st_mtime)
        for path in folder.rglob("*")
        if path.is_file()
    }


def failures(cluster):
    return {record["path"]: record["outcome"].partition(":")[0] for record in cluster.audit("--kind", "upload_failed")}


def test_each_client_reads_what_another_has_sent_to_another_node(cluster, tree, tmp_path):
    lftp(cluster, "n1", tmp_path, "mirror -R tree by-lftp; mv by-lftp renamed")
    rclone(cluster, "n2", "copy", ":ftp:renamed", tmp_path / "first")
    rclone(cluster, "n3", "sync", tmp_path / "first", ":ftp:by-rclone")
    rclone(cluster, "n1", "moveto", ":ftp:by-rclone", ":ftp:moved")
    lftp(cluster, "n2", tmp_path, "mirror moved second")
    assert files_in(tmp_path / "second") == files_in(tree)
    curl(cluster, "n3", "/by-curl/", "--ftp-create-dirs", "-T", f"{tree}/{{big,empty}}")
    curl(cluster, "n1", "/by-curl/", "-Q", "RNFR by-curl/big", "-Q", "RNTO by-curl/large")
    for name in ("curl", "lftp"):
        (tmp_path / name).write_bytes(BIG[:1_100_000])
    curl(cluster, "n2", "/by-curl/large", "-C", "-", "-o", tmp_path / "curl")
    lftp(cluster, "n3", tmp_path, "get -c by-curl/large -o lftp; mget by-curl/e*")
    assert [(tmp_path / name).read_bytes() for name in ("curl", "lftp", "empty")] == [BIG, BIG, b""]


def test_software_that_is_named_after_the_login_is_audited_once(cluster, ftp):
    assert ftp.codes("CLNT Tool 1.0", "CLNT Other") == [200, 200]
    targets = [record["target"] for record in cluster.audit("--kind", "client", node="n2")]
    assert (targets.count("Tool 1.0"), "Other" in targets) == (1, False)


def test_a_sender_finishes_its_upload_in_a_drop_box_although_a_rule_moves_it(cluster, ftp, tree):
    with ftplib_client(cluster, "n2") as renaming:
        assert renaming.put("STOR box/a.csv.part", b"abc").startswith("226")
        assert renaming.codes("SIZE box/a.csv.part", "RNFR box/a.csv.part", "RNTO box/a.csv") == [213, 350, 250]
    curl(cluster, "n1", "/box/curl", "-T", tree / "big")
    lftp(cluster, "n3", tree, "set xfer:use-temp-file yes; cd box; put big -o lftp")
    wait_for("the rule", lambda: ftp.nlst("work") == ["work/a.csv", "work/curl", "work/lftp"])
    assert ftp.put("STOR box/b.csv", b"abc").startswith("226")
    ftp.sendcmd("TYPE I")
    assert ftp.put("STOR box/blocks", b"abc", 0).startswith("226")
    wait_for("the rule, while the sender stays logged in", lambda: "work/b.csv" in ftp.nlst("work"))
    assert ftp.codes("MFMT 20010909014640 box/b.csv", "SIZE box/b.csv") == [213, 213]
    assert ftp.ask("MDTM work/b.csv") == "213 20010909014640"
    assert ftp.put("APPE box/b.csv", b"def").startswith("554"), "the rest would be published without its beginning"
    ftp.sendcmd("TYPE I")
    assert "only be continued at byte 3" in ftp.put("STOR box/blocks", b"X", 1)
    assert [ftp.put("STOR box/blocks", *block)[:3] for block in ((b"def", 3), (b"", 6))] == ["226", "226"]
    ftp.quit()
    with ftplib_client(cluster, "n1") as other:
        wait_for("the rule", lambda: "work/blocks" in other.nlst("work"))
        assert other.get("RETR work/blocks") == b"abcdef"


def test_a_rule_deletes_only_what_the_client_has_received(cluster, ftp, tmp_path):
    for name in ("curl", "lftp", "rclone", "ftplib", "unread"):
        ftp.put(f"STOR out/{name}", BIG[:50_000])
    with ftp.transfercmd("RETR out/unread") as data:
        assert data.recv(1) and ftp.reply().startswith("226")
    wait_for(
        "the end",
        lambda: (
            [("/out/unread", "connection lost")]
            == [
                (record["path"], record["outcome"])
                for record in cluster.audit("--kind", "read_end")
                if record["path"].startswith("/out/")
            ]
        ),
    )
    curl(cluster, "n1", "/out/curl")
    lftp(cluster, "n3", tmp_path, "get out/lftp")
    rclone(cluster, "n1", "cat", ":ftp:out/rclone")
    ftp.retrbinary("RETR out/ftplib", len)
    wait_for("the rule", lambda: ftp.nlst("out") == ["out/unread"])


def test_refusals_name_their_cause_and_are_audited(cluster, ftp):
    with ThreadingTCPServer(("127.0.0.1", 0), Scanner) as server:
        server.may_answer, where = threading.Event(), f"127.0.0.1:{server.server_address[1]}"
        server.may_answer.set()
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            cluster.run("config", "set", "rules.allowed_hosts", where)
            cluster.run(
                "rule",
                "add",
                "scan",
                "--on",
                "inspect",
                "--names",
                "*.doc",
                "--do",
                f"icap url=icap://{where}/scan timeout=5m",
            )
            infected = ftp.put("STOR a.doc", b"a sneeze")
            server.finish_request = lambda *_: None
            assert ftp.put("STOR b.doc", b"fine").startswith("451 the file could not be inspected")
        finally:
            server.shutdown()
    for keeper in ("one", "two"):  # write-once requires two
        cluster.run("admin-token", "create", keeper, "--role", "admin")
    cluster.run("retention", "keepers", "token:one", "token:two")
    cluster.run("folder", "add", "once")
    cluster.run("folder", "grant", "once", "--user", "demo", "--rights", "all")
    cluster.run("retention", "set", "/:once", "--write-once", "1d")
    assert ftp.put("STOR once/a", b"first").startswith("226")
    replies = [infected, ftp.put("STOR small/a", BIG), ftp.put("STOR once/a", b"second"), ftp.ask("DELE box/other")]
    assert [reply[:3] for reply in replies] == ["550", "552", "550", "550"]
    assert "Flu" in replies[0] and "uota" in replies[1] and "write-once" in replies[2]
    assert ftp.ask("SIZE small/a").startswith("550")
    expected = {"/a.doc": "scan result", "/small/a": "quota", "/once/a": "retention"}
    wait_for("the audit records", lambda: expected.items() <= failures(cluster).items())


def test_real_clients_reuse_their_tls_session(cluster, tree, tmp_path):
    def transfer(version):
        curl(cluster, "n1", f"/{version}/", "--tls-max", version, "--ftp-create-dirs", "-T", tree / "big")
        lftp(cluster, "n2", tmp_path, f"set ssl:priority NORMAL:-VERS-ALL:+VERS-TLS{version}; mirror -R tree {version}")
        # Before 1.64, rclone confuses the sessions of its connections, so it gets only one.
        assert rclone(cluster, "n3", f"--ftp-disable-tls13={version == '1.2'}", "cat", f":ftp:{version}/big") == BIG

    cluster.run("config", "set", "ftp.require_session_reuse", "on")
    try:
        cluster.settle()
        with ThreadPoolExecutor() as pool:  # the clients mostly wait
            list(pool.map(transfer, ("1.2", "1.3")))
    finally:
        cluster.run("config", "set", "ftp.require_session_reuse", "off")
        cluster.settle()


def test_a_killed_worker_resets_what_it_relays(cluster):
    with ftplib_client(cluster, "n3") as client, client.transfercmd("STOR worker-killed") as data:
        data.sendall(b"abc")
        wait_for_bytes(client, 3)
        assert metric(cluster, "n3", "relayed_connections") >= 1
        pid = cluster.pid("n3")
        for worker in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            os.kill(int(worker), signal.SIGKILL)
        with socket.socket(fileno=os.dup(data.fileno())) as raw, pytest.raises(ConnectionResetError):
            raw.setblocking(True)
            raw.recv(1)
    wait_for("the failure", lambda: failures(cluster).get("/worker-killed") == "connection lost")
    wait_for("the count", lambda: metric(cluster, "n3", "relayed_connections") == 0)
    relay(cluster, "n2", "n3")


def test_uploads_continue_through_other_nodes_after_theirs_was_killed(cluster, ftp, tree):
    """An overwrite leaves the old file, whose size the clients must not take for their progress."""
    names = ("curl", "lftp", "ftplib", "over-curl", "over-equal")
    old = {"over-curl": b"old", "over-equal": BIG[::-1]}
    for name, content in old.items():
        ftp.put(f"STOR {name}", content)
    with ExitStack() as stack:
        for name in names:
            entry, server = {"curl": ("n1", "n3"), "lftp": ("n3", "n1")}.get(name, ("n1", "n1"))
            relay(cluster, entry, server)
            sender = stack.enter_context(
                subprocess.Popen(
                    curl_command(cluster, entry, f"/{name}", "-T", "-"),
                    stdin=subprocess.PIPE,
                    stderr=subprocess.DEVNULL,
                )
            )
            stack.callback(sender.kill)
            sender.stdin.write(BIG[:1_500_000])
            sender.stdin.flush()
        wait_for("the checkpoints", lambda: [213, 213, 213, 554, 554] == ftp.codes(*(f"SIZE {name}" for name in names)))
        lftp_version = subprocess.check_output(["lftp", "--version"], text=True).split()[3]
        for name, software in ("over-lftp", f"lftp/{lftp_version}"), ("over-filezilla", "FileZilla"):
            ftp.put(f"STOR {name}", BIG[::-1])
            stack.callback((named := ftplib_client(cluster, "n1")).close)
            named.sendcmd(f"CLNT {software}")
            stack.enter_context(named.transfercmd(f"STOR {name}"))
        cluster.kill("n1")
        cluster.pin("n3")
    wait_for("a leader", lambda: ftp.codes("MKD after") == [257] or "after" in ftp.ask("STAT ."))
    assert {name: "size" in facts for name, facts in ftp.mlsd() if name in names} == dict.fromkeys(old, True)
    with ftplib_client(cluster, "n3") as other:  # curl and `ftp` have no name, so only they count as the sender
        other.sendcmd("CLNT FileZilla")
        assert {name: "size" in facts for name, facts in other.mlsd() if name in names} == dict.fromkeys(names, True)
        assert "size" not in dict(other.mlsd())["over-filezilla"]
        assert [other.size(name) for name in old] == [len(content) for content in old.values()]
    assert curl(cluster, "n3", "/over-curl") == b"old"
    ftp.sendcmd("TYPE I")
    assert ftp.put("STOR over-curl", BIG[3:], 3).startswith("554") and ftp.put("APPE over-curl", b"a").startswith("554")
    offset = ftp.size("ftplib")
    assert 0 < offset <= 1_500_000 and ftp.put("STOR ftplib", BIG[offset:], offset).startswith("226")
    for name in ("curl", *old):
        curl(cluster, "n3", f"/{name}", "-C", "-", "-T", tree / "big")
    lftp(cluster, "n3", tree, "put -c big -o lftp; put -c big -o over-lftp")
    assert ftp.get("RETR over-lftp") == BIG
    assert [(ftp.size(name), ftp.get(f"RETR {name}") == BIG) for name in names] == [(len(BIG), True)] * len(names)
    opens = [record for record in cluster.audit("--kind", "open", node="n2") if record["outcome"] == "ok, to write"]
    assert {"/curl", "/lftp", "/ftplib"} <= {record["path"] for record in opens if record["size"]}, "none began again"
