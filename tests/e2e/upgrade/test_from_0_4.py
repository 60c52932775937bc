"""The mail, invitations, links, events, gateways, ACME certificate, imports and backups of 0.4.0 survive an upgrade."""

import ftplib
import json
import os
import shlex
import signal
from base64 import b64encode
from collections import Counter
from contextlib import ExitStack, closing, nullcontext
from functools import partial
from http.client import HTTPConnection

import pytest

from raftmft import __version__
from raftmft.cli.common.client import Client
from raftmft.core.levels import CURRENT, RELEASE_0_4
from raftmft.core.rules.store import MAIL
from raftmft.protocols.https.http.messages import CLIENT_HEADER
from tests.support.clients import https
from tests.support.clients.https import demo_login
from tests.support.cluster.backups import Backups
from tests.support.cluster.gateways import gateway
from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import port_options
from tests.support.cluster.released import RELEASED_0_4, released_commands
from tests.support.cluster.rule_events import events
from tests.support.cluster.share_links import create, listed
from tests.support.cluster.upgrades import EARLIER_RELEASE_NODES, agree, needs_release, old, restart, uploading
from tests.support.https.pebble import NAME, Pebble, serial
from tests.support.mailbox import Mailbox
from tests.support.rules.recording_partner import recording_partner

__all__ = ["old"]

pytestmark = needs_release(RELEASED_0_4)
OLD = "0.4.0"
NEW = __version__
STAGES = ("mixed", "rolled-back", "upgraded")
"""For each stage, 0.4.0 has mailed an invitation to the user invited-STAGE, and has queued one for queued-STAGE."""
PASSWORD = "short one"
"""An upgrade must not begin to refuse it."""
SENT = "/Sent/2027-01-31 09.30.00"
RECEIVED = "/Received/2027-01-31 09.31.00"
NEW_SETTINGS = (
    "--order sender",
    "--results private",
    "--batch-marker *.done",
    "--batch-schedule 'every 1h'",
    "--on-failure 'move to=errors/'",
    "--do 'convert newline=lf'",
    "--do 'copy to={{ext}}/'",
)
NEW_COMMANDS = (
    "connection pause bank",
    "connection set bank --parallel 1",
    "rule run send /demo",
    "event close 1",
    "member failures ignore n2",
    *(f"rule set prices {setting}" for setting in NEW_SETTINGS),
)


def address_of(user):
    return f"{user}@example.org"


