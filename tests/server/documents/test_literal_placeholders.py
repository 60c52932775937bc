"""A placeholder that would be taken literally is refused in new grants, rules and jobs, and reported in stored ones."""

from pathlib import Path

import pytest
import trio

from raftmft.features.accounts.placeholder_monitor import PlaceholderMonitor
from raftmft.node.api.operations import V1
from raftmft.server.features import FEATURES
from raftmft.text import placeholders
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

SITE = """
folders: {outbox: {}}
groups: {partners: {grants: [{folder: outbox, subdirectory: "/%(grant)s", rights: all}]}}
users: {acme: {groups: [partners]}, new: {}}
connections: {bank: {url: "ftpes://us@bank.example/", password: {file: password}}}
rules: {sort: {on: [upload], actions: ["copy to=/:outbox/%(rule)s/"]}}
jobs: {fetch: {connection: bank, user: acme, to: "/%(job)s"}}
"""
RIGHT = {"grant": "{user}", "rule": "{{user}}", "job": "in"}
EMPTY_SECTIONS = "options: {}\ndirectories: {}\nuser_cas: {}\nbans: {}\n"
OLD_EXPORT = SITE % (RIGHT | dict.fromkeys(("grant", "rule", "job"), "%username%")) + EMPTY_SECTIONS


@pytest.mark.parametrize(
    "text",
    [
        *("{user}", "{User}", "{username}", "{user_name}", "{{user}}", "{{ .Username }}", "{{.Name}}", "${user}"),
        *("$USER", "$(user)", "%u", "%U", "%user", "%username%", "%USER.LOGIN%", "%{user}", "<user>", "[username]"),
        *("${transfer:UserName}", "%(username)s", "$env:USERNAME"),
    ],
)
def test_the_spellings_of_a_user_name_are_recognized(text: str) -> None:
    assert list(placeholders.in_path(f"/partners/{text}/in")) == [(text, "user")]


@pytest.mark.parametrize(
    "name",
    [
        *("100%", "50%up", "5% and 10%", "C$", "$RECYCLE.BIN", "US$ prices", "caf%C3%A9s%20x", "a%20user%20b"),
        *("[old]", "<draft>", "{3F2504E0-4F89-11D3-9A0C-0305E82C3301}", "user", "10%-20%", "%u00e9"),
        *("[Partner] Acme", "Acme [Account]", "5%VAT%incl", "{A1B2C3D4}"),
    ],
)
def test_ordinary_names_are_not_placeholders(name: str) -> None:
    assert not list(placeholders.in_path(f"/{name}/in"))


def cluster_in(folder: Path) -> Cluster:
    cluster = Cluster(folder)
    cluster.provide("password", "sesame")
    return cluster


@pytest.fixture
async def site(tmp_path: Path) -> Cluster:
    site = cluster_in(tmp_path / "site")
    await site.apply_file(SITE % RIGHT)
    return site


def grant(**fields: str) -> tuple[str, str, dict]:
    return "POST", "/folders/outbox/grants", {"user": "new", "rights": "all"} | fields


def rule(*actions: str, **fields: str) -> tuple[str, str, dict]:
    return "POST", "/rules", {"name": "new", "on": ["upload"], "actions": list(actions) or ["delete"]} | fields


