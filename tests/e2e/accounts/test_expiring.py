"""`raftmft expiring` finds each kind of item in a real cluster, and says what it could not check."""

import json
import socket
import subprocess
import tempfile
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.core.machine_world import key_line
from tests.support.https.certificates import issue


@pytest.fixture
def server():
    """The address of a port that never answers."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def write_pgp_keys(folder):
    with tempfile.TemporaryDirectory() as home:
        gpg = ["gpg", "--homedir", home, "--batch", "--armor", "--pinentry-mode", "loopback", "--passphrase", ""]
        try:
            subprocess.run([*gpg, "--quick-generate-key", "partner", "future-default", "default", "10d"], check=True)
            for name, option in (("public", "--export"), ("private", "--export-secret-keys")):
                subprocess.run([*gpg, "--output", folder / name, option], check=True)
        finally:
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)


def test_every_kind_of_item_is_listed(cluster, server, tmp_path):
    def expiring(*options):
        return json.loads(cluster.run("expiring", "-o", "json", *options).stdout)

    assert expiring() == {"items": [], "unchecked": []}
    write_pgp_keys(tmp_path)
    identity = issue(None, "sender", days=20)
    for name, content in (
        ("ca", issue(None, "bank", days=20).certificate),
        ("key", key_line().encode()),
        ("identity", identity.certificate + identity.key),
        ("password", b"secret"),
    ):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_bytes(content)
    ca = tmp_path / "ca"
    holidays = " ".join(f"--holiday {datetime.now(UTC) - timedelta(days=days):%F}" for days in (-9, 40, 80, 120))
    for line in (
        "user add acme --expires 20d",
        "user add later --expires 50d",
        "user add off --expires 20d",
        "user disable off",
        f"user key add acme {tmp_path}/key --expires 20d",
        "user invite acme",
        "user api-key create demo nightly --expires 20d",
        "admin invite root --role admin",
        f"ftp client-ca add {ca}",
        f"gateway add dmz --address {server}",
        f"connection add bank ftps://me@{server}/ --ca-file {ca} --password-file {tmp_path}/password",
        f"directory add corp --server ldaps://{server} --base dc=example --ca-file {ca}",
        f"mail set --server {server} --from files@example.org --ca-file {ca}",
        f"audit syslog set {server} --ca {ca} --identity {tmp_path}/identity",
        f"expect add orders --user acme --by 06:00 --zone UTC {holidays}",
    ):
        cluster.run(*line.split())
    for name, action in (
        ("out", f"encrypt key=@{tmp_path}/public"),
        ("in", f"decrypt key=@{tmp_path}/private"),
        ("hook", f"webhook url=https://{server}/ ca=@{ca}"),
    ):
        cluster.run("rule", "add", name, "--on", "upload", "--names", f"*.{name}", "--do", action)

    wait_for("all keys to be read", lambda: not expiring()["unchecked"])
    assert sorted(f"{item['kind']} {item['name'] or item['owner']}" for item in expiring()["items"]) == [
        "account acme",
        "api-key demo",
        "calendar orders",
        *(f"certificate {name}" for name in ("bank", "corp", "ftps-clients", "hook", "mail", "syslog", "syslog")),
        "invitation acme",
        "invitation root",
        "pgp-key in",
        "pgp-key out",
        "ssh-key acme",
        "token dmz",
    ]
    assert [item["kind"] for item in expiring("--user", "acme", "--within", "8d")["items"]] == ["invitation"]
    assert b"raftmft user set acme --expires DATE" in cluster.run("expiring").stdout
    assert [entry["count"] for entry in cluster.status()["attention"] if entry["kind"] == "expiring"] == [2]

    leader = cluster.leader()
    victim, other = ("n2", "n3") if leader == "n3" else ("n3", "n2")
    cluster.kill(victim)
    found = expiring("--within", "100d")
    assert any(victim in line for line in found["unchecked"])
    assert {item["what"] for item in found["items"] if item["name"] == other} >= {
        "member certificate",
        "certificate of the HTTPS port",
    }
