"""The frozen data directory and backups of each release open whole in this version (tests/support/frozen/README.md)."""

import json
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from raftmft.cli.server.dev import free_ports
from raftmft.core.levels import CURRENT
from raftmft.node.host.settings import FILE_NAME, load, render
from tests.support.cluster.harness import RAFTMFT, wait_for
from tests.support.cluster.hosts import Host, port_options
from tests.support.cluster.injection import FAST_SWEEP
from tests.support.cluster.upgrades import agree_in
from tests.support.frozen import FROZEN, RELEASES, cluster
from tests.support.frozen.cluster import frozen_cluster
from tests.support.frozen.reading import PASSWORD, Node, digest, read_digest, unpack
from tests.support.live_files import read_existing

__all__ = ["frozen_cluster"]

CONTENTS = {path.stem: json.loads(path.read_text()) for path in sorted(FROZEN.glob("*.json"))}
MAX_BYTES = 1_000_000
CHANGING = {"sessions", "last_login", "last_address", "last_used", "member", "attempts", "due"}
"""Fields of the admin API that change with use. The backups were made later than the list."""
DEFAULTS = {"default_trash_s"}
"""Fields with a built-in default that a later version has changed."""
WORDING = {"error", "problems", "warnings"}
"""Fields with sentences, which a later version may improve."""
CENTURY_MS = 36_500 * 86_400_000

# Otherwise the partial upload would be deleted, because it is more than a day old.
pytestmark = pytest.mark.timings({"core.fs.partials.EXPIRE_AFTER_MS": CENTURY_MS})


def having(backup):
    return [version for version, contents in CONTENTS.items() if backup in contents["backups"]]


def start(hosts, host, contents, copies=True):
    hosts.start(host)
    if copies:
        hosts.wait_ready(host)
    else:
        hosts.settle(host, copies=False)
    node = Node(hosts, host, contents["host_key"])
    wait_for("the feature level", lambda: node.get("status")["feature_level"] == CURRENT.newest)
    return node


def open_directory(hosts, version):
    unpack(FROZEN / f"{version}.tar.xz", hosts.folder)
    return start(hosts, unpacked_host(hosts), CONTENTS[version])


def unpacked_host(hosts):
    """Gives the unpacked data directory free ports."""
    host = Host("n1", hosts.folder / "data")
    names = ("sftp_port", "peer_port", "gossip_port", "admin_port", "https_port")
    settings = replace(load(host.data_dir), workers=1, **dict(zip(names, free_ports(len(names)), strict=True)))
    if settings.wrap_secret:
        settings = replace(settings, wrap_secret=f"file:{hosts.folder}/wrap.secret")
    (host.data_dir / FILE_NAME).write_text(render(settings))
    return host


def restore(hosts, contents, *source, copies=True):
    """Restores and resumes a cluster, and checks its objects."""
    where = ["--data-dir", str(hosts.folder / "restored"), "--advertise", "127.0.0.1", "--listen", "127.0.0.1"]
    where += ["--name", "restored", *port_options("--https-port")]
    done = hosts.run("restore", *map(str, source), "--passphrase-file", str(hosts.folder / "pass"), *where)
    assert done.returncode == 0, done.stderr.decode()
    node = start(hosts, Host("restored", hosts.folder / "restored"), contents, copies)
    # `resume` holds the waiting event of this rule, so those objects are compared before it.
    of_event = {route: old for route, old in contents["objects"].items() if route.endswith("forward")}
    assert_same_objects(node, contents | {"objects": of_event})
    node.run("resume", "--yes")
    others = {route: old for route, old in contents["objects"].items() if route not in of_event}
    assert_same_objects(node, contents | {"objects": others})
    return node


def stable(value):
    if isinstance(value, dict):
        return {key: stable(inner) for key, inner in value.items() if key not in CHANGING | DEFAULTS | WORDING}
    return list(map(stable, value)) if isinstance(value, list) else value


def only_fields_of(old, new):
    """Returns `new` without the fields that later versions have added."""
    if isinstance(old, dict) and isinstance(new, dict):
        return {key: only_fields_of(old[key], new[key]) for key in old if key in new}
    if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        return list(map(only_fields_of, old, new, strict=False))
    return new


def assert_same_objects(node, contents):
    assert {key: node.get(f"config/{key}")["value"] for key in contents["options"]} == contents["options"]
    for route, old in stable(contents["objects"]).items():
        assert only_fields_of(old, node.get(route)) == old, route
    assert digest(node.run("audit", "export")[: contents["audit"]["bytes"]]) == contents["audit"]["sha256"]
    node.run("audit", "verify")