async def test_each_request_is_refused_with_the_right_spelling(site: Cluster) -> None:
    for (method, path, body), advice in [
        (grant(subdirectory="%username%"), "write {user}"),
        (grant(subdirectory="${user}"), "write {user}"),
        (grant(subdirectory="{{user}}"), "/{user}"),
        (grant(at="/{user}"), "the subdirectory /{user}"),
        (grant(path="/%u"), "the subdirectory /{user}"),
        (("POST", "/users", {"name": "other", "start_directory": "/home/$USER"}), "write {user}"),
        (("PATCH", "/groups/partners", {"start_directory": "/%u"}), "write {user}"),
        (rule("move to=/:outbox/{user}/"), "write {{user}}"),
        (rule("move to=/:outbox/{{username}}/"), "write {{user}}"),
        (rule("copy to=/:outbox/%Y%m%d/"), "write {{date}}"),
        (rule("push connection=bank to=/in/[OrigName]"), "write {{name}}"),
        (rule("webhook url=https://example.com/in?u={{.Name}}"), "write {{user}}"),
        (rule("copy to=/:outbox/${date:yyyy-MM-dd}/"), "use a placeholder like"),
        (rule(names="{user}_*.csv"), "write * for"),
        (rule(path="/:outbox/%u"), "a relative path"),
        (("PATCH", "/jobs/fetch", {"to": "/{user}"}), "the user's name itself"),
        (("PATCH", "/jobs/fetch", {"from": "out/%DATE%"}), "a fixed directory"),
    ]:
        assert advice in (await site.api.refused(method, V1 + path, body))[1]


async def test_encoded_urls_markup_and_shell_variables_are_accepted(site: Cluster) -> None:
    method, path, body = rule(
        "webhook url=https://example.com/caf%C3%A9s%20x type=text/xml template='<user>{{user}}</user>'",
        "command run='/bin/sh -c \"echo ${USER} $name; date +%u\"'",
        "copy to=/:outbox/100%/{{date:%Y%m%d@UTC}}/",
    )
    assert "literally" not in str(await site.do(method, path, **body))


async def test_a_date_without_a_zone_gets_only_its_own_warning(site: Cluster) -> None:
    method, path, body = rule("copy to=/:outbox/{{date:%Y%m%d}}/")
    (warning,) = (await site.do(method, path, **body))["warnings"]
    assert "a date needs a valid format and a time zone" in warning


@pytest.mark.parametrize("item", ["grant", "rule", "job"])
async def test_apply_refuses_a_new_one_even_in_an_edited_export(site: Cluster, tmp_path: Path, item: str) -> None:
    text = SITE % (RIGHT | {item: "%username%"})
    assert "taken literally" in await cluster_in(tmp_path / "empty").refusal(text)
    assert "taken literally" in await site.refusal(text + EMPTY_SECTIONS)


async def test_stored_ones_are_restored_and_reported_and_can_be_edited(tmp_path: Path) -> None:
    old = cluster_in(tmp_path / "old")
    await old.apply_file(OLD_EXPORT)
    site = cluster_in(tmp_path / "restored")
    site.provide("secrets/connections/bank.password", "sesame")
    export = await old.export()
    assert str((await site.apply_file(export))["warnings"]).count("taken literally") == 3
    assert (await site.apply_file(export))["changes"] == []
    for method, path, body in [
        ("POST", "/folders/outbox/grants", {"user": "acme", "path": "/drafts", "rights": "none"}),
        ("POST", "/groups/partners/members", {"users": ["new"]}),
        ("PATCH", "/rules/sort", {"enabled": False}),
        ("GET", "/rules/sort", {}),
        ("PATCH", "/jobs/fetch", {"enabled": False}),
        ("GET", "/jobs/fetch", {}),
    ]:
        assert "taken literally" in str((await site.do(method, path, **body))["warnings"])


async def test_the_status_reports_stored_ones_until_they_are_corrected(tmp_path: Path, monkeypatch) -> None:
    searched, results = trio.open_memory_channel(100)
    monkeypatch.setattr("raftmft.features.accounts.placeholder_monitor.note_run", lambda: searched.send_nowait(None))
    site = cluster_in(tmp_path)
    await site.apply_file(OLD_EXPORT)
    monitor = PlaceholderMonitor(site.state, FEATURES)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.run)
        await results.receive()
        (entry,) = monitor.attention()
        assert (entry.count, entry.command) == (3, "raftmft group show partners")
        assert "write {user}" in entry.text
        await site.apply_file(SITE % RIGHT)
        while list(monitor.attention()):
            await results.receive()
        nursery.cancel_scope.cancel()
