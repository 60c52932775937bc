"""Rules send files to an independent AS2 partner, and delete them only after its MDN."""

from __future__ import annotations

import itertools
import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.as2.peers import PYAS2LIB, Peer, Terms, running_peer
from tests.support.as2.setup import IDENTITY, OUR_ID, add_partner, as2_url, enable_as2, introduce, our_certificate
from tests.support.cluster.harness import Cluster, wait_for

pytestmark = pytest.mark.contract(14)

NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Peer]:
    with running_peer(PYAS2LIB, tmp_path_factory.mktemp("peer")) as peer:
        yield peer


@pytest.fixture(scope="module")
def site(module_clusters: Any, peer: Peer) -> Cluster:
    cluster = module_clusters(3)
    enable_as2(cluster)
    introduce(cluster, "acme", peer)
    cluster.run("config", "set", "rules.allowed_hosts", "127.0.0.1")
    return cluster


class Flow:
    """A connection, and a rule that sends and then deletes the files whose names begin with `name`."""

    def __init__(self, cluster: Cluster, url: str, folder: Path) -> None:
        self.cluster = cluster
        self._folder = folder
        self.name = f"flow{next(NUMBERS)}"
        cluster.run("connection", "add", self.name, url, "--as2-partner", "acme")

    def start(self, *before: str, **files: bytes) -> None:
        self.cluster.run(
            "rule",
            "add",
            self.name,
            "--on",
            "upload",
            "--names",
            f"{self.name}.*",
            *before,
            "--do",
            f"push connection={self.name}",
            "--do",
            "delete",
        )
        for suffix, content in files.items():
            (path := self._folder / f"{self.name}.{suffix}").write_bytes(content)
            self.cluster.sftp(self.cluster.names[-1], f"put {path}\n")

    def ask(self, *words: str) -> Any:
        return json.loads(
            self.cluster.run(*words, "-o", "json", check=False, node=self.cluster.running()[0]).stdout or "[]"
        )

    def event(self, state: str) -> dict[str, Any]:
        return wait_for(
            f"a {state} event",
            lambda: [one for one in self.ask("event", "list", "--rule", self.name)[:1] if one["state"] == state],
        )[0]

    def has_file(self) -> bool:
        return self.name in str(self.cluster.sftp(self.cluster.running()[0], "ls\n").stdout)

    def test(self, *options: str) -> dict[str, Any]:
        return self.ask("connection", "test", self.name, *options)


@pytest.fixture
def flow(site: Cluster, peer: Peer, tmp_path: Path) -> Flow:
    peer.received.queue.clear()
    return Flow(site, peer.url, tmp_path)


def message_ids(peer: Peer) -> list[str]:
    return [one.message.header("Message-ID") for one in peer.received.queue]


def test_a_refused_file_is_kept_and_its_retry_is_a_new_message(flow: Flow, peer: Peer) -> None:
    flow.cluster.run("connection", "set", flow.name, "--as2-encryption", "none")
    flow.start(edi=(content := os.urandom(1_200_000)))
    event = flow.event("failed")
    assert "--as2-encryption to what the partner requires" in event["error"] and flow.has_file()
    assert "failed-events" in flow.cluster.attention()[0]

    flow.cluster.run(
        "connection",
        "set",
        flow.name,
        "--as2-encryption",
        "aes256-cbc",
        "--as2-compress",
        "--as2-content-type",
        "application/octet-stream; version=2",
    )
    flow.cluster.run("event", "retry", str(event["id"]))
    flow.event("done")
    first, second = message_ids(peer)
    received = peer.received.queue[-1]
    assert first != second and (received.name, received.content) == (f"{flow.name}.edi", content)
    assert not flow.has_file()


def test_each_file_of_a_batch_is_a_message(flow: Flow, peer: Peer) -> None:
    flow.start("--batch-marker", "*.done", a=b"same", b=b"same", done=b"end")
    flow.event("done")
    assert [one.content for one in peer.received.queue] == [b"same", b"same", b"end"]
    assert len(set(message_ids(peer))) == 3


def test_the_result_of_an_earlier_step_is_sent(flow: Flow, peer: Peer) -> None:
    flow.start("--do", "zip", edi=b"order")
    flow.event("done")
    assert peer.received.get().content.startswith(b"PK")


def test_a_resend_is_a_new_message(flow: Flow, peer: Peer) -> None:
    flow.start(edi=b"order")
    event = flow.event("done")
    flow.cluster.run("transfer", "resend", str(event["facts"]["index"]), "--rule", flow.name)
    wait_for("a new message", lambda: len(set(message_ids(peer))) == 2)


def test_a_moved_push_does_not_repeat_a_confirmed_message(flow: Flow, peer: Peer) -> None:
    push = f"push connection={flow.name}"
    flow.start("--attempts", "1", "--do", push, "--do", "unzip", edi=b"not an archive")
    event = flow.event("failed")
    flow.cluster.run("rule", "set", flow.name, "--do", "copy to=/demo/copy", "--do", f"{push} timeout=1h")
    flow.cluster.run("event", "retry", str(event["id"]))
    assert flow.event("done") and len(message_ids(peer)) == 1


