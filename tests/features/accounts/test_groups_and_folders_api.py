"""Groups, folders, documents and managers through the admin API."""

import click
import pytest
import yaml

from raftmft.cli.cluster.apply import read_document
from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.features.accounts.api.sessions import SessionsApi
from raftmft.features.accounts.api.sharing import SharingApi
from raftmft.features.accounts.api.users import UsersApi
from raftmft.node.api.operations import V1, Caller
from raftmft.node.config import proposing
from raftmft.node.keys.vault import Vault
from raftmft.server.admin.documents import DocumentsApi
from tests.support.core.machine_world import key_line
from tests.support.node.api_world import MEMBERS, Client, World

pytestmark = pytest.mark.slow

FILE = f"""
options: {{guess.ban_s: 1h, content.encryption: off}}
folders:
  inbox: {{quota_bytes: 1 GiB}}
groups:
  partners:
    hours: Mon–Fri 8:00-18:00 Europe/Berlin
    managers: [token:eve]
    grants: [{{folder: inbox, at: in/, rights: Drop Box}}]
users:
  no: &usual
    groups: partners
    names: ["*.csv", "!tmp*"]
    expires: 2031-03-01
  007:
    <<: *usual
    enabled: no
    keys: ['from="192.0.2.0/24" {key_line()}']
  müller:
"""


def cluster(folder):
    folder.mkdir(exist_ok=True)
    world = World(folder)
    value = world.value
    world.value = lambda command, **_: value(command)
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest))
    world.ok(c.FeatureRaise(CURRENT.newest))
    return world, client_of(world)


def client_of(world, actor="root", role="admin"):
    async def authenticate(_):
        return Caller(actor, role)

    documents = DocumentsApi(world.state, world, Vault(world.state, world, lambda: bytes(32)))
    client = Client(
        [
            *documents.operations(),
            *(one for area in (UsersApi, SessionsApi, SharingApi) for one in area(world.state, world).operations()),
        ],
        authenticate,
    )
    client.token = "any"
    return client


def body(text, **flags):
    return {"document": read_document(text.encode(), "f"), **flags}


async def apply(client, text=FILE, **flags):
    return (await client.do("POST", f"{V1}/apply", body(text, **flags)))["changes"]


async def test_export_is_the_inverse_of_apply(tmp_path, monkeypatch):
    monkeypatch.setattr(proposing, "PART_BYTES", 100)
    (world, one), (other, two) = cluster(tmp_path / "a"), cluster(tmp_path / "b")
    planned = await apply(one, dry_run=True)
    assert not world.commands and await apply(one) == planned and await apply(one, prune=True) == []
    assert world.machine.catalog.names("user") == ["007", "müller", "no"]
    await one.do("PATCH", f"{V1}/users/no", {"password": "a secret", "note": "x"})
    plain, whole = [yaml.dump(await one.get(f"{V1}/export", hashes=flag)) for flag in ("false", "true")]
    assert await apply(one, plain, prune=True) == []
    assert "argon" not in str([plain, await apply(two, whole), other.machine.audit.query()])
    assert yaml.dump(await two.get(f"{V1}/export", hashes="true")) == whole and "argon" in whole


async def test_apply_describes_each_change_in_words(tmp_path):
    _, client = cluster(tmp_path)
    await apply(client)
    assert await apply(client, "users: {no: {expires: 2031-03-01, max_files: 5}, müller: }", prune=True) == [
        "change user no: groups without partners; max_files from none to 5; names from *.csv,!tmp* to none",
        "remove user 007",
    ]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("user: {}", "no section 'user'"),
        ("users: [a]", "users must consist"),
        ("users: {a/b: }", "user name must have"),
        ("users: {a: {networks: }}", "is empty"),
        ("users: {a: {quota: 1}}", "the fields are"),
        ("users: {a: {password: x}}", "--password-stdin"),
        ("users: {a: {password_hash: secret}}", "password_hash"),
        ("users: {a: {groups: [x]}}", "group x would not exist"),
        ("users: {a: {enabled: maybe}}", "true or false"),
        ("users: {a: {expires: 03/04/2031}}", "can be"),
        ("users: {a: {hours: 8-9 Europe/Bonn}}", "no time zone"),
        ("users: {a: {networks: x.example}}", "host names"),
        ("users: {a: {grants: [{folder: f, rights: fly}]}}", "not a right"),
        ("options: {replicas: 99}", "must be"),
        ("users: {a: {grants: [{folder: f, rights: all, at: /..}]}}", "'..'"),
        ("users: {a: {max_files: -1}}", "whole"),
    ],
)
async def test_a_wrong_document_gets_a_one_line_error_and_changes_nothing(tmp_path, text, says):
    world, client = cluster(tmp_path)
    status, line = await client.refused("POST", f"{V1}/apply", body(f"folders: {{f: }}\n{text}"))
    assert (status, world.commands) == (400, []) and says in line


@pytest.mark.parametrize("text", ["", "users:\n  a:\n  a:\n", "names: *.csv", "a: &a [*a]", "a: !!set {b}"])
def test_a_malformed_document_is_refused(text):
    with pytest.raises(click.UsageError):
        body(text)


async def test_a_rule_for_a_path_goes_to_the_mount_that_the_user_has(tmp_path):
    _, client = cluster(tmp_path)
    await apply(client)
    await client.do("POST", f"{V1}/folders/inbox/grants", {"user": "no", "path": "x", "rights": "none"})
    found = [(await client.get(f"{V1}/users/no/effective", path=path))["rules"] for path in ("in/x/y", "/in/y")]
    assert [(one["rule"], one["rights"], one["groups"]) for (one,) in found] == [
        ("/in/x", [], []),
        ("/in", ["write", "mkdir"], ["partners"]),
    ]


async def test_managers_and_operators_are_limited_to_the_rights_of_their_roles(tmp_path):
    world, client = cluster(tmp_path)
    await apply(client)
    world.ok(c.AdminTokenAdd("eve", "manager", "0" * 64))
    world.login("müller")
    eve = client_of(world, "admin token eve", "manager")
    await eve.do("POST", f"{V1}/users", {"name": "new"})
    assert [user["name"] for user in (await eve.get(f"{V1}/users", limit=2))["users"]] == ["007", "new"]
    assert await eve.get(f"{V1}/sessions") == {"sessions": []}
    assert [
        (await eve.refused("GET", f"{V1}/{route}"))[0]
        for route in ("users/müller", "users/müller/keys", "users/müller/effective", "folders", "export")
    ] == [404] * 3 + [403] * 2
    assert (await client_of(world, role="operator").refused("POST", f"{V1}/apply", body(FILE)))[0] == 403
