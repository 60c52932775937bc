"""After a failed message, the advice delivers the file once. The partner's answers are scripted."""

from __future__ import annotations

import itertools
import json
import re
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from raftmft.as2.headers import MdnRequest, MessageHeaders
from raftmft.as2.mdn import DUPLICATE, build_mdn
from raftmft.features.as2.incoming_mdns import MAX_UNTRUSTED
from raftmft.text.certificate_lists import pem_of
from tests.support.as2.cms import key_pair
from tests.support.as2.evidence import assert_proven, unpack
from tests.support.as2.messages import mic_of
from tests.support.as2.peers import Entity, post
from tests.support.as2.setup import OUR_ID, add_partner, as2_url, enable_as2
from tests.support.cluster.harness import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.contract(14)]

NUMBERS = itertools.count()
UNKNOWN = "the outcome is unknown"
LOST = None
REFUSAL = {"error": "unexpected-processing-error"}
REPEAT = {"warning": DUPLICATE, "mic": None}


class Partner(BaseHTTPRequestHandler):
    def do_POST(self):
        flow = self.server.flow
        body = self.rfile.read(int(self.headers["Content-Length"]))
        part = body.split(b"--" + self.headers.get_boundary().encode())[1][2:-2]
        flow.requests.append((self.headers["Message-ID"], mic_of(part)))
        flow.may_answer.wait()
        if not flow.answers or (answer := flow.answers.pop(0)) is LOST:
            return
        reply = Entity({}, b"") if self.headers["Receipt-Delivery-Option"] else flow.receipt(**answer)
        self.send_response_only(200)
        for name, value in (reply.headers | {"Content-Length": len(reply.body)}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(reply.body)


class Flow:
    """A partner, a connection, and a rule that sends and then deletes one file."""

    def __init__(self, cluster, url):
        self.cluster = cluster
        self.name = name = f"flow{next(NUMBERS)}"
        self.requests = []
        self.answers = []
        self.may_answer = threading.Event()
        self.may_answer.set()
        add_partner(cluster, name, name, pem_of(key_pair("old").certificate.der))
        cluster.run("connection", "add", name, url, "--as2-partner", name, "--as2-encryption", "none")

    def actions(self, *before):
        return [word for line in (*before, f"push connection={self.name}", "delete") for word in ("--do", line)]

    def start(self, *answers, options=(), before=()):
        self.answers = list(answers)
        if options:
            self.cluster.run("connection", "set", self.name, *options)
        self.cluster.run(
            "rule",
            "add",
            self.name,
            "--on",
            "upload",
            "--names",
            self.name,
            "--results",
            "private",
            *self.actions(*before),
        )
        self.cluster.sftp("n1", f"put {__file__} {self.name}\n")

    def receipt(self, signer="old", request=-1, **fields):
        message_id, mic = self.requests[request]
        headers = MessageHeaders(OUR_ID, self.name, message_id, MdnRequest(True))
        raw = build_mdn(headers, signer and key_pair(signer), **{"mic": mic} | fields)
        return Entity(raw.headers, raw.body)

    def post(self, receipt):
        return post(as2_url(self.cluster), receipt, self.cluster.ca).status

    def add_certificate(self):
        pem = pem_of(key_pair("new").certificate.der).encode()
        self.cluster.run("as2", "partner", "certificate", "add", self.name, "--certificate-file", "-", input=pem)

    def ask(self, *words):
        return json.loads(self.cluster.run(*words, "-o", "json").stdout)

    def event(self, is_wanted=lambda event: event["state"] != "waiting"):
        return wait_for("the event", lambda: list(filter(is_wanted, self.ask("event", "list", "--rule", self.name))))[0]

    def retry(self):
        self.cluster.run("event", "retry", str(self.event(bool)["id"]))
        return self.event()

    def preview(self):
        return self.ask("event", "retry", str(self.event()["id"]), "--dry-run")

    def settle(self, answer):
        self.cluster.run(*re.search(r"as2 message settle \d+", self.event()["error"])[0].split(), answer)

    def outcomes(self):
        return [one["outcome"] for one in self.ask("as2", "message", "list", "--partner", self.name)["messages"][::-1]]

    def ids(self):
        """Numbers the Message-ID of each request by its first use."""
        ids = [message_id for message_id, _ in self.requests]
        return [list(dict.fromkeys(ids)).index(one) for one in ids]


@pytest.fixture(scope="module")
def cluster(module_clusters):
    cluster = module_clusters(1)
    enable_as2(cluster)
    cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
    return cluster


@pytest.fixture
def flow(cluster):
    with ThreadingHTTPServer(("127.0.0.1", 0), Partner) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        server.flow = Flow(cluster, f"http://127.0.0.1:{server.server_port}/as2")
        yield server.flow
        server.shutdown()


def test_each_refusal_ends_an_id_and_its_reason_is_shown_in_full(flow):
    flow.start(REFUSAL | {"text": (text := "word " * 95 + "end")}, REFUSAL, {}, options=["--as2-trust-duplicates"])
    command = re.search(r"as2 message show \d+", flow.event()["error"])[0].split()
    assert UNKNOWN not in flow.retry()["error"] and flow.retry()["state"] == "done"
    assert (flow.ids(), flow.outcomes()) == ([0, 1, 2], ["refused", "refused", "made"])
    assert text.encode() in flow.cluster.run(*command).stdout and flow.ask(*command)["has_mdn"]


def test_after_a_lost_answer_only_the_administrator_ends_the_id(flow):
    flow.start(LOST, REFUSAL, REPEAT, {}, options=["--as2-trust-duplicates"])
    assert UNKNOWN in flow.event()["error"] and UNKNOWN in flow.retry()["error"]
    assert "repeated under its ID" in flow.preview()["lines"][-1]
    refusal = flow.cluster.run("event", "retry", str(flow.event()["id"]), "--delivered", check=False)
    assert b"as2 message settle" in refusal.stderr
    flow.cluster.run("rule", "set", flow.name, "--do", f"push connection={flow.name} to=other")
    assert "may send a new one" in flow.preview()["warnings"][0]
    flow.cluster.run("rule", "set", flow.name, *flow.actions())
    flow.settle("missing")
    assert "a new one is sent" in flow.preview()["lines"][-1]
    assert (flow.retry()["state"], flow.ids()) == ("done", [0, 0, 0, 1])


def test_a_repeat_with_new_options_keeps_its_id_and_has_valid_evidence(flow, tmp_path):
    flow.start(LOST, REFUSAL, {})
    flow.event()
    flow.cluster.run("connection", "set", flow.name, "--as2-base64")
    assert (flow.retry()["state"], flow.ids()) == ("done", [0, 0, 0])
    flow.cluster.run("as2", "message", "export", flow.requests[0][0], "--file", str(tmp_path / "evidence.zip"))
    assert_proven(unpack(tmp_path / "evidence.zip"))


def test_a_trusted_duplicate_completes_the_push_but_the_timeline_has_the_doubt(flow):
    flow.start(LOST, REPEAT)
    assert UNKNOWN in flow.event()["error"]
    flow.cluster.run("connection", "set", flow.name, "--as2-trust-duplicates")
    event = flow.retry()
    assert (event["state"], flow.ids(), flow.outcomes()) == ("done", [0, 0], ["unknown"])
    steps = flow.ask("transfer", "show", str(event["facts"]["index"]))["timeline"]
    assert any(UNKNOWN in step["text"] for step in steps if step["step"] == "mdn")


def test_a_message_with_a_wrong_mic_is_not_repeated(flow):
    flow.start({"mic": mic_of(b"other")})
    assert UNKNOWN in flow.event()["error"] and "instead of" in flow.retry()["error"]
    flow.settle("arrived")
    assert (flow.retry()["state"], flow.ids(), flow.outcomes()) == ("done", [0], ["made"])


@pytest.mark.parametrize(("answer", "ids"), [({}, [0]), (REFUSAL, [0, 1])])
def test_a_receipt_is_judged_again_after_its_certificate_is_added(flow, tmp_path, answer, ids):
    flow.start(answer | {"signer": "new"}, {"signer": "new"})
    for event in (flow.event(), flow.retry()):
        assert f"{key_pair('new').certificate.serial_number:X} of CN=new" in event["error"]
    flow.cluster.run("as2", "message", "export", flow.requests[0][0], "--file", str(tmp_path / "evidence.zip"))
    with zipfile.ZipFile(tmp_path / "evidence.zip") as archive:
        assert "mdn.eml" in archive.namelist()
    flow.add_certificate()
    assert (flow.retry()["state"], flow.ids()) == ("done", ids)


def test_an_asynchronous_receipt_is_kept_among_a_bounded_number_of_forged_ones(flow):
    flow.start({}, options=["--as2-mdn", "async"])
    flow.event(lambda event: "receipt" in event["waits_for"])
    for signer in ("forger", "new", *["forger"] * MAX_UNTRUSTED):
        assert flow.post(flow.receipt(signer)) == 400
    applied = flow.ask("status")["members"][0]["applied_index"]
    assert [flow.post(flow.receipt("forger")) for _ in range(20)] == [400] * 20
    assert flow.ask("status")["members"][0]["applied_index"] < applied + 20
    assert UNKNOWN in flow.retry()["error"]
    flow.add_certificate()
    assert (flow.retry()["state"], flow.ids(), flow.outcomes()) == ("done", [0], ["made"])


def test_a_late_confirmation_of_a_refused_id_prevents_a_new_message(flow):
    flow.start({}, options=["--as2-mdn", "async"])
    flow.event(lambda event: "receipt" in event["waits_for"])
    assert flow.post(flow.receipt(**REFUSAL)) == flow.post(flow.receipt(**REPEAT)) == 200
    assert (flow.event()["state"], flow.outcomes()) == ("failed", ["refused"])
    assert flow.post(flow.receipt()) == 200
    assert flow.event(lambda event: event["state"] == "done") and flow.ids() == [0]


def test_another_version_is_not_sent_while_the_outcome_is_unknown(flow):
    flow.start(LOST, REFUSAL, {})
    flow.event()
    actions = flow.actions("zip")
    actions[3] += f" to={flow.name}"
    flow.cluster.run("rule", "set", flow.name, *actions)
    assert "another version" in flow.retry()["error"]
    flow.settle("missing")
    assert (flow.retry()["state"], flow.ids()) == ("done", [0, 0, 1])


def test_a_message_is_not_repeated_under_the_name_that_an_inserted_action_gives_its_file(flow):
    flow.start(LOST, REPEAT, {})
    flow.event()
    flow.cluster.run("rule", "set", flow.name, *flow.actions("zip"))
    assert UNKNOWN in flow.retry()["error"]
    flow.settle("arrived")
    assert (flow.retry()["state"], flow.ids()) == ("done", [0, 0])


def test_a_duplicate_is_not_trusted_after_an_unsigned_refusal(flow):
    flow.start(REFUSAL | {"signer": None}, REPEAT, options=["--as2-trust-duplicates"])
    flow.event()
    assert flow.retry()["state"] == "failed" and flow.ids() == [0, 0]


def test_a_receipt_that_quotes_a_header_does_not_reveal_its_secret(flow, tmp_path):
    (tmp_path / "secret").write_text(secret := "s3cret" * 80)
    (tmp_path / "secret").chmod(0o600)
    header = ["--as2-header", "X-Key: {{password}}", "--password-file", str(tmp_path / "secret")]
    flow.start({}, options=["--as2-mdn", "async", *header])
    flow.event(lambda event: "receipt" in event["waits_for"])
    assert flow.post(flow.receipt(**REFUSAL, text=f"wrong key {secret}")) == 200
    shown = flow.event()["error"] + flow.ask("as2", "message", "show", flow.requests[0][0])["reason"]
    assert "wrong key" in shown and "s3cret" not in shown


def test_the_retry_of_a_refused_file_that_the_sender_has_repeated_sends_nothing(flow):
    flow.start(REFUSAL, {})
    refused = flow.event()["id"]
    flow.cluster.sftp("n1", f"put {__file__} {flow.name}\n")
    flow.event(lambda event: event["state"] == "done")
    assert "ends as superseded" in str(flow.ask("event", "retry", str(refused), "--dry-run"))
    flow.ask("event", "retry", str(refused))
    assert flow.ask("event", "show", str(refused))["state"] == "done"
    assert len(flow.requests) == 2


def test_a_private_result_that_is_encrypted_again_for_the_retry_is_the_same_file(flow, gpg, tmp_path):
    (tmp_path / "public").write_bytes(gpg("-a --export"))
    flow.start({"signer": "new"}, before=[f"encrypt key=@{tmp_path}/public"])
    flow.event()
    flow.add_certificate()
    assert (flow.retry()["state"], flow.ids()) == ("done", [0])


def test_the_outcome_is_unknown_if_the_push_times_out(flow):
    flow.may_answer.clear()
    push = f"push connection={flow.name} timeout=1s"
    flow.cluster.run("rule", "add", flow.name, "--on", "upload", "--names", flow.name, "--do", push)
    flow.cluster.sftp("n1", f"put {__file__} {flow.name}\n")
    flow.event(lambda event: "did not finish" in event["error"] and UNKNOWN in event["error"])
    flow.cluster.run("event", "drop", "--rule", flow.name, "--waiting", "--yes")
    flow.may_answer.set()