def test_a_push_that_is_redirected_to_another_connection_is_a_new_message(flow: Flow, peer: Peer) -> None:
    flow.cluster.run("connection", "add", "staging", peer.url, "--as2-partner", "acme")
    flow.start("--attempts", "1", "--do", "push connection=staging", "--do", "unzip", edi=b"not an archive")
    event = flow.event("failed")
    flow.cluster.run("rule", "set", flow.name, "--do", f"push connection={flow.name}")
    flow.cluster.run("event", "retry", str(event["id"]))
    assert flow.event("done") and len(set(message_ids(peer))) == 2


def test_tests_and_deliveries_have_the_subject_and_headers_of_the_connection(flow: Flow, peer: Peer) -> None:
    options = ("--as2-subject", "Order {{name}}", "--as2-header", "X-Route: a, b", "--as2-header", "X-Site: 7")
    flow.cluster.run("connection", "set", flow.name, *options)
    assert b"X-Route: a, b; X-Site: 7" in flow.cluster.run("connection", "show", flow.name).stdout
    assert flow.test()["ok"]
    flow.start(edi=b"order")
    flow.event("done")
    assert [(one.message.header("Subject"), one.message.header("X-Route")) for one in peer.received.queue] == [
        ("Order raftmft-test.txt", "a, b"),
        (f"Order {flow.name}.edi", "a, b"),
    ]


def test_a_connection_test_delivers_a_file_only_on_request(flow: Flow, peer: Peer) -> None:
    report = flow.test()
    assert [one["result"] for one in report["steps"]] == ["passed"] * 5 + ["skipped"], report
    assert peer.received.get().error
    assert flow.test("--send-test-file")["ok"] and peer.received.get().name == "raftmft-test.txt"


def test_a_connection_test_delivers_nothing_to_a_partner_that_does_not_know_gcm(
    flow: Flow, peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer, "terms", Terms(signing="", encryption=""))
    flow.cluster.run("connection", "set", flow.name, "--as2-encryption", "aes256-gcm")
    assert flow.test()["ok"] and peer.received.get().error


def test_a_connection_test_fails_without_a_signed_refusal(
    flow: Flow, peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    receive = peer.receive
    monkeypatch.setattr(
        peer,
        "receive",
        lambda message: receive(
            message._replace(
                headers={
                    name: value for name, value in message.headers.items() if not name.endswith("Notification-Options")
                }
            )
        ),
    )
    assert "not signed" in flow.test()["error"]
    flow.cluster.run("connection", "set", flow.name, "--url", peer.mdn_url, "--as2-mdn", "async")
    assert "no MDN" in flow.test()["error"]


def test_a_connection_test_explains_the_mismatches_with_raftmft_as_partner(flow: Flow, peer: Peer) -> None:
    run = flow.cluster.run
    run("as2", "identity", "add", "far", "--id", "FAR", "--bits", "2048")
    add_partner(flow.cluster, "far", "FAR", peer.certificate_file)
    run("connection", "set", flow.name, "--url", as2_url(flow.cluster), "--as2-partner", "far")
    assert (report := flow.test())["failed_step"] == "verify"
    run("connection", "set", flow.name, "--fingerprint", report["presented"])
    assert f"from '{OUR_ID}' to 'FAR'" in flow.test()["error"]
    run(
        "as2",
        "partner",
        "add",
        IDENTITY,
        "--id",
        OUR_ID,
        "--identity",
        "far",
        "--user",
        "far",
        "--certificate-file",
        "-",
        input=our_certificate(flow.cluster).encode(),
    )
    assert flow.test()["failed_step"] == "mdn"
    run(
        "as2",
        "partner",
        "certificate",
        "add",
        "far",
        "--certificate-file",
        "-",
        input=run("as2", "identity", "certificate", "export", "far").stdout,
    )
    assert flow.test()["ok"] and "both sides' certificates" in flow.test("--send-test-file")["error"]
    fingerprint = flow.ask("as2", "identity", "show", "far")["certificates"][0]["fingerprint"]
    run("as2", "partner", "certificate", "activate", "far", fingerprint)

    flow.start("--user", "demo", edi=b"")
    flow.event("done")
    listing = str(flow.cluster.sftp(flow.cluster.names[0], "ls\n", user="far").stdout)
    assert flow.name in listing and "raftmft-test" not in listing


def test_a_job_refuses_the_connection(flow: Flow) -> None:
    refused = flow.cluster.run("job", "add", "in", "--connection", flow.name, "--user", "demo", check=False)
    assert b"AS2 only sends" in refused.stderr


def test_another_member_repeats_the_message_of_one_that_died_before_the_mdn(
    flow: Flow, peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    receive = peer.receive
    has_arrived = threading.Event()
    is_killed = threading.Event()

    def held(message: Any) -> Any:
        has_arrived.set()
        is_killed.wait()
        return receive(message)

    monkeypatch.setattr(peer, "receive", held)
    flow.start(edi=b"order")
    wait_for("the message", has_arrived.is_set)
    flow.cluster.kill(member := flow.event("waiting")["member"])
    is_killed.set()
    flow.event("done")
    first, second = message_ids(peer)
    assert first == second
    flow.cluster.restart(member)
