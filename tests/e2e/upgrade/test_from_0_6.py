"""The batches, private sendings, AS2 messages and renamed users of 0.6.0 survive a rolling upgrade and a rollback.

A gateway of 0.6.0 serves throughout, and is upgraded last.
"""

import io
import os
import shlex
import signal
import ssl
import zipfile

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from raftmft import __version__
from raftmft.as2.certificates import load_certificate
from raftmft.as2.headers import MdnRequest, MessageHeaders
from raftmft.as2.mdn import DUPLICATE, Outcome, RawMdn, judge_mdn, parse_mdn
from raftmft.as2.writer import Protection
from raftmft.core.levels import CURRENT, RELEASE_0_6
from tests.support.as2.cms import key_pair
from tests.support.as2.evidence import assert_proven, unpack
from tests.support.as2.messages import write
from tests.support.as2.peers import Entity, post
from tests.support.as2.setup import IDENTITY, OUR_ID, add_partner, as2_url, our_certificate
from tests.support.clients.https import Session
from tests.support.cluster.gateways import Gateway
from tests.support.cluster.harness import wait_for
from tests.support.cluster.released import LATEST_VERSION, released_commands
from tests.support.cluster.rule_events import events
from tests.support.cluster.share_links import listed
from tests.support.cluster.upgrades import agree, needs_release, old, restart, uploading
from tests.support.rules.recording_partner import recording_partner

__all__ = ["old"]

pytestmark = needs_release
STAGES = ("released", "mixed", "upgraded")
"""0.6.0 begins a batch and a draft for each stage."""
OTHER_NODE = "n3"
"""Checks what was done through n1. In the mixed cluster, it still runs 0.6.0."""
PASSWORD = "a long password"
FORMER_NAME = "acme"
USER = "globex"


class Batches:
    """Each stage adds a file to every batch that is still collecting, and completes its own batch."""

    def __init__(self, cluster, bank):
        self.cluster = cluster
        self.bank = bank
        self.collected = {stage: [] for stage in STAGES}
        cluster.run("config", "set", "rules.allowed_hosts", bank.address)
        cluster.run("connection", "add", "bank", *bank.arguments)
        cluster.run(
            *shlex.split("rule add pay --on upload --names *.xml --batch-marker *.done --results private"),
            *shlex.split("--do zip --do 'push connection=bank' --do delete"),
        )

    def use(self, stage, owner):
        name = f"{stage}.xml"
        for directory, names in self.collected.items():
            owner.put(f"/files/{directory}/{name}?parents", data=name).raise_for_status()
            names.append(name)
        owner.put(f"/files/{stage}/{stage}.done", data="end").raise_for_status()
        names = self.collected.pop(stage)
        events(self.cluster, "pay", *["done"] * len(names), *["waiting"] * len(self.collected))
        received = dict(self.bank.collect_all())
        assert list(received) == [f"{stage}.zip", f"{stage}.done"]
        with zipfile.ZipFile(io.BytesIO(received[f"{stage}.zip"])) as archive:
            assert [archive.read(entry).decode() for entry in archive.namelist()] == names


class Sendings:
    """Each stage sends its draft, and downloads everything that has been sent."""

    def __init__(self, cluster, owner):
        self.cluster = cluster
        self.drafts = {stage: owner.post("/api/drafts", json={}).json() for stage in STAGES}
        self.tokens = {}
        for stage, draft in self.drafts.items():
            owner.put(f"{draft['href']}/offer", data=stage).raise_for_status()

    def use(self, stage, owner):
        draft = self.drafts[stage]
        link = owner.post("/api/links", json={"draft": draft["id"], "recipients": []}).json()
        assert link["private"]
        self.tokens[stage] = link["token"]
        assert owner.put(f"{draft['href']}/late", data="late").status_code == 403
        assert b"sendings" not in owner.get("/files/").content
        self.download(OTHER_NODE)

    def download(self, node):
        with Session(self.cluster, node, None) as visitor:
            for content, token in self.tokens.items():
                assert visitor.get(f"/s/{token}/files/offer").text == content


class As2Messages:
    """Each stage receives a new message, recognizes all earlier ones, and exports the evidence of the first."""

    def __init__(self, cluster, folder):
        self.cluster = cluster
        self.folder = folder
        self.sent = {}
        cluster.run("config", "set", "as2.enabled", "on")
        cluster.run("as2", "identity", "add", IDENTITY, "--id", OUR_ID, "--bits", "2048")
        self.ours = load_certificate(ssl.PEM_cert_to_DER_cert(our_certificate(cluster)))
        self.signer = key_pair("sender")
        add_partner(cluster, FORMER_NAME, "ACME", self.signer.certificate.public_bytes(Encoding.PEM))

    def _warning(self, node, message_id):
        """Posts a message, which must be confirmed. Returns the warning in its receipt."""
        message, body = self.sent[message_id]
        reply = post(as2_url(self.cluster, node), Entity(message.headers, body), self.cluster.ca)
        assert reply.status == 200, reply.body
        verdict = judge_mdn(parse_mdn(RawMdn(reply.headers, reply.body)), message_id, message.mic, [self.ours])
        assert verdict.outcome == Outcome.CONFIRMED, verdict
        return verdict.reason

    def use(self, stage, owner):
        for message_id in self.sent:
            assert DUPLICATE in self._warning("n1", message_id)
        address = MessageHeaders("ACME", OUR_ID, f"<{stage}@example.com>", MdnRequest(signed=True))
        protection = Protection(self.signer, "sha256", self.ours, "aes256-cbc")
        self.sent[address.message_id] = write(os.urandom(100_000), protection, address=address)
        assert not self._warning("n1", address.message_id)
        assert DUPLICATE in self._warning(OTHER_NODE, address.message_id)
        files = [entry for entry in owner.get("/files/").json()["entries"] if entry["type"] == "file"]
        assert [file["size"] for file in files] == [100_000] * len(self.sent)
        archive = self.folder / f"evidence-{stage}.zip"
        self.cluster.run("as2", "message", "export", next(iter(self.sent)), "--file", str(archive))
        assert_proven(unpack(archive))


