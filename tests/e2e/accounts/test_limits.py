"""Each limit, attempted through three nodes at once; brute-force protection; and the life cycle of accounts."""

import asyncio
import json
import os
import signal
import subprocess
from datetime import UTC, datetime, timedelta

import asyncssh
import pytest

from tests.support.cluster.harness import wait_for
from tests.support.cluster.partner_accounts import PASSWORD, Partners

PATIENT_LOGIN = {"node.auth.session_limits.WAIT_LIMIT_S": 25.0}
"""A busy machine needs longer to declare a node dead. The timing soak checks that the production value is enough."""


@pytest.fixture
def p(cluster):
    partners = Partners(cluster, "partner")
    cluster.settle()
    with partners.runner:
        yield partners
        partners.leave()


def test_concurrent_logins_never_exceed_a_session_limit(p):
    p.set("user", max_sessions=2)
    assert len(p.rush([p.name] * 2)) == 2
    p.set("group", max_sessions=3)
    assert len(p.rush()) == 1
    p.set("group", max_sessions=0)
    p.cluster.run("config", "set", "limit.sessions", "5")
    assert len(p.rush()) == 2


def test_concurrent_uploads_obey_quotas_and_file_limits(p):
    six = p.rush()
    p.set("folder", quota_bytes=2500)
    assert p.puts(six, "/s/a{}", 1000) == 2
    p.set("folder", quota_bytes=0, max_files=5)
    assert p.puts(six, "/s/b{}", 1) == 3
    p.set("user", max_files=1)
    assert p.puts(six[::2], "/c{}", 1) == 1
    p.set("folder", max_files=0)
    p.set("group", max_upload_bytes=300_000, names="*.csv")
    assert p.puts(six, "/s/{}.exe", 1) == p.puts(six, "/s/{}.csv", 300_001) == 0
    assert p.puts(six, "/s/{}.csv", 300_000) == 6
    assert len(json.loads(p.cluster.run("folder", "show", p.name, "-o", "json").stdout)["grants"]) == 1
    assert p.ask("GET", f"folders/{p.name}", "n3")["files"] == 11


def test_a_file_that_was_just_synced_moves_to_a_folder(p):
    p.cluster.run("user", "key", "add", p.name, p.cluster.about["users"][0]["key"] + ".pub")
    p.cluster.sftp("n1", f"put -f {__file__} a\nrename a /s/a\n", user=p.name)
    assert p.ask("GET", f"folders/{p.name}")["files"] == 1


@pytest.mark.parametrize("fault", [pytest.param("leader", marks=pytest.mark.soak), "partition"])
def test_limits_hold_while_the_leader_changes_or_is_cut_off(p, fault):
    p.set("group", max_sessions=8)
    p.set("folder", quota_bytes=2500, max_files=2)
    six = p.rush()
    leader = p.cluster.leader()
    other = next(name for name in p.cluster.names if name != leader)
    if fault == "partition":
        p.cluster.settle()  # a drill is refused while a member is suspect
        p.ask("POST", f"members/{leader}/fault", leader, kind="partition", seconds=2)
        wait_for("the partition", lambda: " drill: " in (p.cluster.folder / f"{leader}.log").read_text())
    harm = (
        []
        if fault == "partition"
        else [asyncio.to_thread(p.cluster.run, "member", "transfer-leader", other, check=False)]
    )

    async def put(number, connection):
        async with (await connection.start_sftp_client()).open(f"/s/{number}", "wb") as file:
            await file.write(bytes(1000))
        return "put"

    done = p.at_once([*harm, *(put(*one) for one in enumerate(six)), *map(p.connect, p.cluster.names * 2)])
    p.leave()
    p.cluster.settle()
    assert done.count("put") <= p.ask("GET", f"folders/{p.name}", other)["files"] <= 2
    live = most = 0
    for record in sorted(
        (one for user in p.users for one in p.cluster.audit("--user", user, node=other)), key=lambda one: one["index"]
    ):
        live += (record["kind"] == "login") - (record["kind"] in ("logout", "session_expired", "session_killed"))
        most = max(most, live)
    assert 6 <= most <= 8


@pytest.mark.timed
@pytest.mark.timings(PATIENT_LOGIN)
def test_a_session_on_a_dead_node_does_not_count_toward_the_limit(p):
    dead, alive = sorted(set(p.cluster.names) - {p.cluster.leader()})
    p.set("user", max_sessions=1)
    assert p.rush([p.name], [dead]) and [one["member"] for one in p.sessions()] == [dead]
    p.cluster.kill(dead)
    assert p.rush([p.name], [alive])


@pytest.mark.timed
@pytest.mark.timings(PATIENT_LOGIN)
@pytest.mark.parametrize("is_at_same_node", [True, False], ids=["where it was served", "at the third node"])
def test_a_session_relayed_by_a_hung_node_does_not_count_toward_the_limit(p, is_at_same_node):
    leader = p.cluster.leader()
    relay, serving = sorted(set(p.cluster.names) - {leader})
    p.cluster.pin(relay, serving)
    assert p.rush([p.name], [relay]) and [one["member"] for one in p.sessions()] == [serving]
    p.set("user", max_sessions=1)
    os.kill(p.cluster.pid(relay), signal.SIGSTOP)  # as after a power cut, no connection is closed
    try:
        assert p.rush([p.name], [serving if is_at_same_node else leader])
    finally:
        os.kill(p.cluster.pid(relay), signal.SIGCONT)


