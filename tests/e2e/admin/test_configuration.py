"""`raftmft export` and `raftmft apply` as people run them: standard error, files beside the document, a terminal."""

import json
import os
import pty
import subprocess

import pytest

from tests.support.suite import forked


@pytest.fixture(scope="module")
def node(module_clusters):
    return module_clusters(1)


def test_apply_reads_secrets_from_relative_paths_and_export_lists_them_as_omitted(node, tmp_path):
    (tmp_path / "seed").write_text("JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP\n")
    (tmp_path / "cluster.yaml").write_text("users: {ann: {totp: {file: seed}}, bob: {totp: {file: absent}}}")
    done = node.run("apply", "-f", str(tmp_path / "cluster.yaml"))
    (warning,) = done.stderr.decode().splitlines()
    assert warning.startswith("warning: user bob is disabled") and done.stdout.endswith(b"2 changes made\n")

    as_json = node.run("export", "-o", "json")
    as_yaml = node.run("export")
    assert json.loads(as_json.stdout)["users"]["ann"] == {"totp": {"file": "secrets/totp/ann"}}
    assert b"not exported: seeds of one-time codes" in as_json.stderr and as_json.stderr == as_yaml.stderr
    assert b"# - seeds of one-time codes" in as_yaml.stdout and b"JBSWY3DP" not in as_yaml.stdout


def test_apply_asks_on_a_terminal_and_otherwise_needs_yes_for_a_loss(node, tmp_path):
    def at_terminal(*words, typed=b""):
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, typed + b"\x04")
            with forked.popen(
                [*forked.RAFTMFT, "apply", "-f", str(file), *words, "--data-dir", node.node("n1")["data_dir"]],
                stdin=terminal,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
            ) as process:
                return process.communicate()[1], process.returncode
        finally:
            os.close(keyboard)
            os.close(terminal)

    file = tmp_path / "cluster.yaml"
    file.write_text("retention: {/demo: {trash_s: 30d}}")
    assert at_terminal() == ("", 0)
    node.sftp("n1", f"put {file} a\nrm a\n")

    file.write_text("retention: {}")
    shown, code = at_terminal("--prune", typed=b"n\n")
    assert code == 130 and shown.index("remove retention of /demo") < shown.index("1 file") < shown.index("[y/N]")
    assert b"/demo" in node.run("retention", "list").stdout
    refused = node.run("apply", "-f", str(file), "--prune", check=False)
    assert refused.returncode == 1 and refused.stderr.endswith(b"to confirm, add --yes\n")
    assert b"/demo" in node.run("retention", "list").stdout
    assert b"will be purged" in node.run("apply", "-f", str(file), "--prune", "--yes").stderr
    assert b"/demo" not in node.run("retention", "list").stdout

    node.run("group", "add", "unlisted")
    file.write_text("groups: {}")
    assert at_terminal("--prune", "--yes") == ("", 0) and b"unlisted" not in node.run("group", "list").stdout


def test_the_schema_needs_no_cluster():
    printed = forked.popen([*forked.RAFTMFT, "apply", "--schema"], stdout=subprocess.PIPE).communicate()[0]
    assert {"users", "rules", "retention"} <= json.loads(printed)["properties"].keys()