class Installation:
    """One user has all the features. 0.6.0 uses them, renames that user, and gives the name to another one."""

    def __init__(self, cluster, bank, folder):
        self.cluster = cluster
        messages = As2Messages(cluster, folder)
        batches = Batches(cluster, bank)
        cluster.run("user", "set", FORMER_NAME, "--links", "share", "--password-stdin", input=PASSWORD.encode())
        cluster.settle()
        with Session(cluster, "n1", (FORMER_NAME, PASSWORD)) as owner:
            self.sendings = Sendings(cluster, owner)
            self.features = (messages, batches, self.sendings)
            for feature in self.features:
                feature.use(STAGES[0], owner)
        cluster.run("user", "rename", FORMER_NAME, USER, "--yes")
        words = ("--protocols", "all", "--links", "share", "--password-stdin")
        cluster.run("user", "add", FORMER_NAME, *words, input=PASSWORD.encode())

    def use(self, stage):
        with Session(self.cluster, "n1", (USER, PASSWORD)) as owner:
            for feature in self.features:
                feature.use(stage, owner)
            assert len(owner.get("/api/links").json()["links"]) == len(self.sendings.tokens)
        with Session(self.cluster, "n1", (FORMER_NAME, PASSWORD)) as successor:
            assert successor.get("/files/").json()["entries"] == []
            assert successor.get("/api/links").json()["links"] == []
            assert successor.get(f"{self.sendings.drafts[stage]['href']}/offer").status_code == 404
        wait_for("equal states", lambda: agree(self.cluster))


@pytest.fixture
def site(old, tmp_path):
    old.start_release(nodes=3)
    old.settle()
    with recording_partner(tmp_path / "bank") as bank:
        yield Installation(old, bank, tmp_path)


@pytest.fixture
def gateway(old, site):
    gateway = Gateway(old, "dmz")
    try:
        with released_commands(old):
            gateway.start()
        yield gateway
    finally:
        gateway.kill()


def assert_serves(gateway, version, folder):
    wanted = {"version": version, "members": gateway.cluster.names}
    wait_for("the gateway's links", lambda: gateway.state().items() >= wanted.items())
    (sent := folder / "sent").write_bytes(os.urandom(100_000))
    gateway.front.sftp("n1", f"put {sent} through\nget through {folder}/received\n")
    assert (folder / "received").read_bytes() == sent.read_bytes()


def assert_versions(cluster, upgraded):
    status = cluster.status()
    wanted = [__version__ if name in upgraded else LATEST_VERSION for name in cluster.names]
    assert [member["version"] for member in status["members"]] == wanted
    assert status["feature_level"] == (CURRENT.newest if upgraded == cluster.names else RELEASE_0_6)


@pytest.mark.timings({"features.rules.scheduler.LOOK_EVERY_S": 0.2})
def test_a_cluster_of_0_6_0_is_rolled_back_and_upgraded_with_its_features(old, site, gateway, tmp_path):
    with released_commands(old):
        (exported := tmp_path / "cluster.yaml").write_bytes(old.run("export").stdout)
    records = old.run("audit", "export").stdout

    with uploading(old, tmp_path):
        restart(old, "n1", signal.SIGTERM, copies=False)
    assert_versions(old, ["n1"])
    assert_serves(gateway, LATEST_VERSION, tmp_path)
    assert f"feature level {RELEASE_0_6}, and {CURRENT.newest} once " in old.run("status").stdout.decode()
    site.use("mixed")

    restart(old, "n2", signal.SIGKILL, copies=False)
    assert_versions(old, ["n1", "n2"])

    with uploading(old, tmp_path):  # the rollback, before the last host
        restart(old, "n2", signal.SIGKILL, released=True, copies=False)
        restart(old, "n1", signal.SIGTERM, released=True, copies=False)
    assert_versions(old, [])
    site.sendings.download("n1")
    wait_for("equal states", lambda: agree(old))

    restart(old, "n2", signal.SIGTERM, copies=False)
    restart(old, "n3", signal.SIGTERM, copies=False)
    assert_versions(old, ["n2", "n3"])

    old.unpin()  # sessions are relayed between the versions, and to a member that is about to stop
    with uploading(old, tmp_path):
        restart(old, "n1", signal.SIGTERM, copies=False)
        old.wait_upgraded()
    assert_versions(old, old.names)
    site.use("upgraded")
    assert_serves(gateway, LATEST_VERSION, tmp_path)
    gateway.kill()
    gateway.start()
    assert_serves(gateway, __version__, tmp_path)

    transfers = listed(old, "transfer", "list", "--user", USER, "--name", "released.done")["transfers"]
    assert [transfer["delivery"] for transfer in transfers] == ["done"], "it was uploaded under the former name"
    assert listed(old, "apply", "-f", str(exported), "--prune")["changes"] == []
    assert old.run("audit", "export").stdout.startswith(records) and b'"publish"' in records
    old.run("audit", "verify")
    logs = [*tmp_path.glob("*.log"), *old.folder.glob("*.log")]
    assert not [log.name for log in logs if "Traceback" in log.read_text()]
