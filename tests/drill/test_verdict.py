"""A drill detects each way in which a cluster can fail. The server is OpenSSH's, on a directory that we modify."""

import asyncio
import json
from collections import Counter
from dataclasses import replace

import pytest

from raftmft.drill import report
from raftmft.drill.traffic import Traffic, TrafficRecord
from raftmft.drill.verdict import judge

WELL = TrafficRecord(acknowledged=[1, 2, 3], began=0, ended=4)


@pytest.mark.slow
def test_lost_torn_and_stale_files_are_found(tmp_path):
    closed = ["sh", "-c", "echo 'ssh: connect to host a port 22: Connection refused' >&2"]
    traffic = Traffic([["/usr/lib/openssh/sftp-server", "-d", str(tmp_path)], closed], "d")

    async def work():
        async with traffic.flowing():
            await asyncio.sleep(0)  # one session arrives

    asyncio.run(work())
    record = traffic.record
    assert asyncio.run(traffic.damage()) == ([], []) and not record.failures
    assert judge("pause", record, [], [], [], 5)["linearizable"]
    gone, changed, half, absent = record.stored
    for path in (half, absent):
        record.doubtful[path] = record.stored.pop(path)
    for path in (gone, absent):
        (tmp_path / path).unlink()
    for path in (changed, half, "d/shared-1"):
        (tmp_path / path).write_bytes(b"0")
    assert asyncio.run(traffic.damage()) == ([gone, changed], [half])
    assert "not linearizable" in judge("pause", record, [], [], [], 5)["reasons"][0]


@pytest.mark.parametrize(
    ("kind", "record", "lost", "torn", "reasons"),
    [
        ("rolling-restart", WELL, [], [], []),
        ("kill-node", replace(WELL, failures=Counter(cut=2)), [], [], []),
        ("rolling-restart", replace(WELL, failures=Counter(cut=2)), [], [], ["2 transfers failed"]),
        ("kill-node", replace(WELL, ended=9), [], [], ["no upload was acknowledged for 6.0 s"]),
        ("kill-node", replace(WELL, acknowledged=[]), [], [], ["no upload was acknowledged for 4.0 s"]),
        ("kill-node", WELL, ["a"], ["b"], ["1 acknowledged file lost", "1 file partially visible"]),
    ],
)
def test_a_drill_passes_only_if_there_is_no_reason_for_failure(kind, record, lost, torn, reasons):
    found = judge(kind, record, lost, torn, [], 5)
    assert (found["passed"], found["reasons"]) == (not reasons, reasons)


def test_the_page_reports_a_failure_and_escapes_what_servers_said(tmp_path):
    drill = judge("disk-full", replace(WELL, failures=Counter(["<script>"])), [], [], [], 5)
    told = dict.fromkeys(("cluster", "began", "ended", "by", "program", "user", "rounds", "fault_s", "max_gap_s"), "x")
    told |= {
        "passed": False,
        "stopped": "",
        "asked": [],
        "members": [],
        "audit": None,
        "rate": 4,
        "restore": None,
        "drills": [drill | {"kind": "disk-full", "began": "x", "events": [], "read_back": True}],
    }
    page = report.write(told, tmp_path)
    assert "FAILED" in page.read_text() and "&lt;script&gt;" in page.read_text()
    assert json.loads(page.with_suffix(".json").read_text()) == told