def assert_same_content(node, contents):
    assert {user: node.files(user) for user in contents["files"]} == contents["files"]
    for path, download in contents["downloads"].items():
        assert digest(node.https("GET", path, *download["login"]).content) == download["sha256"], path


def assert_work_continues(node, contents):
    """Uses the content that no listing shows: a partial upload, versions, the trash and an event."""
    partial = contents["partial"]
    begun = partial["text"].encode()

    async def resume(client):
        async with client.open(partial["path"], "r+b") as file:
            await file.write(b"finished", len(begun))

    node.sftp("ann", resume)
    expected = {partial["path"]: digest(begun + b"finished")}
    for number, (route, sha256) in enumerate(contents["restorable"].items()):
        ((kept,),) = (value for value in node.get(route).values() if isinstance(value, list))
        node.run("file", "restore", kept["path"], "--version", str(kept["version"]), "--to", f"/ann/restored{number}")
        expected[f"/restored{number}"] = sha256
    if event := contents.get("waiting_event"):
        node.run("user", "add", user := event["needs_user"], "--password-stdin", input=PASSWORD.encode())
        node.run("event", "retry", "--rule", event["rule"], "--waiting", "--held")
        copied = wait_for("the event's copy", lambda: node.files(user).get(event["file"]))
        assert copied["sha256"] == contents["files"]["ann"][event["file"]]["sha256"]
    assert_arrive(node, expected)
    assert_accepts_uploads(node, contents)


def assert_accepts_uploads(node, contents):
    """A rule decrypts one upload with its sealed key."""
    node.put("ann", {"/new": b"new content"})
    expected = {"/new": digest(b"new content")}
    if "pgp_sha256" in contents:
        node.put("ann", {"/message.pgp": (node.hosts.folder / "message.pgp").read_bytes()})
        expected["/message"] = contents["pgp_sha256"]
    assert_arrive(node, expected)
    assert "Traceback" not in node.host.log.read_text()


def assert_backups_continue(node):
    """This version adds a snapshot to the release's repository."""
    node.run("backup", "target", "set", "local", "--location", f"{node.hosts.folder}/repository", "--take-over")
    node.run("backup", "run", "local")
    node.run("backup", "verify", "local", "--read-data", "100%")
    snapshots = node.hosts.json(node.host, "backup", "list", "local")["snapshots"]
    assert [snapshot["state"] for snapshot in snapshots] == ["good", "good"]


def assert_arrive(node, expected):
    """Waits until ann has files with these paths and digests."""

    async def digests(client):
        return {path: await read_digest(client, path) for path in expected if await client.exists(path)}

    wait_for(f"the files {expected}", lambda: node.sftp("ann", digests) == expected)


def without_large_files(contents):
    return contents | {"files": contents["files"] | {"bulk": {}}}


@pytest.mark.parametrize("version", RELEASES)
def test_each_release_is_frozen_and_small(version):
    assert version in CONTENTS, "run ./scripts/freeze"
    assert sum((FROZEN / f"{version}.{suffix}").stat().st_size for suffix in ("json", "tar.xz")) < MAX_BYTES


@pytest.mark.parametrize("version", CONTENTS)
def test_a_data_directory_opens_whole(hosts, version):
    contents = CONTENTS[version]
    node = open_directory(hosts, version)
    if version != "0.1.0":  # it had no export
        export = FROZEN / f"exports/{version}.yaml"
        assert hosts.json(node.host, "apply", "-f", str(export), "--prune")["changes"] == []
    assert_same_objects(node, contents)
    assert_same_content(node, contents)
    assert_work_continues(node, contents)
    if batch := contents.get("open_batch"):  # after a restore, it would fail as incomplete
        node.put("ann", {batch["marker"]: b"1 file"})
        assert_arrive(node, {f"/packed{batch['file']}": contents["files"]["ann"][batch["file"]]["sha256"]})


@pytest.mark.timings(FAST_SWEEP, {"node.chunks.sweep.LOOK_EVERY_S": 1.0})
def test_content_of_the_first_release_is_reclaimed_once_it_is_deleted(hosts):
    node = open_directory(hosts, "0.1.0")

    def stored_bytes():
        segments = read_existing((node.host.data_dir / "chunks").glob("*.seg"), Path.stat)
        return sum(stat.st_blocks * 512 for _, stat in segments)

    files = CONTENTS["0.1.0"]["files"]
    before_bytes = stored_bytes()
    node.run("retention", "set", "/bulk", "--trash", "off")
    node.sftp("bulk", lambda client: client.remove("/large"))
    wait_for("the free space", lambda: before_bytes - stored_bytes() > 0.9 * files["bulk"]["/large"]["size"])
    assert node.files("ann") == files["ann"]


