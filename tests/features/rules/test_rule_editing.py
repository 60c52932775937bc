"""What the rule editor needs from a node: descriptions of the options, structured actions, and checks of drafts."""

import shlex

import pytest

from raftmft.cli.rules.rule import rule as rule_commands
from raftmft.core.rules.triggers import TRIGGERS
from raftmft.features.rules import schema, specs
from raftmft.features.rules.actions import forms
from raftmft.features.rules.actions.base import PLACEHOLDERS
from raftmft.features.rules.actions.push import NO_PIN
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.model import KINDS, Action
from raftmft.node.keys.vault import Vault
from tests.support.node.api_world import Client, World
from tests.support.rules.action_samples import LINES

pytestmark = pytest.mark.slow

RULES = "/api/v1/rules"
CHECK = "/api/v1/rule-check"
HOOK = "webhook url=https://example.com/in"


@pytest.fixture
def w(tmp_path):
    world = World(tmp_path)
    world.rise()
    world.vault = Vault(world.state, world, lambda: bytes(32))
    world.api = Client(RulesApi(world.state, world, world.vault, None).operations())
    return world


async def added(w, *lines, **fields):
    await w.api.do("POST", RULES, {"name": "r", "on": ["upload"], "actions": list(lines), **fields})
    return await w.api.get(f"{RULES}/r")


def stored(w, option):
    return [specs.opened(action, w.vault)[2].get(option) for action in w.machine.rules.all["r"].spec["actions"]]


@pytest.mark.parametrize("name", KINDS)
def test_every_option_is_described_for_the_form(name):
    kind = KINDS[name]
    assert kind.form and kind.form.title and kind.form.summary
    assert kind.form.inputs.keys() == kind.options.keys()
    assert bool(kind.form.test) == bool(kind.options), "an action that has settings needs a test"
    for option, one in kind.form.inputs.items():
        default = kind.options[option]
        assert one.label and one.help.endswith("."), option
        assert (one.control == forms.FLAG) == (default in ("yes", "no")) or one.choices, option
        assert (one.control == forms.CHOICE) == bool(one.choices) and default in (one.choices or [default]), option
        assert one.has_placeholders or "{{" not in f"{default}{one.example}", option
        assert default is not None or not one.is_advanced, option


def test_every_trigger_and_placeholder_is_explained():
    assert set(TRIGGERS) <= schema.TRIGGER_HELP.keys() and list(schema.PLACEHOLDER_HELP) == list(PLACEHOLDERS)


@pytest.mark.parametrize("name", KINDS)
async def test_sending_the_steps_of_a_rule_back_changes_nothing(w, name):
    line, fields = LINES[name]
    rule = await added(w, line, **fields)
    before = w.machine.rules.all["r"].spec
    assert "sesame" not in str(rule)
    await w.api.do("PATCH", f"{RULES}/r", {"steps": rule["steps"], "version": rule["version"]})
    assert w.machine.rules.all["r"].spec == before


async def test_secrets_follow_their_actions_when_equal_lines_are_reordered_and_removed(w):
    first, second, third = (await added(w, *(f"{HOOK} secret={word}" for word in ("one", "two", "three"))))["steps"]
    assert first | {"stored": 2} == second and first["secrets"] == ["secret"] and "secret" not in first["options"]
    await w.api.do("PATCH", f"{RULES}/r", {"steps": [third, {"kind": "delete"}, first]})
    assert stored(w, "secret") == ["three", None, "one"]


@pytest.mark.parametrize(
    "change",
    [
        {"options": {"url": "https://other.example.com/in"}},
        {"stored": 2},
        {"stored": 0},
        {"stored": 99},
        {"options": {"url": "https://example.com/in", "timeout": "9s"}},
        {"options": {"url": "https://example.com/in", "proxy": "http://other.example.com:1"}, "secrets": ["headers"]},
        {"options": {"url": "https://example.com/in", "proxy": "HIDDEN"}, "secrets": ["headers"]},
        {"secrets": ["headers"]},
    ],
)
async def test_a_stored_secret_is_not_kept_if_anything_else_of_its_action_changes(w, change):
    step, _ = (await added(w, f"{HOOK} headers='A: b' proxy=http://proxy.example.com:1", "delete"))["steps"]
    status, text = await w.api.refused("PATCH", f"{RULES}/r", {"steps": [step | change]})
    assert status == 400 and "again, because a stored secret is kept only" in text
    [error] = (await w.api.do("POST", CHECK, {"name": "r", "steps": [step | change]}))["errors"]
    assert (error["step"], error["field"]) == (1, "headers")


@pytest.mark.parametrize("text", ["@/etc/hostname", "@env:HOME", "HIDDEN", 'it\'s "a" $(b)\n\\'])
async def test_the_values_of_a_step_are_literal(w, text):
    options = {"url": "https://example.com/in", "secret": text, "template": text, "type": "text/plain"}
    await w.api.do("POST", RULES, {"name": "r", "on": ["login"], "steps": [{"kind": "webhook", "options": options}]})
    assert stored(w, "secret") == stored(w, "template") == [text]


