"""Asynchronous MDNs from and to pyas2lib. The last test kills a node."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.as2.peers import PYAS2LIB, Entity, Terms, post, running_peer
from tests.support.as2.setup import as2_url, enable_as2, introduce
from tests.support.cluster.harness import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.contract(14)]


@pytest.fixture(scope="module")
def peer(tmp_path_factory):
    with running_peer(PYAS2LIB, tmp_path_factory.mktemp("peer")) as peer:
        peer.terms = Terms(mdn="async")
        yield peer


@pytest.fixture(scope="module")
def cluster(module_clusters, peer):
    cluster = module_clusters(3)
    enable_as2(cluster)
    introduce(cluster, "acme", peer)
    cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
    for name, timeout in (("patient", "1h"), ("hasty", "1s")):
        cluster.run(
            "connection",
            "add",
            name,
            peer.url,
            "--as2-partner",
            "acme",
            "--as2-mdn",
            "async",
            "--as2-mdn-timeout",
            timeout,
        )
        cluster.run(
            "rule",
            "add",
            name,
            "--on",
            "upload",
            "--names",
            f"*.{name}",
            "--order",
            "session",
            "--do",
            f"push connection={name}",
            "--do",
            "delete",
        )
    return cluster


class Inbox(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.mdns.append(Entity(dict(self.headers), self.rfile.read(int(self.headers["Content-Length"]))))
        self.server.may_answer.wait()
        self.send_response_only(self.server.status)
        self.end_headers()


@pytest.fixture
def inbox(cluster):
    """The partner's configured MDN URL, which is not the one that its messages request."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Inbox) as server:
        server.mdns = []
        server.status = 200
        server.may_answer = threading.Event()
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        cluster.run("as2", "partner", "set", "acme", "--mdn-url", f"http://127.0.0.1:{server.server_port}/mdn")
        yield server
        server.may_answer.set()
        server.shutdown()


def latest(cluster, rule, field, text):
    """Waits until a field of the rule's latest event contains a text."""

    def find():
        listed = cluster.run("event", "list", "--rule", rule, "-o", "json", check=False, node=cluster.running()[0])
        return [one for one in json.loads(listed.stdout or "[]")[:1] if text in one[field]]

    return wait_for(f"'{text}' in {field}", find)[0]


def upload(cluster, *names):
    cluster.sftp("n1", "".join(f"put {__file__} {name}\n" for name in names))


def files(cluster):
    return cluster.sftp(cluster.running()[0], "ls\n").stdout.decode()


def send(cluster, entity, node="n2"):
    return post(as2_url(cluster, node), entity, cluster.ca).status


def taken(queue):
    wait_for("a request to the partner", queue.qsize)
    return queue.get()


def test_files_await_their_mdns_concurrently_and_a_forged_mdn_is_refused(cluster, peer):
    upload(cluster, "a.patient", "b.patient")
    first = taken(peer.received).mdn
    second = taken(peer.received).mdn
    latest(cluster, "patient", "waits_for", "receipt (MDN) of acme")
    assert b"0 events" in cluster.run("event", "retry", "--rule", "patient", "--waiting").stdout
    assert send(cluster, second._replace(body=second.body.replace(b"; processed", b"; processed/error: x"))) == 400
    latest(cluster, "patient", "waits_for", "cannot be trusted")
    unnamed = second._replace(headers={name: one for name, one in second.headers.items() if name != "Message-ID"})
    assert not unnamed.header("message-id")
    assert [send(cluster, unnamed, node) for node in cluster.names] == [200] * 3
    latest(cluster, "patient", "state", "done")
    assert "a.patient" in files(cluster) and "b.patient" not in files(cluster)
    assert send(cluster, first) == 200
    wait_for("the deletion", lambda: "a.patient" not in files(cluster))


def test_a_missing_mdn_needs_attention_a_retry_keeps_the_id_and_a_late_mdn_counts(cluster, peer):
    upload(cluster, "c.hasty")
    first = taken(peer.received)
    failed = latest(cluster, "hasty", "error", "did not arrive")
    wait_for("attention", lambda: "held-events" in cluster.attention()[0])
    cluster.run("event", "retry", str(failed["id"]))
    assert taken(peer.received).message.header("message-id") == first.message.header("message-id")
    latest(cluster, "hasty", "state", "failed")
    assert "c.hasty" in files(cluster) and send(cluster, first.mdn) == 200
    latest(cluster, "hasty", "state", "done")


def test_an_mdn_is_posted_only_to_the_configured_url_with_a_matching_connections_login(cluster, peer, inbox):
    inbox.status = 401
    inbox.may_answer.set()
    assert send(cluster, peer.build("d", b"order")) == 200
    latest(cluster, ":mdn", "error", "401")
    wait_for("attention", lambda: "retrying-events" in cluster.attention()[0])
    inbox.status = 200
    cluster.run(
        "connection",
        "add",
        "login",
        f"http://us@127.0.0.1:{inbox.server_port}/as2",
        "--as2-partner",
        "acme",
        "--password-file",
        "-",
        input=b"secret",
    )
    latest(cluster, ":mdn", "state", "done")
    assert [one.header("authorization") for one in inbox.mdns] == ["", "Basic dXM6c2VjcmV0"]
    assert peer.judge(inbox.mdns[-1]) == "processed" and peer.mdns.empty()


def test_a_backlog_tries_a_wrong_password_only_once(cluster, inbox):
    inbox.status = 401
    cluster.run(
        "connection",
        "add",
        "wrong",
        f"http://us@127.0.0.1:{inbox.server_port}/as2",
        "--as2-partner",
        "acme",
        "--password-file",
        "-",
        input=b"wrong",
    )
    options = ("--names", "*.wrong", "--order", "session")
    cluster.run("rule", "add", "wrong", "--on", "upload", *options, "--do", "push connection=wrong")
    for name in "abc":
        upload(cluster, f"{name}.wrong")
    inbox.may_answer.set()
    latest(cluster, "wrong", "waits_for", "401")
    assert len(inbox.mdns) == 1
    cluster.run("event", "drop", "--rule", "wrong", "--waiting", "--yes")


def test_pending_mdns_in_both_directions_survive_their_member(cluster, peer, inbox):
    assert send(cluster, peer.build("e", b"order")) == 200
    wait_for("our MDN", lambda: inbox.mdns)
    victim = latest(cluster, ":mdn", "state", "waiting")["member"]
    cluster.pin("n1", victim)
    upload(cluster, "f.patient")
    assert latest(cluster, "patient", "waits_for", "receipt")["member"] == victim
    cluster.kill(victim)
    inbox.may_answer.set()
    assert latest(cluster, ":mdn", "state", "done")["member"] != victim
    assert [peer.judge(one) for one in inbox.mdns] == ["processed"] * 2
    assert not inbox.mdns[0].header("authorization"), "the login is for another port"
    assert send(cluster, taken(peer.received).mdn, cluster.running()[0]) == 200
    latest(cluster, "patient", "state", "done")
    assert peer.received.empty()