def test_a_cluster_of_0_2_0_has_no_record_of_key_exports_and_no_inline_uploads(hosts):
    node = open_directory(hosts, "0.2.0")
    assert node.get("status")["key_export"]["state"] == "unknown"
    assert node.get("config/upload.inline")["value"] == "off"


def test_a_file_that_0_4_0_imported_has_no_source_so_a_sync_needs_any_source_to_remove_it(hosts):
    node = open_directory(hosts, "0.4.0")
    (source := hosts.folder / "source").mkdir()
    (source / "other").write_bytes(b"a sync refuses an empty source")
    words = ("file", "import", str(source), "/ann/old", "--sync", "--yes")
    assert b"use --sync --any-source" in hosts.run(*words, "--data-dir", str(node.host.data_dir)).stdout
    assert hosts.json(node.host, *words, "--any-source")["removed"] == 1


def test_a_gateway_of_0_4_0_stays_enrolled(hosts):
    contents = json.loads((FROZEN / "gateway/0.4.0.json").read_text())
    unpack(FROZEN / "gateway/0.4.0.tar.xz", hosts.folder)
    host = unpacked_host(hosts)
    (sftp_port,) = free_ports(1)
    command = [*RAFTMFT, "gateway", "run", "--data-dir", str(hosts.folder / "gateway"), "--listen", "127.0.0.1"]
    command += ["--member-port", str(cluster.GATEWAY_PORT), "--sftp-port", str(sftp_port)]
    command += ["--https-port", "0", "--ftp-port", "0", "--ftp-implicit-port", "0"]
    with cluster.frozen_ports(hosts), subprocess.Popen(command) as gateway:
        try:
            node = start(hosts, host, contents)
            wanted = {
                "fingerprint": contents["fingerprint"],
                "members": ["n1"],
                "ports": [{"protocol": "sftp", "port": sftp_port}],
            }
            wait_for("the gateway's link", lambda: node.get("gateways")["gateways"][0].items() >= wanted.items())
            node.settings = replace(node.settings, sftp_port=sftp_port)
            assert node.files("ann") == contents["files"]
        finally:
            gateway.kill()


@pytest.mark.parametrize("version", having("repository"))
def test_a_repository_is_restored_whole(hosts, version):
    contents = without_large_files(CONTENTS[version])
    unpack(FROZEN / f"{version}.tar.xz", hosts.folder)
    node = restore(hosts, contents, "--from", hosts.folder / "repository")
    assert_same_content(node, contents)
    assert_work_continues(node, contents)
    assert_backups_continue(node)


@pytest.mark.parametrize("version", having("state.backup"))
def test_a_backup_file_restores_everything_but_the_content_of_files(hosts, version):
    contents = without_large_files(CONTENTS[version])
    unpack(FROZEN / f"{version}.tar.xz", hosts.folder)
    source = (hosts.folder / "state.backup", "--key-export", hosts.folder / "key.export")
    node = restore(hosts, contents, *source, copies=False)
    for user, files in contents["files"].items():
        listed = {path: {key: value for key, value in file.items() if key != "sha256"} for path, file in files.items()}
        assert node.files(user, content=False) == listed
    assert_accepts_uploads(node, contents)


def test_three_killed_members_of_0_3_0_are_upgraded_together(frozen_cluster, hosts):
    contents = cluster.CONTENTS
    members = frozen_cluster.members
    nodes = list(map(frozen_cluster.node, members))
    hosts.start(*members)
    hosts.wait_ready(*members)
    wait_for("the feature level", lambda: all(node.get("status")["feature_level"] == CURRENT.newest for node in nodes))
    hosts.settle(*members)
    wait_for("equal states", lambda: agree_in([member.data_dir for member in members]))
    for node in nodes:
        assert frozen_cluster.acknowledged_files(node.host) == contents["files"], node.host.name
        assert_same_objects(node, contents)
    wait_for(
        "the report of a link that leaves its subdirectory",
        lambda: b"/:partners/bulk/two-outside" in nodes[0].run("file", "list", "--blocked-symlinks"),
    )
    assert_work_continues(nodes[-1], contents)
    assert not [member.name for member in members if "Traceback" in member.log.read_text()]
