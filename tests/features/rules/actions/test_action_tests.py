"""Testing an action contacts its real receiver, with the restrictions of a delivery, and changes no file."""

import json
import os

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.identity.admins.commands import AdminDid
from raftmft.core.settings import ClusterSettings
from raftmft.errors import NoQuorum
from raftmft.features.rules import action_tests
from tests.support.node.api_world import Client, bearer
from tests.support.rules.action_tester import ROUTE, ActionTestWorld
from tests.support.rules.action_world import CA_PEM, serve, server_tls
from tests.support.rules.kafka_broker import Kafka
from tests.support.rules.push_target import HOST, SECOND, remote
from tests.support.rules.smtp_server import Post
from tests.support.rules.webhook_receiver import receiver

pytestmark = pytest.mark.slow

__all__ = ["remote"]


@pytest.fixture
def w(tmp_path_factory):
    return ActionTestWorld(tmp_path_factory.mktemp("state"), commands=("/bin/grep",), command_user=str(os.geteuid()))


async def test_a_webhook_gets_a_signed_message_that_is_marked_and_the_test_is_audited(w, nursery):
    url, got = await receiver(nursery, tls=server_tls())
    options = {"url": f"{url}/private", "secret": "sesame"}
    assert "certificate is not trusted" in (await w.test("webhook", options))["text"]
    assert await w.test("webhook", options | {"ca": CA_PEM}, rule="r") == {
        "ok": True,
        "text": "HTTP 204 OK",
        "host_key": "",
        "member": "n1",
    }
    [(_, headers, body)] = got
    assert headers["raftmft-test"] == "true" and headers["webhook-signature"] and json.loads(body)["event"] == "test"
    assert [type(one) for one in w.commands] == [AdminDid] * 2
    assert w.commands[-1].what.startswith("test of rule r: webhook to ") and "private" not in w.commands[-1].what


async def test_a_stored_secret_is_used_only_for_its_unchanged_action(w, nursery):
    (url, got), (other, got_elsewhere) = await receiver(nursery), await receiver(nursery)
    await w.api.do(
        "POST",
        "/api/v1/rules",
        {"name": "r", "on": ["login"], "actions": [f"webhook url={url} headers='Token: sesame'"]},
    )
    [step] = (await w.api.get("/api/v1/rules/r"))["steps"]
    assert (await w.api.do("POST", ROUTE, {"rule": "r", "step": step}))["ok"] and got[0][1]["token"] == "sesame"
    for body in ({"rule": "r", "step": step | {"options": {"url": other}}}, {"rule": "other", "step": step}):
        assert "enter headers again" in (await w.api.refused("POST", ROUTE, body))[1]
    assert not got_elsewhere and len(got) == 1


async def test_nothing_is_contacted_unless_a_delivery_could_be_and_the_test_is_recorded(w, nursery, monkeypatch):
    url, got = await receiver(nursery)
    body = {"step": {"kind": "webhook", "options": {"url": url}}}
    operator = Client(w.operations, bearer("operator"))
    operator.token = "secret"
    assert (await operator.refused("POST", ROUTE, body))[0] == 403
    with monkeypatch.context() as patch:
        patch.setattr(ClusterSettings, "is_paused", True)
        assert "paused" in (await w.api.refused("POST", ROUTE, body))[1]
    w.trouble = NoQuorum("no quorum")
    assert (await w.api.refused("POST", ROUTE, body))[0] == 503
    w.trouble = None
    w.allow("")
    assert "is a loopback address" in (await w.api.do("POST", ROUTE, body))["text"]
    assert not got


async def test_the_number_and_the_duration_of_tests_are_limited(w, nursery):
    connected, connections = trio.open_memory_channel(action_tests.MAX_RUNNING + 1)

    async def stay_silent(_stream):
        await connected.send(None)
        await trio.sleep_forever()

    options = {"url": f"http://127.0.0.1:{await serve(nursery, stay_silent)}", "timeout": "1d"}
    async with trio.open_nursery() as tests:
        for _ in range(action_tests.MAX_RUNNING):
            tests.start_soon(w.test, "webhook", options)
            await connections.receive()
        assert (await w.api.refused("POST", ROUTE, {"step": {"kind": "webhook", "options": options}}))[0] == 429
        tests.cancel_scope.cancel()
    w.tester.max_test_s = 0.01
    assert "did not finish within 0.01 s" in (await w.test("webhook", options))["text"]


async def test_mails_and_queue_messages_are_marked(w, nursery, listen):
    post = Post(listen)
    broker = Kafka(mechanisms=())
    assert (await w.test("mail", post.options))["text"] == "SMTP 250 OK"
    assert post.got[0]["subject"].startswith("[Test] ")
    assert "550" in (await w.test("mail", post.options | {"to": "550@example.org"}))["text"]
    assert (await w.test("kafka", await broker.start(nursery) | {"template": "{}", "key": ""}))["ok"]
    assert b"raftmft-test" in broker.produced[0]


async def test_only_an_allowed_program_runs_and_gets_the_sample(w):
    assert (await w.test("command", {"run": "/bin/grep -q 'a test by raftmft'"}))["ok"]
    assert "does not allow this program" in (await w.test("command", {"run": "/bin/true"}))["text"]


@pytest.mark.parametrize(
    ("status", "text"),
    [
        ("204 OK", "accepted as clean"),
        ("500 Oh", "not a verdict"),
        ("406 No\r\nContent-Length: 0", "refused the harmless sample"),
    ],
)
async def test_an_inspector_scans_the_sample(w, nursery, status, text):
    url, got = await receiver(nursery, status)
    result = await w.test("http", {"url": url}, inspect=True)
    assert text in result["text"] and result["ok"] == (status == "204 OK") and got[0][2] == action_tests.SAMPLE


async def test_a_push_shows_an_unknown_host_key_and_then_logs_in_without_writing(w, remote):
    (remote.root / "raftmft-test.txt").write_bytes(b"theirs")
    for pin in ("", SECOND.get_fingerprint()):
        result = await w.test("push", remote.options | {"host_key": pin})
        assert (result["ok"], result["host_key"], remote.connection) == (False, HOST.get_fingerprint(), None)
    options = remote.options | {"host_key": result["host_key"], "overwrite": "yes"}
    assert (await w.test("push", options))["text"].endswith("logged in as u; the home directory exists")
    assert "is not a directory" in (await w.test("push", options | {"to": "raftmft-test.txt/"}))["text"]
    assert remote.files() == {"raftmft-test.txt": b"theirs"}


async def test_a_file_action_checks_its_target(w):
    w.ok(c.UserAdd("ann"))
    texts = {
        "/ann/": "/ann exists",
        "/ann/new/{{date}}/": "/ann/new will be created",
        "/:f/{{user}}/": "no folder f",
        "/{{user}}/done/": "depends on the event",
        "done/": "/raftmft-test/done/raftmft-test.txt",
    }
    for to, text in texts.items():
        result = await w.test("move", {"to": to})
        assert text in result["text"] and result["ok"] == (":f" not in to)
    assert {type(one) for one in w.commands} == {AdminDid}
    assert "no receiver or target" in (await w.api.refused("POST", ROUTE, {"step": {"kind": "delete"}}))[1]