class Installation:
    """Sets up each feature in a cluster. `use` exercises them through one node, and tracks what must have happened."""

    def __init__(self, cluster, folder, running):
        self.cluster = cluster
        self.folder = folder
        self.tree = folder / "tree"
        self.mailbox = running.enter_context(Mailbox())
        self.mailbox.set_up(cluster)
        cluster.run("config", "set", "https.public_url", f"https://{NAME}")
        self.sent, self.request = self._send_from_a_shared_root()
        self.gateway = running.enter_context(gateway(cluster))
        self.fingerprint = self.gateway.state()["fingerprint"]
        self.ca = running.enter_context(Pebble(folder, self.gateway.https_port))
        cluster.run(*self.ca.enable_words(NAME), "--key-type", "ecdsa")
        self.serials = [wait_for("the certificate", lambda: serial(cluster, "n1", self.ca))]
        self.users = [f"{kind}-{stage}" for stage in STAGES for kind in ("invited", "queued")]
        self.mailbox.replies = {address_of(f"queued-{stage}"): "451 later" for stage in STAGES}
        for user in self.users:
            self.call("POST", "users", {"name": user, "email": address_of(user), "protocols": "all"})
            self.call("POST", f"users/{user}/invitation", {})
        self._wait_for_mail_queue()
        self.tree.mkdir()
        self.files = {}
        self._import("n1", small=100, large=1_500_000)
        self.backups = Backups(cluster, folder)
        self.backups.add_directory()

    def call(self, method, path, body):
        return Client(self.cluster.node("n1")["data_dir"], None).call(method, f"/api/v1/{path}", body)

    def _send_from_a_shared_root(self):
        """Makes the requests of the Send page of 0.4.0. Returns the paths of a mailed link and of a request link."""
        run = self.cluster.run
        run(
            "user",
            "add",
            "clerk",
            "--password-stdin",
            "--protocols",
            "all",
            "--links",
            "share,request",
            input=PASSWORD.encode(),
        )
        self.call("POST", "folders", {"name": "prices"})
        for user, at in (("clerk", "/"), ("demo", "/prices")):
            run("folder", "grant", "prices", "--user", user, "--at", at, "--rights", "all")
        with https.Session(self.cluster, "n1", ("clerk", PASSWORD)) as clerk:
            assert clerk.put(f"/files{SENT}/a.csv?parents", data=b"salaries").ok
            assert clerk.post(f"/files{RECEIVED}?action=mkdir&parents").ok
            create(clerk, SENT, names=["a.csv"], recipients=[address_of("lawyer")])
            request, _ = create(clerk, RECEIVED, kind="request")
        return self.mailbox.next_to(address_of("lawyer")).url.removeprefix(f"https://{NAME}"), request

    def _request(self, front, node, method, path, body=None, **headers):
        """Returns the status and the body of the response."""
        with closing(HTTPConnection(NAME)) as connection:
            connection.sock = https.connect(front, node, str(self.ca.root), NAME)
            connection.request(method, path, body, {CLIENT_HEADER: "1", "content-type": "application/json"} | headers)
            with connection.getresponse() as response:
                return response.status, response.read()

    def _use_links(self, stage, node):
        request = partial(self._request, self.cluster, node)
        login = b64encode(f"clerk:{PASSWORD}".encode()).decode()
        status, _ = request("POST", "/api/drafts", "{}", authorization=f"Basic {login}")
        assert status == {"mixed": 409, "rolled-back": 404, "upgraded": 201}[stage]
        assert request("GET", f"{self.sent}/files/a.csv") == (200, b"salaries")
        assert request("PUT", f"{self.request}/files/{stage}", "{}")[0] == 201

    def _wait_for_mail_queue(self):
        """Waits until only the messages that the mail server defers are queued, and each has been attempted."""
        client = Client(self.cluster.node("n1")["data_dir"], None)
        wait_for(
            "the mail queue",
            lambda: (
                [True] * len(self.mailbox.replies)
                == [
                    event["attempts"] > 0
                    for event in client.get("/api/v1/events", rule=MAIL)["events"]
                    if event["state"] != "done"
                ]
            ),
        )

    def restart_gateway(self, version):
        self.gateway.kill()
        with released_commands(self.cluster, RELEASED_0_4) if version == OLD else nullcontext():
            self.gateway.start()

    def assert_versions(self, upgraded, gateway):
        members = tuple(NEW if name in upgraded else OLD for name in self.cluster.names)
        status = self.cluster.status()
        assert tuple(member["version"] for member in status["members"]) == members
        assert status["feature_level"] == (RELEASE_0_4 if OLD in members else CURRENT.newest)
        wanted = {"version": gateway, "fingerprint": self.fingerprint, "members": self.cluster.names}
        wait_for("the gateway's links", lambda: self.gateway.state().items() >= wanted.items())

    def use(self, stage, node):
        # This resets the backoff. It precedes the end of the deferral, because a retry repeats a running delivery.
        self.cluster.run("event", "retry", "--rule", MAIL, "--waiting", node=node)
        self._wait_for_mail_queue()
        del self.mailbox.replies[address_of(f"queued-{stage}")]
        self._renew_certificate(node)
        self._use_links(stage, node)
        self._import(node)
        self._import(node, **{stage: 100_000})
        assert self.download_imported() == self.files
        self._accept_invitation(f"invited-{stage}", self.cluster, node)
        self._accept_invitation(f"queued-{stage}", self.gateway.front, node)
        self._wait_for_mail_queue()
        wait_for("equal states", lambda: agree(self.cluster))

    def _renew_certificate(self, node):
        """Pebble validates through the gateway."""

        def served():
            return {serial(self.cluster, name, self.ca) for name in self.cluster.names}

        assert served() == {self.serials[-1]}
        self.cluster.run("https", "acme", "renew", node=node)
        wait_for("the new certificate", lambda: served().isdisjoint({None, *self.serials}))
        self.serials += served()
        assert (self.ca.count("Issued certificate"), self.ca.count("accounts in memory")) == (len(self.serials), 1)

    def _import(self, node, **sizes):
        """Adds files of these sizes to the source. The import must copy only them."""
        for name, size in sizes.items():
            self.files[name] = os.urandom(size)
            (self.tree / name).write_bytes(self.files[name])
        done = self.cluster.run("file", "import", str(self.tree), "/demo/old", "-o", "json", node=node)
        report = json.loads(done.stdout)
        assert (report["files"], report["bytes"], report["superseded"]) == (len(sizes), sum(sizes.values()), 0)

    def sync_deletion(self):
        """A file that 0.4.0 has imported has no recorded source, so its removal needs --any-source."""
        (self.tree / "large").unlink()
        words = ("file", "import", str(self.tree), "/demo/old", "--sync", "--yes")
        assert b"use --sync --any-source" in self.cluster.run(*words, check=False).stdout
        assert listed(self.cluster, *words, "--any-source")["removed"] == 1

    def download_imported(self):
        (back := self.folder / os.urandom(4).hex()).mkdir()
        self.gateway.front.sftp("n1", f"get old/* {back}\n")
        return {file.name: file.read_bytes() for file in back.iterdir()}

    def _accept_invitation(self, user, front, node):
        token = self.mailbox.next_to(address_of(user)).url.rpartition("/")[2]
        body = json.dumps({"token": token, "new_password": PASSWORD})
        for expected in (200, 404):  # it works once
            status, text = self._request(front, node, "PUT", "/api/password-link", body)
            assert status == expected, text
        assert front.sftp_with_password(node, "ls\n", PASSWORD, user).returncode == 0

    def restart_node(self, name, end, release=None):
        """Uploads can continue during the restart only in a cluster of three."""
        with uploading(self.cluster, self.folder) if len(self.cluster.names) > 2 else nullcontext():
            restart(self.cluster, name, end, release=release)


