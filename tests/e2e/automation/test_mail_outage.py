"""A real cluster backs off from its mail server as a whole."""

import json

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.mailbox import PASSWORD, Mailbox
from tests.support.rules.action_world import CA_PEM


@pytest.mark.filterwarnings("ignore:Session.login_data")
def test_a_stale_password_is_tried_once_and_the_queue_survives_its_member(cluster, tmp_path):
    def set_password(password):
        (tmp_path / "password").write_text(password)
        cluster.run(
            "mail",
            "set",
            "--tls",
            "starttls",
            "--ca-file",
            str(tmp_path / "ca"),
            "--user",
            "files",
            "--password-file",
            str(tmp_path / "password"),
            node=cluster.running()[0],
        )

    def messages():
        return json.loads(cluster.run("event", "list", "--rule", ":mail", "-o", "json").stdout)

    (tmp_path / "ca").write_text(CA_PEM)
    with Mailbox("starttls") as mailbox:
        mailbox.set_up(cluster)
        cluster.run("config", "set", "https.public_url", "https://files.example.org")
        set_password("stale")
        for name in ("n1", "n2", "n3"):
            cluster.run("user", "add", name, "--email", f"{name}ö@example.org", "--protocols", "all")
            cluster.run("user", "invite", name, node=name)
            wait_for("the refused login", lambda: any(event["attempts"] for event in messages()))
        cluster.settle()
        assert b"3 mail messages are delayed" in cluster.run("status", check=False).stdout
        assert mailbox.logins == ["files"] * 2, "one attempt, with PLAIN and LOGIN"
        cluster.kill(max(messages(), key=lambda event: event["id"])["member"])  # it has the next probe
        cluster.settle()
        set_password(PASSWORD)
        for name in ("n1", "n2", "n3"):
            mailbox.next_to(f"{name}ö@example.org")
        assert mailbox.most_connections <= 3
