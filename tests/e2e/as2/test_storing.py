"""Messages from pyas2lib are stored durably and once, through any member. The last test kills a node."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from socketserver import ThreadingTCPServer
from types import SimpleNamespace

import pytest
from urllib3.exceptions import HTTPError

from tests.support.as2.peers import PYAS2LIB, Terms, post, running_peer
from tests.support.as2.setup import as2_url, enable_as2, introduce
from tests.support.cluster.harness import wait_for
from tests.support.cluster.metrics import metric
from tests.support.cluster.stored_files import json_of
from tests.support.process_tree import workers_of
from tests.support.rules.icap_scanner import Scanner

pytestmark = [pytest.mark.slow, pytest.mark.contract(14)]
DUPLICATE = b"processed/warning: duplicate-document"


@pytest.fixture(scope="module")
def cluster(module_clusters):
    cluster = module_clusters(3)
    enable_as2(cluster)
    cluster.pin("n1", "n1")
    return cluster


@pytest.fixture(scope="module")
def peer(cluster, tmp_path_factory):
    with running_peer(PYAS2LIB, tmp_path_factory.mktemp("peer")) as peer:
        introduce(cluster, "acme", peer, "--directory", "/in/edi")
        yield peer


@pytest.fixture(scope="module")
def scanner(cluster):
    """Inspects *.doc, and calls `may_answer.wait` before each verdict."""
    with ThreadingTCPServer(("127.0.0.1", 0), Scanner) as server:
        server.may_answer, where = SimpleNamespace(wait=lambda _: None), f"127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        cluster.run("config", "set", "rules.allowed_hosts", where)
        cluster.run(
            "rule",
            "add",
            "scan",
            "--on",
            "inspect",
            "--names",
            "*.doc",
            "--do",
            f"icap url=icap://{where}/scan timeout=5m",
        )
        yield server
        server.shutdown()


def send(cluster, message, node="n1"):
    return post(as2_url(cluster, node), message, cluster.ca)


def send_at_once(cluster, messages):
    with ThreadPoolExecutor(len(messages)) as pool:
        return list(pool.map(lambda one, node: send(cluster, one, node), messages, cluster.names * len(messages)))


def records(cluster, kind, stem):
    return [one for one in cluster.audit("--kind", kind, node="n2") if one["path"].startswith(f"/in/edi/{stem}")]


def download(cluster, pattern, folder):
    cluster.sftp("n2", f"get /in/edi/{pattern} {folder}", user="acme")
    return sorted(file.read_bytes() for file in folder.iterdir())


@pytest.mark.parametrize(("size", "compress"), [(900, False), (900, True), (2_200_000, True)])
def test_a_message_that_reaches_all_members_at_once_is_stored_once(
    cluster, peer, tmp_path, monkeypatch, size, compress
):
    monkeypatch.setattr(peer, "terms", Terms(compress=compress))
    name = f"once-{size}-{compress}"
    data = os.urandom(size) + b"."
    replies = send_at_once(cluster, [peer.build(name, data)] * 6)

    assert [peer.judge(reply) for reply in replies if DUPLICATE not in reply.body] == ["processed"]
    assert download(cluster, f"{name}*", tmp_path) == [data]
    assert not records(cluster, "upload_failed", "once")


def test_concurrent_messages_with_one_name_are_all_kept(cluster, peer, tmp_path):
    contents = [b"%d" % number * (1 + 20_000 * number) for number in range(6)]
    replies = send_at_once(cluster, [peer.build("same.edi", data) for data in contents])

    assert set(map(peer.judge, replies)) == {"processed"}
    assert download(cluster, "same*", tmp_path) == contents


def test_a_message_id_cannot_be_reused_for_other_content(cluster, peer):
    first = peer.build("first", b"one")
    second = peer.build("second", b"two")
    second.headers["Message-ID"] = first.header("Message-ID")
    send(cluster, first)

    assert b"with other content" in send(cluster, second, "n2").body
    wait_for("the record of the failure", lambda: records(cluster, "upload_failed", "second"))


def test_a_refused_message_can_be_sent_again(cluster, peer):
    message = peer.build("limited", b"order")
    cluster.run("user", "set", "acme", "--quota", "1")
    refusal = send(cluster, message)
    cluster.run("user", "set", "acme", "--quota", "0")

    assert b"processed/error" in refusal.body and b"quota" in refusal.body
    assert peer.judge(send(cluster, message)) == "processed"


@pytest.mark.parametrize(
    ("change", "undo", "reason"),
    [("disable", "enable", b"disabled"), ("set --protocols sftp", "set --protocols all", b"protocol not allowed")],
)
def test_no_mdn_denies_a_stored_message_whose_user_may_no_longer_log_in(cluster, peer, change, undo, reason):
    send(cluster, message := peer.build("earlier", b"order"))
    cluster.run("user", *change.split(), "acme")
    refusal = send(cluster, message)
    cluster.run("user", *undo.split(), "acme")

    assert refusal.status == 403 and reason in refusal.body
    assert DUPLICATE in send(cluster, message).body


def test_a_message_whose_session_is_killed_is_recorded_as_failed_and_can_be_sent_again(cluster, peer):
    message = peer.build("killed", bytes(8 << 20))
    before = metric(cluster, "n1", "received_bytes_total")
    cluster.run("user", "set", "acme", "--upload-rate", "200K")
    # An open session gets a new limit only within a second, or when its user logs in at the same worker.
    cluster.sftp("n1", "pwd", user="acme")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(send, cluster, message)
        wait_for("the storing", lambda: metric(cluster, "n1", "received_bytes_total") > before + 100_000)
        for session in json_of(cluster, "sessions", "list"):
            cluster.run("sessions", "kill", str(session["id"]), check=False)  # an idle one may have just ended
    cluster.run("user", "set", "acme", "--upload-rate", "0")

    (failure,) = wait_for("the record of the failure", lambda: records(cluster, "upload_failed", "killed"))
    assert "the session ended" in failure["outcome"] and failure["size"] == 8 << 20
    assert peer.judge(send(cluster, message)) == "processed"


def test_an_infected_file_is_refused_and_an_inconclusive_scan_is_temporary(cluster, peer, scanner, monkeypatch):
    infected = peer.build("infected.doc", b"a sneeze")
    clean = peer.build("clean.doc", b"order")
    assert b"processed/error" in send(cluster, infected).body
    with monkeypatch.context() as patch:
        patch.setattr(scanner, "finish_request", lambda *_: None)
        assert send(cluster, clean).status == 503

    assert peer.judge(send(cluster, clean)) == "processed"
    assert not records(cluster, "publish", "infected")


def test_a_member_dies_between_the_commit_and_the_mdn(cluster, peer, scanner, tmp_path):
    """The worker is stopped during the scan, so its node commits the message, but no MDN can leave."""
    data = os.urandom(1_500_000) + b"."
    (worker,) = workers_of(cluster.pid("n1"))
    message = peer.build("crash.doc", data)
    scanner.may_answer.wait = lambda _: os.kill(worker, signal.SIGSTOP)
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(send, cluster, message)
        try:
            wait_for("the commit", lambda: records(cluster, "publish", "crash"))
        finally:
            os.kill(worker, signal.SIGKILL)
            cluster.kill("n1")
        assert isinstance(first.exception(), HTTPError)
    cluster.settle(copies=False)

    assert DUPLICATE in send(cluster, message, "n3").body
    assert download(cluster, "crash*", tmp_path) == [data]
    assert not records(cluster, "upload_failed", "crash")
