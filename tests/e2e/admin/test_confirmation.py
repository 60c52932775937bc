"""Destructive commands print their impact first, ask only at a terminal, and do not disturb scripts."""

import json
import os
import pty
import subprocess

import pytest

from raftmft.cli.common import impact
from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support.command_line import LEAVES
from tests.support.suite import forked

PREVIEWED = {words for words, command in LEAVES.items() if {"dry_run", "yes"} <= {one.name for one in command.params}}


@pytest.fixture(scope="module")
def node(module_clusters):
    return module_clusters(1)


def at_terminal(node, *words, typed=b""):
    """Returns the exit code and standard error. An unexpected question meets the end of input, and aborts."""
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, typed + b"\x04")
        with forked.popen(
            [*forked.RAFTMFT, *words, "--data-dir", node.node("n1")["data_dir"]],
            stdin=terminal,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            shown = process.communicate()[1]
        return process.returncode, shown
    finally:
        os.close(keyboard)
        os.close(terminal)


def folder_with_a_file(node, name, tmp_path):
    (tmp_path / "data").write_bytes(bytes(2048))
    node.run("folder", "add", name)
    node.run("folder", "grant", name, "--user", "demo", "--rights", "all")
    node.sftp("n1", f"put {tmp_path / 'data'} /{name}/a\n")


def exists(node, name):
    return node.run("folder", "show", name, check=False).returncode == 0


def test_a_destructive_command_asks_for_confirmation_on_a_terminal(node, tmp_path):
    folder_with_a_file(node, "asked", tmp_path)
    code, shown = at_terminal(node, "folder", "remove", "asked", "--force", typed=b"n\n")
    assert code == 130 and shown.index("trash: 1 file (2.0 KiB).") < shown.index("[y/N]") and exists(node, "asked")
    assert at_terminal(node, "folder", "revoke", "asked", "--user", "demo", "--yes")[0] == 0
    for command in (("retention", "set", "/:asked", "--delete-after"), ("defaults", "set", "--trash")):
        code, shown = at_terminal(node, *command, "6m")
        assert code == 2 and "months (6mo)" in shown
    code, shown = at_terminal(node, "retention", "set", "/:asked", "--delete-after", "6mo")
    assert code == 0 and "184 days (6 months)" in shown
    assert at_terminal(node, "retention", "remove", "/:asked")[0] == 0
    assert at_terminal(node, "folder", "remove", "asked", "--force", typed=b"y\n")[0] == 0 and not exists(node, "asked")


def test_a_script_is_not_asked_and_gets_json_and_one_line_errors(node, tmp_path):
    folder_with_a_file(node, "scripted", tmp_path)
    refused = node.run("folder", "remove", "scripted", check=False)
    assert refused.returncode == 1 and len(refused.stderr.splitlines()) == 1
    tried = json.loads(node.run("folder", "remove", "scripted", "--force", "--dry-run", "-o", "json").stdout)
    assert tried["losses"][0] == {"kind": "files", "count": 1, "bytes": 2048} and exists(node, "scripted")
    done = node.run("folder", "remove", "scripted", "--force", "-o", "json")
    assert "file restore /:scripted:removed:" in json.loads(done.stdout)["trash"][1]
    assert b"Moves to the trash: 1 file" in done.stderr
    assert not exists(node, "scripted")


def test_every_command_that_removes_something_has_a_preview():
    destroys_nothing = {
        ("ban", "remove"),
        ("audit", "syslog", "remove"),
        ("admin", "oidc", "remove"),
        ("user", "oidc", "remove"),
        ("user-ca", "revoke"),
        ("backup", "target", "remove"),
        ("logo", "remove"),
    }
    removing = {words for words in LEAVES if words[-1] in ("remove", "drop", "revoke")}
    assert removing - destroys_nothing | {("file", "restore"), ("config", "set")} <= PREVIEWED


def test_a_node_without_previews_runs_the_command_but_never_a_dry_run(node):
    client = Client(node.node("n1")["data_dir"], None)
    impact.Preview(client, "table", dry_run=False).confirm("of a later version", "Continue?")
    with pytest.raises(RaftmftError, match="older version"):
        impact.Preview(client, "table", dry_run=True).confirm("of a later version", "Continue?")


def test_an_erasure_needs_a_confirmation_and_names_the_snapshots_that_have_the_file(node, tmp_path):
    folder_with_a_file(node, "scans", tmp_path)
    (tmp_path / "pass").touch(0o600)
    (tmp_path / "pass").write_text("a long passphrase of ours")
    (tmp_path / "far").mkdir()
    options = ("--passphrase-file", str(tmp_path / "pass"), "--schedule", "0 3 1 1 *", "--keep-last", "2")
    node.run("backup", "target", "add", "far", str(tmp_path / "far"), *options)
    node.run("backup", "run", "far")
    erase = ("file", "erase", "/:scans/a", "--reason", "request 17")
    assert b"add --yes" in node.run(*erase, check=False).stderr
    code, shown = at_terminal(node, *erase, typed=b"n\n")
    assert code == 130
    assert "far still has the content in 1 snapshot" in shown and "-01-01, if backups run as scheduled" in shown
    assert at_terminal(node, *erase, typed=b"y\n")[0] == 0
    assert b"Nothing was found at /:scans/a" in node.run(*erase, "--yes").stdout
