"""A missed file is reported and mailed once although the leader dies, and a real upload resolves it."""

import json
from datetime import UTC, datetime, timedelta
from urllib.request import urlopen

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.mailbox import Mailbox


@pytest.fixture
def mailbox():
    with Mailbox() as mailbox:
        yield mailbox


def test_a_miss_fires_once_across_a_failover_and_a_late_upload_resolves_it(cluster, tmp_path, mailbox):
    def ask(*words):
        done = cluster.run(*words, "-o", "json", node=survivor, check=False)
        return json.loads(done.stdout) if done.returncode == 0 else []

    cluster.wait_upgraded()
    mailbox.set_up(cluster)
    leader = cluster.leader()
    survivor = next(name for name in cluster.names if name != leader)
    cluster.run(
        "rule",
        "add",
        "alert",
        "--on",
        "file-missed",
        "--on",
        "file-late",
        "--user",
        "demo",
        "--do",
        "mail to=rule@example.org",
    )
    (tmp_path / "holidays.txt").write_text("2099-01-01 New Year\n", encoding="utf-16")
    cluster.run(
        "expect",
        "add",
        "orders",
        "--user",
        "demo",
        "--names",
        "orders-*.csv",
        "--schedule",
        "0 0 29 2 *",
        "--notify",
        "ops@example.org",
        "--holiday-file",
        str(tmp_path / "holidays.txt"),
    )

    def has_near_deadline():
        soon = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=3)
        cluster.run("expect", "set", "orders", "--schedule", f"{soon.second} {soon.minute} {soon.hour} * * *")
        if datetime.now(UTC) < soon:
            return True
        # On a slow host, the deadline may have passed before the command. If it passed after it, this decides it.
        cluster.run("expect", "set", "orders", "--schedule", "0 0 29 2 *")
        return ask("expect", "misses")

    wait_for("a deadline in the next seconds", has_near_deadline)
    cluster.kill(leader)
    wait_for("the miss", lambda: ask("expect", "misses", "--open"))
    with urlopen(cluster.node(survivor)["admin"] + "/metrics", timeout=60) as answer:
        assert {"raftmft_misses_open 1.0", "raftmft_misses_total 1.0"} <= set(answer.read().decode().splitlines())
    assert b"missed" in cluster.run("expect", "list", node=survivor).stdout

    for address in ("ops@example.org", "rule@example.org"):
        assert mailbox.next_to(address).subject == "Expected file orders-*.csv from demo has not arrived"

    cluster.sftp(survivor, f"put {__file__} orders-1.csv.part\nrename orders-1.csv.part orders-1.csv\n")
    # The file is provisional until the logout, which the node commits after the client has exited.
    wait_for("the late arrival", lambda: [miss["state"] for miss in ask("expect", "misses")] == ["resolved"])
    assert [event["facts"]["event"] for event in ask("event", "list", "--rule", "alert")] == [
        "file-late",
        "file-missed",
    ]
    for address in ("ops@example.org", "rule@example.org"):
        assert mailbox.next_to(address).subject == "Expected file orders-1.csv from demo has arrived late"
    shown = cluster.run("expect", "show", "orders", node=survivor).stdout
    assert b"progress: 0 of 1 arrived" in shown and b"holidays: 2099-01-01" in shown
    assert b"notify: ops@example.org" in shown
