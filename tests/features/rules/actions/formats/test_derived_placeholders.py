"""The placeholders for the extension and for formatted dates work in every template, and leave older rules alone."""

import json

import pytest

from raftmft.features.rules import specs
from raftmft.features.rules.actions import bodies
from raftmft.features.rules.actions.base import before_placeholders, fill
from raftmft.features.rules.actions.command import arguments
from raftmft.features.rules.actions.files import target_of
from raftmft.features.rules.actions.push import remote_path
from raftmft.features.rules.drafts import DryRunSealer
from raftmft.features.rules.model import Action
from tests.support.rules.action_world import job

FACTS = {**job().facts, "time": "2026-12-31T23:30:05.000Z"}


@pytest.mark.parametrize(
    ("name", "path"),
    [
        (b"a.tar.GZ", "GZ/x.GZ"),
        (b"README", "_/x"),
        (b".profile", "_/x"),
        (b"a.", "_/x"),
        (b"a.{{user}}", "{{user}}/x.{{user}}"),
    ],
)
def test_any_extension_gives_a_sensible_path(name, path):
    assert target_of("{{ext}}/x.{{ ext }}", job(name).facts) == f"/acme/{path}"
    assert remote_path("{{ext}}/x.{{ ext }}", job(name).facts) == path.encode()


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("{{date@europe/berlin}} {{date}}", "2027-01-01 "),
        ("{{time@Asia/Kolkata}}", "2027-01-01T05:00:05.000+05:30"),
        ("{{ date:%a, %d %b %y %H:%M:%S %z@America/New_York }}", "Thu, 31 Dec 26 18:30:05 -0500"),
        ("{{time:%G-W%V-%u.%j@Etc/GMT-1}}", "2026-W53-5.001"),
    ],
)
def test_the_time_of_the_event_is_formatted(template, text):
    Action("move", {"to": template}).check()
    assert fill(template, FACTS, str) == text


def test_a_date_works_in_every_kind_of_template():
    date = "{{date:%Y/%m %d@Europe/Berlin}}"
    assert target_of(f"/:f/{date}/", FACTS) == "/:f/2027/01 01/a.csv"
    assert remote_path(f"{date}/", FACTS) == b"2027/01 01/a.csv"
    assert before_placeholders(f"/:f/{date}/") == "/:f/"
    assert arguments(f"/bin/x {date} '{date}' {{{{ ext }}}}", FACTS) == ["/bin/x", "2027/01 01", "2027/01 01", "csv"]
    hook = Action("webhook", {"url": f"https://example.com/?{date}", "template": f'"{date}"', "headers": f"A: {date}"})
    hook.check()
    assert hook.kind.describe(hook.options(), FACTS) == 'POST to https://example.com/?2027%2F01%2001: "2027/01 01"'


@pytest.mark.parametrize("text", ["{{date:%Y}}", "{{date:yyyyMMdd@UTC}}", "{{date:%c@UTC}}", "{{DATE:%Y@UTC}}"])
async def test_an_invalid_date_is_literal_and_causes_a_warning(text):
    vault = DryRunSealer(None)
    for action in (Action("move", {"to": text}), Action("webhook", {"url": "https://a.test", "headers": f"A: {text}"})):
        spec = await specs.changed({}, {"on": ["upload"], "actions": [action.line]}, vault)
        assert sum("needs a valid format and a time zone" in line for line in specs.warnings_of(spec, vault)) == 1
    assert arguments(f"/bin/x {text}", FACTS) == ["/bin/x", text]


def test_an_unknown_zone_is_refused():
    with pytest.raises(ValueError, match="no time zone Europe/Bern"):
        Action("move", {"to": "{{date@Europe/Bern}}/"}).check()


def test_the_default_body_keeps_its_keys():
    assert " ".join(json.loads(bodies.body(bodies.OPTIONS, FACTS))) == (
        "event key rule time date index user address member folder path file name stem before size digest detail "
        "protocol sent_name"
    )
