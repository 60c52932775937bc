"""The audit commands over the real routes, and the syslog sender before a receiver that fails."""

import json
import ssl
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from ipaddress import ip_address
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner
from cryptography.x509 import IPAddress

from raftmft.cli.audit.audit import audit
from raftmft.cli.common import client
from raftmft.cluster.certificates import issue_member, make_authority, sign_server
from raftmft.core import commands as c
from raftmft.core.audit.formats import cef_line
from raftmft.core.levels import CURRENT
from raftmft.core.manifest import EMPTY
from raftmft.errors import RaftmftError
from raftmft.features.audit import syslog
from raftmft.features.audit.api import AuditApi
from raftmft.features.audit.evidence_api import EvidenceApi
from raftmft.features.audit.reading import AuditReader
from raftmft.node.keys.vault import Vault
from raftmft.server.admin.documents import DocumentsApi
from raftmft.text.amounts import moment_of
from tests.support.node.api_world import MEMBERS, Client, World
from tests.support.partners.server_only import server_only
from tests.support.steady_clock import GUARD_S, steady_clock  # noqa: F401

pytestmark = pytest.mark.slow

SYSLOG = "/api/v1/audit/syslog"


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = World(tmp_path)
    value = world.value
    world.value = lambda command, **_: value(command)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest))
    world.ok(c.FeatureRaise(CURRENT.newest))
    world.ok(c.UserAdd("=ann"))
    read(world, "=ann", b"a")
    world.parts = (
        world.state,
        world,
        AuditReader(world.machine.path, None),
        Vault(world.state, world, lambda: bytes(32)),
    )
    world.api = Client(
        [
            *AuditApi(*world.parts[:3]).operations(),
            *EvidenceApi(*world.parts).operations(),
            *DocumentsApi(*world.parts[:2], world.parts[3]).operations(),
        ]
    )

    def call(_, method, path, body=None, **__):
        answer = trio.run(world.api.ask, method, path, body)
        if answer.status != 200:
            raise RaftmftError(answer.json["error"])
        return answer.json

    monkeypatch.setattr(client.Client, "call", call)
    return world


def read(world, user, *path):
    """Puts a file and reads it three times; the ends share one index."""
    session = world.login(user)
    upload = world.ok(c.BeginUpload(session, path, truncate=True))["upload"]
    world.ok(c.Publish(session, upload, EMPTY, world.machine.settings.placement))
    world.ok(c.ReadEnd(tuple((session, world.ok(c.OpenRead(session, path))["open"], 0, True) for _ in range(3))))


def run(line, into=None):
    done = CliRunner().invoke(audit, line, env={"RAFTMFT_DATA_DIR": "."}, catch_exceptions=False, standalone_mode=False)
    assert not done.return_value
    if into:
        Path(into).write_text(done.stdout)
    return done


@pytest.mark.parametrize("begin", ["", "--after 0"])
def test_query_prints_the_options_for_the_next_page_until_the_last(world, begin):
    pages = [run(f"query -o json --limit 2 {begin}")]
    while pages[-1].stderr:
        assert "continue with" in pages[-1].stderr
        pages.append(run("query -o json --limit 2 " + pages[-1].stderr.partition("continue with")[2]))
    assert "".join(page.stdout for page in (pages if begin else pages[::-1])) == run("query -o json").stdout


def test_the_word_yesterday_is_parsed_as_a_date():
    assert moment_of("Yesterday", datetime(2027, 3, 1, 8, tzinfo=UTC), back=True) == datetime(2027, 2, 28, tzinfo=UTC)


def test_names_are_escaped_in_csv_and_cef_exports(world):
    table = run("export --format csv").stdout
    assert table.startswith('\ufeff"index"') and '"\'=ann"' in table and '"=ann' not in table
    assert r" act=login suser=\=ann " in run("export --format cef").stdout
    assert r"suser=a\\\n b\=c " in cef_line({**world.machine.audit.query()[0], "user": "a\\\n b=c"}, "1")
    assert run("export --since 1h").stdout == ""


def test_a_proof_verifies_only_if_unmodified_and_with_its_signing_key(world):
    (record,) = world.machine.audit.query(kind="publish")
    run("key", "key")
    proof = run(f"prove {record['index']}", "proof").stdout
    assert '"path":"/a"' in run("verify --proof proof --key key").stdout
    assert not any(one["hash"] in proof for one in world.machine.audit.query())
    for old, new in (
        ("=ann", "bob"),
        ('"test"', '"other"'),
        ('"left"', '"right"'),
        ('"kind"', '"more":1,"kind"'),
        (proof, "[]"),
        (proof, "{"),
    ):
        Path("bad").write_text(proof.replace(old, new))
        with pytest.raises(RaftmftError):
            run("verify --proof bad --key key")
    run("key --renew", "key")
    with pytest.raises(RaftmftError, match="another key"):
        run("verify --proof proof --key key")
    with pytest.raises(RaftmftError, match="no audit record"):
        run("prove 9999")


