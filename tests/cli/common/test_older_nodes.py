"""A command that a node's version does not have says so, whereas a missing resource keeps its own error."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from raftmft import __version__
from raftmft.cli.common import client
from raftmft.cli.main import cli

pytestmark = pytest.mark.slow


def error_of(command: str, text: str, monkeypatch: pytest.MonkeyPatch) -> str:
    def call(_: client.Client, method: str, path: str, *body: object, **more: object) -> None:
        raise client._error(404, json.dumps({"error": text.format(path), "code": "not_found"}).encode())

    monkeypatch.setattr(client.Client, "call", call)
    return str(CliRunner().invoke(cli, [*command.split(), "--data-dir", "data"]).exception)


@pytest.mark.parametrize("command", ["expiring", "user remove ann --dry-run"])
def test_an_unknown_route_is_explained(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "use an upgraded node" in error_of(command, "there is no route {}; see the list", monkeypatch)
    assert error_of(command, "there is no user ann", monkeypatch) == "there is no user ann"


def failure_of_status(node_version: str, monkeypatch: pytest.MonkeyPatch) -> BaseException | None:
    """Runs `status` against a node whose answers have no other field than its version."""
    monkeypatch.setattr(client.Client, "call", lambda *_, **__: {"version": node_version})
    return CliRunner().invoke(cli, ["status", "--data-dir", "data"]).exception


def test_a_missing_field_is_explained_if_the_node_runs_another_version(monkeypatch: pytest.MonkeyPatch) -> None:
    assert f"runs raftmft 9.0.0, whose answer {__version__} cannot read" in str(failure_of_status("9.0.0", monkeypatch))


def test_a_missing_field_of_the_same_version_is_not_blamed_on_the_version(monkeypatch: pytest.MonkeyPatch) -> None:
    assert isinstance(failure_of_status(__version__, monkeypatch), KeyError)
