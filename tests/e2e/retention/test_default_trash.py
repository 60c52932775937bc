"""The default trash with real processes."""

import re

import pytest

from raftmft.core.retention.enforcement.default_trash import TREES_AT_ONCE
from tests.support.cluster.harness import wait_for

pytestmark = pytest.mark.slow


def test_a_default_reaches_all_trees_and_is_enforced_after_the_leader_is_killed(clusters, tmp_path):
    cluster = clusters(3)
    file = tmp_path / "folders.yaml"
    # Folders precede homes in the pass, so its first step does not reach the user.
    file.write_text("folders:\n" + "".join(f"  f{number}: {{}}\n" for number in range(2 * TREES_AT_ONCE)))
    cluster.run("apply", "-f", str(file))
    cluster.run("config", "set", "trash.default_s", "1s")
    killed = cluster.leader()
    survivor = next(name for name in cluster.names if name != killed)
    cluster.kill(killed)
    cluster.leader()

    def is_purged_on_time():
        """Until the pass has reached the home, its files get the built-in period."""
        cluster.sftp(survivor, f"put {file} a\nrm a", check=False)
        records = cluster.audit("--kind", "retention", node=survivor)
        return any(re.fullmatch(r"purged version \d+", one["outcome"]) for one in records)

    wait_for("the purge", is_purged_on_time)


def test_a_default_limit_is_previewed_and_spares_what_an_administrator_has_removed(clusters, tmp_path):
    cluster = clusters(1)
    file = tmp_path / "options.yaml"
    file.write_text("options: {trash.default_max_bytes: 50}\n")
    cluster.sftp("n1", f"put {file} removed")
    cluster.run("file", "remove", "/demo/removed")
    cluster.run("defaults", "set", "--trash", "30d")
    cluster.sftp("n1", f"put {file} a\nrm a\nput {file} b\nrm b")
    for command in (("apply", "-f", str(file)), ("config", "set", "trash.default_max_bytes", "50")):
        preview = cluster.run(*command, "--dry-run", check=False)
        assert (
            b"/demo: 1 file (39 B) in the trash or kept as versions will be purged" in preview.stdout + preview.stderr
        )
    cluster.run("config", "set", "trash.default_max_bytes", "50", "--yes")
    cluster.run("retention", "set", "/demo", "--versions", "0")  # starts a round now instead of within a minute
    wait_for("the purge", lambda: b"/demo/a" not in cluster.run("file", "trash", "/demo").stdout)
    trash = cluster.run("file", "trash", "/demo").stdout
    assert b"/demo/b" in trash and b"/demo/removed" in trash