@pytest.mark.parametrize(
    "step",
    [
        {},
        {"kind": "fly"},
        {"kind": ["delete"]},
        {"kind": "delete", "options": []},
        {"kind": "delete", "stored": "1"},
        {"kind": "move", "options": {"to": 1}},
        {"kind": "move", "options": {"to=a b": "c"}},
        {"kind": "delete", "x": 1},
        {"kind": "move", "secrets": ["to"]},
        {"kind": "delete", "secrets": "a"},
        "delete",
    ],
)
async def test_a_malformed_step_is_refused(w, step):
    assert (await w.api.refused("POST", RULES, {"name": "r", "on": ["upload"], "steps": [step]}))[0] == 400


async def test_a_change_of_an_outdated_version_is_refused(w):
    version = (await added(w, "delete"))["version"]
    await w.api.do("PATCH", f"{RULES}/r", {"note": "first", "version": version})
    assert (await w.api.refused("PATCH", f"{RULES}/r", {"note": "second", "version": version}))[0] == 409
    assert w.machine.rules.all["r"].spec["note"] == "first"


def hook(**options):
    return {"steps": [{"kind": "delete"}, {"kind": "webhook", "options": {"url": "https://example.com/", **options}}]}


def mail(**options):
    return {"steps": [{"kind": "mail", "options": {"server": "s", "from": "a@b", "to": "c@d", **options}}]}


@pytest.mark.parametrize(
    ("draft", "causes"),
    [
        (hook(url=""), [(2, "url")]),
        (hook(url="ftp://x"), [(2, "url")]),
        (hook(secret="whsec_!"), [(2, "secret")]),
        (hook(headers="Host: x"), [(2, "headers")]),
        (hook(template="{{nmae}}"), [(2, "template")]),
        (hook(timeout="soon"), [(2, "timeout")]),
        (hook(ca="x"), [(2, "ca")]),
        (hook(proxy="x"), [(2, "proxy")]),
        (hook(file="result"), [(2, "file")]),
        (mail(to="x"), [(1, "to")]),
        (mail(**{"from": "x"}), [(1, "from")]),
        (mail(user="u"), [(1, "user")]),
        ({"steps": [{"kind": "command", "options": {"run": "ls"}}]}, [(1, "run")]),
        ({"name": "a/b"}, [(0, "name")]),
        ({"on": []}, [(0, "on")]),
        ({"steps": []}, [(0, "steps")]),
        ({"on": ["login"]}, [(1, "")]),
        ({"min_bytes": 2, "max_bytes": 1}, [(0, "min_bytes")]),
        (
            {"folders": ["f"], "networks": "x", "schedule": "61 * * * *", **hook(url="")},
            [(0, "folders"), (0, "networks"), (0, "schedule"), (2, "url")],
        ),
    ],
)
async def test_each_error_of_a_draft_names_its_cause(w, draft, causes):
    body = {"name": "r", "new": True, "on": ["upload"], "steps": [{"kind": "delete"}], **draft}
    assert [(one["step"], one["field"]) for one in (await w.api.do("POST", CHECK, body))["errors"]] == causes


@pytest.mark.parametrize(
    ("line", "faults"),
    [
        ("webhook url=https://h/", "headers=A:{{nmae}} type=x template=x proxy=socks5://h:1"),
        ("http url=https://h/", "url=x headers=x ca=x"),
        ("icap url=icap://h/s", "url=x ca=x"),
        ("report server=s from=a@b to=c@d partner=p", "tls=x server=/ ca=x partner={{user}} period=x zone=x"),
        (f"push server=s user=u host_key={NO_PIN} password=p", "server=/ temporary=x to=.. host_key=x key=x"),
        ("amqp server=s user=u password=p exchange=e", "server=/ tls=x ca=x exchange=! exchange="),
        ("kafka server=s topic=t", "server=s,/ user=u topic=! mechanism=x"),
        ("move to=a/ exists=fail", "to=.. exists=x overwrite=yes"),
        ("unzip", "limit=x limit=0 entries=0 encoding=x"),
        ("decrypt key=x", "mdc=x key=x"),
        ("convert from_record=80", "from=x charset=x from_record=x newline=x newline=nl record=5"),
    ],
)
async def test_an_error_of_an_action_names_its_option(w, line, faults):
    kind, given = Action.parse(line)
    wrong = [fault.split("=") for fault in faults.split()]
    steps = [{"kind": kind, "options": {**given, option: value}} for option, value in wrong]
    checked = await w.api.do("POST", CHECK, {"name": "r", "new": True, "on": ["upload"], "steps": steps})
    assert [one["field"] for one in checked["errors"]] == [option for option, _ in wrong]


async def test_a_check_commits_nothing_and_gives_the_next_run_and_a_command_without_secrets(w):
    step = {"kind": "webhook", "options": {"url": "https://example.com/?a='\" b", "secret": "sesame"}}
    checked = await w.api.do(
        "POST",
        CHECK,
        {
            "name": "it's",
            "new": True,
            "on": ["schedule"],
            "enabled": False,
            "schedule": "30 6 * * * Asia/Tokyo",
            "attempts": 3,
            "steps": [step],
        },
    )
    assert not checked["errors"] and not w.commands and "sesame" not in str(checked)
    assert "T21:30:00" in checked["next_run"] and "does not begin with whsec_" in checked["warnings"][0]
    _, verb, *words = shlex.split(checked["command"])
    given = rule_commands.commands[verb].make_context(verb, words).params
    assert (verb, given["name"], given["enabled"], given["attempts"]) == ("add", "it's", False, 3)
    assert shlex.split(given["actions"][0]) == ["webhook", "url=https://example.com/?a='\" b", "secret=@FILE"]
