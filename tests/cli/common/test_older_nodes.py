"""A command that a node's version does not have says so, whereas a missing resource keeps its own error."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftmft.cli.common import client
from raftmft.cli.main import cli

pytestmark = pytest.mark.slow


def error_of(command: str, text: str, monkeypatch: pytest.MonkeyPatch) -> str:
    def call(_: client.Client, method: str, path: str, *body: object, **more: object) -> None:
        raise client._error(404, json.dumps({"error": text.format(path), "code": "not_found"}).encode())

    monkeypatch.setattr(client.Client, "call", call)
    return str(CliRunner().invoke(cli, [*command.split(), "--data-dir", "data"]).exception)


@pytest.mark.parametrize(
    ("command", "says", "knows_the_former_text"),
    [
        ("user invite ann bob", "invites only one user at a time", False),
        ("user refusals", "cannot list refusals", False),
        ("expiring", "cannot list what expires", False),
        ("ftp client-cert list", "cannot accept single certificates", False),
        ("member failures list", "does not record local failures", False),
        ("user restore ann --from nas", "cannot restore from a backup", True),
        ("file restore /ann --as-of 2026-01-01", "cannot restore to a point in time", True),
        ("file import . /ann", "import files", True),
        ("user remove ann --dry-run", "run it on an upgraded node", True),
    ],
)
def test_an_unknown_route_is_explained(
    command: str, says: str, knows_the_former_text: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    assert says in error_of(command, "there is no route {}; see the list", monkeypatch)
    assert error_of(command, "there is no user ann", monkeypatch) == "there is no user ann"
    if knows_the_former_text:
        assert says in error_of(command, "there is no {}; see the list", monkeypatch)
