"""Each limit, attempted through three nodes at once; brute-force protection; and the life cycle of accounts."""

import itertools
import json
import os
import subprocess
from datetime import UTC, datetime, timedelta

import asyncssh
import pytest

from tests.support.cluster.harness import wait_for
from tests.support.cluster.partner_accounts import PASSWORD, Partners

pytestmark = [pytest.mark.timings({"node.auth.session_policy.LOOK_EVERY_S": 0.2}), pytest.mark.contract(8)]
NUMBERS = itertools.count(1)


@pytest.fixture
def p(shared_cluster):
    """New users, in a cluster that has no sessions."""
    partners = Partners(shared_cluster, f"partner{next(NUMBERS)}-")
    wait_for("the end of earlier sessions", lambda: not partners.ask("GET", "sessions")["sessions"])
    shared_cluster.settle()
    with partners.runner:
        yield partners
        partners.leave()


@pytest.fixture
def set_option(p):
    """Sets an option of the cluster until the test ends."""
    keys = []

    def set_option(key, value):
        keys.append(key)
        p.ask("PUT", f"config/{key}", value=value)

    yield set_option
    for key in keys:
        p.ask("PUT", f"config/{key}", value="")


@pytest.fixture
def source(p, set_option):
    """A new address, which is banned after three failures."""
    set_option("guess.always", "127.0.0.1")
    set_option("guess.ban_after", "3")
    p.cluster.settle()
    return f"127.0.20.{next(NUMBERS)}"


def rows_about(source, rows):
    return [one for one in rows if one["network"] == f"{source}/32"]


def test_concurrent_logins_never_exceed_a_session_limit(p, set_option):
    p.set("user", max_sessions=2)
    assert len(p.rush([p.name] * 2)) == 2
    p.set("group", max_sessions=3)
    assert len(p.rush()) == 1
    p.set("group", max_sessions=0)
    set_option("limit.sessions", "5")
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


def test_a_repeated_wrong_password_or_key_counts_once_across_all_nodes(p, source):
    def listed(route, key):
        return rows_about(source, p.ask("GET", route)[key])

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
            local_addr=(source, 0),
        )

    office = {"users": [p.name], "source": source}
    key = asyncssh.generate_private_key("ssh-ed25519")
    assert not p.rush(password="old", **office) and not p.at_once([offer(name) for name in p.cluster.names])
    wait_for("the repetitions", lambda: sum(one["count"] for one in listed("attempts", "repeated")) >= 4)
    wait_for("two failures", lambda: [one["count"] for one in listed("attempts", "attempts")] == [2])
    assert p.name in p.cluster.run("ban", "attempts", "--repeated").stdout.decode()
    key = asyncssh.generate_private_key("ssh-ed25519")
    assert not p.at_once([offer("n1")])
    wait_for("the ban", lambda: listed("bans", "bans"))


def test_failed_logins_at_different_nodes_add_up_to_a_ban(p, source):
    guesser = {"users": [p.name], "source": source}
    for name in p.cluster.names * 2:
        host, port = p.cluster.node(name)["sftp"].rsplit(":", 1)
        assert p.at_once([asyncssh.get_server_host_key(host, int(port), local_addr=(guesser["source"], 0))])
    assert len(p.rush(**guesser)) == 3, "probes are no attempts"
    for name in p.cluster.names:
        assert not p.rush(nodes=[name], password=f"wrong at {name}", **guesser)
    bans = wait_for("the ban", lambda: rows_about(source, p.ask("GET", "bans")["bans"]))
    p.cluster.settle()
    assert not p.rush(**guesser) and rows_about(source, p.ask("GET", "bans", "n2")["bans"]) == bans
    assert len(p.sessions()) == 3
    assert len(p.rush([p.name], source="127.0.21.1")) == 3, "the user is not locked out"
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