@pytest.mark.timings({"node.auth.session_policy.LOOK_EVERY_S": 0.2})
def test_a_new_login_restriction_ends_sessions_and_refuses_new_ones(p):
    later = f"{datetime.now(UTC) + timedelta(days=3):%a} 0-24 Europe/Berlin"
    for kind, field, shut, lifted in (
        ("group", "networks", "127.0.0.9", "127.*"),
        ("group", "hours", later, "0-24"),
        ("group", "protocols", "https", "default"),
        ("user", "expires", "2020-01-01", "never"),
        ("user", "enabled", False, True),
    ):
        three = p.rush([p.name])
        p.set(kind, **{field: shut, "note": field})
        assert len(p.at_once([one.wait_closed() for one in three])) == 3 and not p.rush([p.name])
        p.set(kind, **{field: lifted})


def test_a_repeated_wrong_password_or_key_counts_once_across_all_nodes(p):
    async def offer(name):
        host, port = p.cluster.node(name)["sftp"].rsplit(":", 1)
        return await asyncssh.connect(
            host,
            int(port),
            username=p.name,
            client_keys=[key],
            known_hosts=None,
            agent_path=None,
            preferred_auth="publickey",
            local_addr=(office["source"], 0),
        )

    p.ask("POST", "apply", document={"options": {"guess.always": "127.0.0.1", "guess.ban_after": "3"}})
    p.cluster.settle()
    office = {"users": [p.name], "source": "127.0.20.1"}
    key = asyncssh.generate_private_key("ssh-ed25519")
    assert not p.rush(password="old", **office) and not p.at_once([offer(name) for name in p.cluster.names])
    wait_for("the repetitions", lambda: sum(one["count"] for one in p.ask("GET", "attempts")["repeated"]) >= 4)
    wait_for("two failures", lambda: [one["count"] for one in p.ask("GET", "attempts")["attempts"]] == [2])
    assert p.name in p.cluster.run("ban", "attempts", "--repeated").stdout.decode()
    key = asyncssh.generate_private_key("ssh-ed25519")
    assert not p.at_once([offer("n1")])
    wait_for("the ban", lambda: p.ask("GET", "bans")["bans"])


def test_failed_logins_at_different_nodes_add_up_to_a_ban(p):
    p.ask("POST", "apply", document={"options": {"guess.always": "127.0.0.1", "guess.ban_after": "3"}})
    p.cluster.settle()
    guesser = {"users": [p.name], "source": "127.0.20.1"}
    for name in p.cluster.names * 2:
        host, port = p.cluster.node(name)["sftp"].rsplit(":", 1)
        assert p.at_once([asyncssh.get_server_host_key(host, int(port), local_addr=(guesser["source"], 0))])
    assert len(p.rush(**guesser)) == 3, "probes are no attempts"
    for name in p.cluster.names:
        assert not p.rush(nodes=[name], password=f"wrong at {name}", **guesser)
    bans = wait_for("the ban", lambda: p.ask("GET", "bans")["bans"])
    p.cluster.settle()
    assert not p.rush(**guesser) and p.ask("GET", "bans", "n2")["bans"] == bans and len(p.sessions()) == 3
    assert len(p.rush([p.name], source="127.0.20.2")) == 3, "the user is not locked out"
    assert p.name in p.cluster.run("ban", "attempts").stdout.decode()


@pytest.mark.parametrize(
    ("method", "answers"),
    [
        ("password", [PASSWORD, PASSWORD, "short", "short", PASSWORD, "a better one", "a better one"]),
        ("keyboard-interactive", [PASSWORD, "one of two", "two of two", PASSWORD, PASSWORD, *["a better one"] * 2]),
    ],
)
def test_openssh_is_asked_for_a_new_password(p, tmp_path, method, answers):
    p.cluster.run("user", "set", p.name, "--must-change-password")
    assert not p.rush([p.name], ["n1"]), "a client that cannot ask"
    (typed := tmp_path / "typed").write_text("".join(f"{answer}\n" for answer in answers))
    (askpass := tmp_path / "askpass").write_text(f"#!/bin/sh\nhead -n1 {typed}; sed -i 1d {typed}\n")
    askpass.chmod(0o700)
    sftp, *rest = p.cluster.sftp_command("n2", "-o", f"PreferredAuthentications={method}", user=p.name)
    subprocess.run(
        [sftp, "-o", "BatchMode=no", *rest],
        input=b"ls /s\n",
        check=True,
        timeout=60,
        env={**os.environ, "SSH_ASKPASS": str(askpass), "SSH_ASKPASS_REQUIRE": "force"},
    )
    assert not typed.read_text() and not p.rush([p.name]) and len(p.rush([p.name], password="a better one")) == 3