def test_a_checkpoint_verifies_later_logs_but_not_a_shorter_one(world):
    run("export --file short")
    run("key", "key")
    run("checkpoint", "signed")
    read(world, "=ann", b"b")
    run("export --file long")
    for source in ("", "--file long"):
        assert "it begins with" in run(f"verify {source} --checkpoint signed --key key").stdout
    with pytest.raises(RaftmftError, match="does not begin"):
        run("verify --file short --checkpoint signed --key key")


def test_the_access_report_lists_permitted_and_actual_readers_of_a_folder(world):
    def grants(rights, path="/"):
        return {"grants": [{"folder": "f", "at": "/in", "path": path, "rights": rights}]}

    trio.run(
        world.api.do,
        "POST",
        "/api/v1/apply",
        {
            "document": {
                "folders": {"f": {}},
                "groups": {"g": grants("read-only")},
                "users": {
                    "bob": grants("all"),
                    "cy": {"groups": ["g"], **grants("none", "/x")},
                    "di": grants("drop-box"),
                },
            }
        },
    )
    read(world, "bob", b"in", b"a")
    world.ok(c.UserRemove("bob"))
    assert [list(one.values())[:6] for one in json.loads(run("access f -o json").stdout)["users"]] == [
        ["bob", "removed", [], [], [], 3],
        ["cy", "enabled", ["/"], ["/x"], ["g"], 0],
    ]
    assert "bob" not in run("access /:f --since 1h").stdout
    with pytest.raises(RaftmftError, match="no folder"):
        run("access g")


@asynccontextmanager
async def receiving(world, ways, name="127.0.0.1", has_usage=True):
    """The messages that a receiver keeps, which treats its connections in these ways and later ones in the last."""
    pauses = dict.fromkeys(("round_s", "look_s", "leads_s", "first_retry_s"), 0.01)
    authority = make_authority("logs")
    kept = []
    ways = list(ways)
    own = issue_member(authority, "client")
    certificate = own.certificate if has_usage else server_only(own.certificate, authority.key)
    Path("server.pem").write_bytes(sign_server(authority, own.key, [IPAddress(ip_address(name))]) + own.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("server.pem")
    context.load_verify_locations(cadata=authority.certificate.decode())
    context.verify_mode = ssl.CERT_REQUIRED

    async def serve(tcp):
        way = ways.pop(0) if ways[1:] else ways[0]
        stream = trio.SSLStream(tcp, context, server_side=True)
        if way == "away":
            return
        with suppress(trio.BrokenResourceError):
            await stream.do_handshake()
            if way == "unread":
                await trio.lowlevel.wait_readable(tcp.socket)
                return
            data = b"".join([part async for part in stream])
            while data and way != "crashes":
                length, _, data = data.partition(b" ")
                kept.append(data[: int(length)].decode())
                data = data[int(length) :]
            if way == "answers":
                await stream.aclose()

    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
        for leads in (lambda: True, lambda: False):
            nursery.start_soon(syslog.Sender(*world.parts, leads, **pauses).run)
        await world.api.do(
            "PUT",
            SYSLOG,
            {
                "address": f"127.0.0.1:{listener.socket.getsockname()[1]}",
                "ca": authority.certificate.decode(),
                "identity": (certificate + own.key).decode(),
                "after": 0,
            },
        )
        yield kept
        nursery.cancel_scope.cancel()


async def shown(world, condition):
    with trio.fail_after(GUARD_S):
        while not condition(told := await world.api.get(SYSLOG)):
            await trio.sleep(0.01)
    return told


@pytest.mark.parametrize("ways", ["answers", "closes", "away away answers", "unread closes", "crashes away closes"])
async def test_syslog_gets_every_record(world, ways):
    async with receiving(world, ways.split()) as kept:
        for name in ("bob", "cy"):
            world.ok(c.UserAdd(name))
            told = await shown(world, lambda told: told["sent_index"] == told["last_index"])
    assert kept[0].startswith("<110>1 2023-11-14T22:13:20.000Z test raftmft - admin - {") and not told["error"]
    assert [json.loads(message.split(" ", 7)[7]) for message in kept] == world.machine.audit.query()


async def test_syslog_names_a_client_certificate_without_the_usage(world):
    async with receiving(world, ["answers"], has_usage=False):
        told = await shown(world, lambda told: told["error"] or told["sent_index"])
    assert "lacks the usage clientAuth" in told["error"] and not told["sent_index"]


async def test_syslog_sends_nothing_to_another_name_and_says_why(world):
    async with receiving(world, ["answers"], "192.0.2.1") as kept:
        told = await shown(world, lambda told: told["error"])
        assert "mismatch" in told["error"] and not told["sent_index"] and not kept
        assert (await world.api.do("DELETE", SYSLOG))["address"] is None
    good = {"address": told["address"], "ca": make_authority("logs").certificate.decode()}
    for bad in ({"ca": ""}, {"ca": "ü"}, {"address": "x"}, {"identity": "x"}, {"after": 9999}):
        assert (await world.api.refused("PUT", SYSLOG, good | bad))[0] == 400
