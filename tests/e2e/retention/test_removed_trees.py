"""Restoring the files of a removed user, and of a deleted directory, with real processes."""

import re
import shlex

import pytest

pytestmark = pytest.mark.slow


def test_the_files_of_a_removed_user_come_back_only_by_the_command_that_the_removal_prints(clusters, tmp_path):
    cluster = clusters(1)
    file = tmp_path / "file"
    file.write_text("content")

    def said(line, check=True):
        done = cluster.run(*shlex.split(line), check=check)
        return (done.stdout + done.stderr).decode()

    uploads = "".join(f"put {file} in/{name}\n" for name in ("a", "a", "b.filepart", "c", "old"))
    cluster.sftp("n1", f"mkdir in\n{uploads}rename in/a in/renamed\nrm in/b.filepart\nrm in/c")
    restoring = said("file restore /demo/in --all")
    assert "1 file restored" in restoring
    assert "1 file that had been moved" in restoring
    assert "1 file with a temporary name" in restoring

    cluster.sftp("n1", "rm in/old")
    assert "Moves to the trash: 2 files" in said("user remove demo --dry-run")
    command, address = re.search(r"run: raftmft (file restore (\S+) .*)", said("user remove demo --yes")).groups()
    assert f"{address}/in/renamed" in said("file trash /demo")
    assert command in said("file restore /demo --all", check=False)
    assert address in said("retention list")
    assert ":removed:" not in said("export")

    said("user add demo")
    restoring = said("file restore /demo --all")
    assert "0 files restored" in restoring
    assert f"see raftmft file trash {address}" in restoring
    assert "2 files restored" in said(command)
    assert re.findall(r"(?m)^file .* (\S+)$", said("file list /demo/in")) == ["c", "renamed"]
    assert "skips 2 files whose destination exists" in said(command)
    assert "/demo/part/c" in said(f"file restore {address}/in --all --to /demo/part -o json")
