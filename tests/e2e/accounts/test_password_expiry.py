"""A password expires on a real node: the warnings, the refusal on each protocol, and the change."""

import ftplib
import json
import ssl

import pytest

from tests.support.clients.https import Session
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_faults import HostFaults
from tests.support.mailbox import Mailbox

pytestmark = [
    pytest.mark.usefixtures("faulty_hosts"),
    pytest.mark.timings(
        {"features.accounts.password_expiry.LOOK_EVERY_S": 0.2, "features.accounts.password_expiry.RETRY_MS": 200}
    ),
]
OLD = "the first password"
NEW = "the second password"


def ftps_reply(cluster, user, password):
    with ftplib.FTP_TLS(context=ssl.create_default_context(cafile=cluster.ca)) as client:
        client.connect("127.0.0.1", cluster.ftp_port())
        try:
            return client.login(user, password)
        except ftplib.error_perm as error:
            return str(error)


def test_an_expired_password_is_refused_everywhere_until_it_is_changed(lone):
    def show(user):
        return json.loads(lone.run("user", "show", user, "-o", "json").stdout)

    key = f"{lone.about['users'][0]['key']}.pub"
    common = ("--password-stdin", "--protocols", "all")
    lone.run("user", "add", "ann", *common, "--email", "ann@example.org", input=OLD.encode())
    lone.run("user", "key", "add", "ann", key)
    lone.run("user", "add", "robot", *common, "--self-service-off", input=OLD.encode())
    lone.run("config", "set", "guess.ban_after", "3")
    api = Session(lone, auth=("ann", OLD))
    with Mailbox() as mailbox:
        mailbox.set_up(lone)
        done = lone.run("config", "set", "password.max_age_days", "1", "--yes")
        assert b"self-service is off: robot" in done.stdout + done.stderr
        for hours, subject in ((11.5, "expires soon"), (17.5, "expires soon"), (25, "has expired")):
            assert api.get("/api/me").json()["password_expires"] == show("ann")["password_expires"] is not None
            HostFaults(lone.folder / "n1").shift_clock(int(hours * 3600))
            assert mailbox.next_to("ann@example.org").subject.endswith(subject)
    wait_for("the other expiry", lambda: show("robot")["password_expired"])
    assert b"password" in lone.run("expiring", "--user", "ann").stdout
    assert b"The password has expired" in lone.run("user", "show", "ann").stdout

    for _ in range(4):  # more than would get a guesser banned
        assert api.get("/api/me").json()["code"] == "must_change_password"
        assert "has expired. Log in to the web client or by SFTP" in ftps_reply(lone, "ann", OLD)
    assert "expired" not in ftps_reply(lone, "ann", "wrong")
    assert lone.sftp_with_password("n1", "pwd", OLD, "ann").returncode
    assert lone.sftp("n1", "pwd", user="ann").returncode == 0

    assert "Ask your administrator" in ftps_reply(lone, "robot", OLD)
    assert Session(lone, auth=("robot", OLD)).get("/api/me").json()["code"] == "password_expired"
    for method in ("password", "keyboard-interactive"):
        options = ("-o", f"PreferredAuthentications=publickey,{method}", "-i", key[:-4], "-v")
        assert b"Ask your administrator" in lone.sftp_with_password("n1", "pwd", OLD, "robot", *options).stderr
    wait_for("the refusals", lambda: lone.run("user", "refusals").stdout.count(b"the password had expired") == 6)
    assert "no key of this user" not in str(lone.audit("--kind", "login_refused"))

    body = {"user": "ann", "password": OLD, "new_password": NEW}
    assert Session(lone, auth=None).post("/api/sign-in", json=body, headers={"X-Raftmft-Client": "1"}).ok
    assert ftps_reply(lone, "ann", NEW).startswith("230") and not show("ann")["password_expired"]