class UnfinishedEvents:
    """The failed, half-pushed and blocked events of 0.4.0, which must join the new queues."""

    def __init__(self, cluster, bank, folder):
        self.cluster = cluster
        self.bank = bank
        self.folder = folder
        self.payments = {"pay1": os.urandom(3_000_000), "pay2": b"2", "pay.done": b""}
        allowed = listed(cluster, "config", "get", "rules.allowed_hosts")["value"]
        cluster.run("config", "set", "rules.allowed_hosts", f"{allowed},{bank.address}".lstrip(","))
        cluster.run("connection", "add", "bank", *bank.arguments)
        self._run("rule add prices --on upload --names *.csv --attempts 1 --do 'push connection=bank overwrite=yes'")
        self._run("rule add send --on upload --names pay* --do 'push connection=bank' --do delete")
        self._run(
            "rule add local --on upload --names *.txt --do zip --do 'move file=result to={{date:%Y}}/' --do delete"
        )
        (obstacle := bank.root / "a.csv").mkdir()
        cluster.sftp("n1", "mkdir lists\n")  # a failed file beside the marker would fail that too
        self._upload("n1", {"a.csv": b"wrong"}, "lists")
        events(cluster, "prices", "failed")
        obstacle.rmdir()
        bank.hooks["write"] = lambda _: setattr(bank, "is_down", bank.written_bytes > 1_000_000)
        self._upload("n2", self.payments)
        wait_for("the interrupted push", lambda: events(cluster, "send", *["waiting"] * 3)[0]["attempts"])

    def _run(self, line, **options):
        return self.cluster.run(*shlex.split(line), **options)

    def _upload(self, node, files, directory="."):
        for name, data in files.items():
            (self.folder / name).write_bytes(data)
        self.cluster.sftp(node, "".join(f"put {self.folder / name} {directory}\n" for name in files))

    def use_mixed_cluster(self):
        """Only n1 has been upgraded. It refuses new settings, and old and new members run old actions."""
        for command in NEW_COMMANDS:
            [line] = self._run(command, check=False).stderr.splitlines()
            assert b"feature level 14" in line, command
        for node in ("n1", "n2"):
            self._upload(node, {f"{node}.txt": b"text"})
        events(self.cluster, "local", "done", "done")

    def assert_delivery_in_order(self):
        self._run("connection pause bank")
        self._run("rule set send --order sender --results private --on-failure 'move to=errors/'")
        with released_commands(self.cluster, RELEASED_0_4):
            self._run("rule set send --note edited")
        rule = listed(self.cluster, "rule", "show", "send")
        assert (rule["order"], rule["results"], rule["on_failure"]) == ("sender", "private", ["move to=errors/"])
        self._upload("n2", later := {"pay3": b"3"})
        self.bank.hooks = {}
        self.bank.is_down = False
        self._run("event retry --rule send --waiting")
        self._run("connection resume bank")
        events(self.cluster, "send", *["done"] * 4)
        assert self.bank.collect_all() == list((self.payments | later).items())

    def assert_retry_spares_a_correction(self):
        self._upload("n2", {"a.csv": b"corrected"}, "lists")
        events(self.cluster, "prices", "failed", "done")
        self._run("event retry --rule prices")
        events(self.cluster, "prices", "done", "done")
        assert self.bank.files() == {"a.csv": b"corrected"}


