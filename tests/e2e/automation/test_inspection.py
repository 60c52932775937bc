"""Inspection through three nodes, with a real client and an ICAP server of this test's own."""

import json
import os
import threading
from socketserver import ThreadingTCPServer

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.rules.icap_scanner import Scanner

pytestmark = pytest.mark.timings(
    {"features.rules.scheduler.LOOK_EVERY_S": 0.2, "features.rules.inspection.LOOK_EVERY_S": 0.2}
)


@pytest.fixture
def scanner(cluster, tmp_path):
    (tmp_path / "good").write_bytes(good := os.urandom(1_500_000))
    (tmp_path / "bad").write_bytes(good + b"a sneeze")
    with ThreadingTCPServer(("127.0.0.1", 0), Scanner) as server:
        server.may_answer, where = threading.Event(), f"127.0.0.1:{server.server_address[1]}"
        server.action = f"icap url=icap://{where}/scan"
        cluster.run("config", "set", "rules.allowed_hosts", where)
        cluster.run("rule", "add", "scan", "--on", "inspect", "--names", "*.doc", "--do", server.action + " timeout=5m")
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        cluster.settle()
        yield server
        server.may_answer.set()
        server.shutdown()


def held(cluster, node=None):
    return json.loads(cluster.run("inspection", "list", "-o", "json", node=node).stdout)


def test_only_accepted_files_are_published_whether_clients_wait_or_files_are_held(cluster, scanner, tmp_path):
    scanner.may_answer.set()
    cluster.sftp(
        "n2",
        "\n".join(
            (
                f"lcd {tmp_path}",
                "mkdir waited",
                "cd waited",
                "put -f good a.doc",
                "put good b",
                "rename b b.doc",
                "-put bad c.doc",
                "-put -f bad d.doc",
                "put bad e",
                "-rename e e.doc",
                "-cp e f.doc",
                "-reput bad a.doc",
                "rm e\n",
            )
        ),
    )
    assert (
        sum(
            one["outcome"] == "refused by scan: Flu" and "waited" in one["path"]
            for one in cluster.audit("--kind", "inspect")
        )
        == 5
    )
    scanner.may_answer.clear()
    cluster.run("rule", "set", "scan", "--do", scanner.action + " timeout=1s")
    cluster.settle()
    assert cluster.sftp("n3", f"put {tmp_path}/good waited/g.doc\n", check=False).returncode
    wait_for("every node to report the scanner", lambda: cluster.attention() == [["failing-inspectors"]] * 3)
    scanner.may_answer.set()
    wait_for(
        "a scan within the timeout",
        lambda: cluster.sftp("n1", f"put {os.__file__} scanned.doc\n", check=False).returncode == 0,
    )
    wait_for("the report to end", lambda: cluster.attention() == [[]] * 3)
    cluster.sftp("n1", f"get -r waited {tmp_path}/back\n")
    assert {one.name: one.stat().st_size for one in (tmp_path / "back").iterdir()} == {
        "a.doc": 1_500_000,
        "b.doc": 1_500_000,
    }

    # Held files outlive their member.
    scanner.may_answer.clear()
    cluster.run("rule", "set", "scan", "--hold", "--do", scanner.action + " timeout=5m")
    cluster.settle()
    said = cluster.sftp(
        "n1",
        f"lcd {tmp_path}\nput good h.doc\nchmod 600 h.doc\nrename h.doc held.doc\nls -l held.doc\nput bad sick.doc\n",
    ).stdout
    assert b"1500000" in said and [one["file"] for one in held(cluster)] == ["/demo/held.doc", "/demo/sick.doc"]
    cluster.kill("n1")
    scanner.may_answer.set()
    other = "n2"
    wait_for(
        "the verdicts",
        lambda: cluster.run("inspection", "list", "-o", "json", node=other, check=False).stdout.strip() == b"[]",
    )
    cluster.settle()
    assert cluster.sftp(other, f"get held.doc {tmp_path}/held\nrm held.doc\nls sick.doc\n", check=False).returncode
    assert (tmp_path / "held").read_bytes() == (tmp_path / "good").read_bytes()