@pytest.fixture
def unfinished(old, site, tmp_path):
    with recording_partner(tmp_path / "bank") as bank:
        yield UnfinishedEvents(old, bank, tmp_path)


@pytest.fixture
def site(old, tmp_path):
    old.start_release(RELEASED_0_4, EARLIER_RELEASE_NODES)
    old.settle()
    with ExitStack() as running:
        with released_commands(old, RELEASED_0_4):
            installation = Installation(old, tmp_path, running)
        yield installation


def assert_backup_is_restored(site, hosts, files):
    """A new host replaces the lost cluster, and serves through the same gateway with the backup's certificate."""
    ports = port_options("--https-port")  # while the gateway restarts, its ports would seem free
    site.cluster.destroy()
    site.gateway.kill()  # otherwise it would still expect the lost members, and refuse another cluster
    site.gateway.spawn()
    host = hosts._made(
        "restored",
        hosts.run(
            "restore",
            "--from",
            *site.backups.where,
            "--data-dir",
            str(hosts.folder / "restored"),
            "--name",
            "restored",
            "--advertise",
            "127.0.0.1",
            "--listen",
            "127.0.0.1",
            *ports,
        ),
    )
    hosts.start(host)
    hosts.wait_ready(host)
    assert hosts.json(host, "status")["feature_level"] == CURRENT.newest
    hosts.json(host, "resume", "--yes")
    wait_for("the certificate", lambda: serial(site.gateway.front, "n1", site.ca) == site.serials[0])
    assert site.download_imported() == files
    assert hosts.json(host, "file", "import", str(site.tree), "/demo/old")["files"] == len(site.files) - len(files)
    hosts.json(host, "user", "invite", site.users[0])
    site.mailbox.next_to(address_of(site.users[0]))


def refuses_unrelated_sessions(front):
    with ftplib.FTP_TLS() as ftp:
        ftp.connect("127.0.0.1", front.ftp_port("n1"))
        ftp.login(*demo_login(front))
        ftp.prot_p()
        with ftp.transfercmd("NLST"):
            return ftp.getline().startswith("522")


def test_a_cluster_of_0_4_0_is_rolled_back_upgraded_and_restored_with_its_features(
    old, site, unfinished, hosts, tmp_path
):
    with released_commands(old, RELEASED_0_4):
        site.backups.json("run", "t")
        (exported := tmp_path / "cluster.yaml").write_bytes(old.run("export").stdout)
        records = old.run("audit", "export").stdout
        backed_up = dict(site.files)

    site.restart_node("n1", signal.SIGTERM)
    site.assert_versions(["n1"], gateway=OLD)
    unfinished.use_mixed_cluster()
    site.use("mixed", "n1")

    site.restart_node("n1", signal.SIGTERM, RELEASED_0_4)
    site.restart_node("n2", signal.SIGKILL)
    site.restart_gateway(NEW)
    site.assert_versions(["n2"], gateway=NEW)
    site.use("rolled-back", "n1")

    site.restart_gateway(OLD)
    for name in (*old.names[2:], "n1"):
        site.restart_node(name, signal.SIGTERM)
    old.wait_upgraded()
    site.assert_versions(old.names, gateway=OLD)
    old.run("gateway", "set", "dmz", "--require-session-reuse")
    wait_for("the requirement", lambda: refuses_unrelated_sessions(site.gateway.front))
    assert site.download_imported() == site.files
    site.restart_gateway(NEW)
    site.assert_versions(old.names, gateway=NEW)
    site.use("upgraded", old.names[-1])
    site.sync_deletion()
    wait_for("the report", lambda: all("exposed-sendings" in kinds for kinds in old.attention()))
    assert listed(old, "link", "exposed") == [
        {"location": f"/:prices/{name}", "owners": ["clerk"], "readers": "demo"} for name in ("Received", "Sent")
    ]

    assert Counter(one.to for one in site.mailbox.received) == Counter(map(address_of, [*site.users, "lawyer"]))
    assert listed(old, "apply", "-f", str(exported), "--prune")["changes"] == []
    unfinished.assert_delivery_in_order()
    unfinished.assert_retry_spares_a_correction()
    wait_for("equal states", lambda: agree(old))
    assert old.run("audit", "export").stdout.startswith(records) and b'"import"' in records
    old.run("audit", "verify")
    assert_backup_is_restored(site, hosts, backed_up)
    logs = [*tmp_path.glob("*.log"), *old.folder.glob("*.log")]
    assert not [log.name for log in logs if "Traceback" in log.read_text()]
