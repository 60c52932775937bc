"""The parts of raftmft dev that need no running node."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from raftmft.cli.server import dev
from raftmft.cli.server.dev import DevCluster, _Stop
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host import jsonfile
from raftmft.node.host.settings import load

pytestmark = pytest.mark.slow


class ReadyNode:
    """An admin API on which every request succeeds. The members are healthy, but a backup is overdue."""

    def __init__(self, *_: object) -> None: ...

    def call(self, *_: object) -> bool:
        return True

    def get(self, *_: object) -> dict[str, object]:
        return {
            "verdict": "degraded",
            "availability": "ok",
            "members": [],
            "ca": "a certificate",
            "host_keys": [{"line": "ssh-ed25519 A", "state": "current"}],
        }


def test_settings_may_be_edited_once_cluster_json_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = DevCluster(tmp_path / "d")
    cluster.prepare(2, 1, 2)
    write_file = dev.write_file

    def write_and_edit(path: Path, content: bytes) -> None:
        write_file(path, content)
        if path.name == "cluster.json":
            (tmp_path / "d" / "n1" / "raftmft.toml").write_bytes(b"")  # as an editor leaves it for a moment

    monkeypatch.setattr(dev, "write_file", write_and_edit)
    monkeypatch.setattr(dev, "Client", ReadyNode)
    monkeypatch.setattr(dev.signal, "signal", lambda *_: None)
    cluster.announce(_Stop())
    assert "2 nodes ready" in capsys.readouterr().out
    cluster.stop()  # nor does it keep nodes from being stopped
    assert not (tmp_path / "d" / "cluster.json").exists()


def test_a_problem_of_the_configuration_does_not_prevent_a_restart() -> None:
    assert dev._all_alive(ReadyNode())


def test_the_password_cannot_be_mistaken_for_an_option(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hyphen = b"\xf8"  # in URL-safe Base64
    monkeypatch.setattr(dev.secrets, "token_bytes", lambda size: hyphen + os.urandom(size - 1))
    cluster = DevCluster(tmp_path)
    cluster.prepare(1, 1, 1)
    cluster.stop()
    assert jsonfile.read(tmp_path / dev.PLAN, dev.PLAN_KIND, dev.PLAN_FORMAT)["password"].isalnum()


def test_a_refused_directory_keeps_its_own_cluster_json(tmp_path: Path) -> None:
    for name in ("cluster.json", "notes.txt"):
        (tmp_path / name).touch()
    with pytest.raises(ConfigError, match="is not empty"):
        DevCluster(tmp_path).prepare(1, 1, 1)
    assert (tmp_path / "cluster.json").exists()


def test_example_is_refused_for_another_cluster_and_changes_nothing(tmp_path: Path) -> None:
    plan = jsonfile.render(dev.PLAN_KIND, dev.PLAN_FORMAT, {"nodes": ["n1"], "password": "secret"})
    files = {dev.PLAN: plan, "cluster.json": b"{}"}
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    with pytest.raises(ConfigError, match="--example would change; give an empty or new --dir"):
        DevCluster(tmp_path).prepare(1, 1, 1, example=True)
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == files


def test_openssh_reads_the_config_whatever_the_folder_is_called(tmp_path: Path) -> None:
    folder = tmp_path / "100% of ours"
    nodes = [{"name": "n1", "sftp": "127.0.0.1:1201"}, {"name": "n2", "sftp": "127.0.0.1:1202"}]
    user = {"name": "demo", "key": str(folder / "demo.key")}
    (tmp_path / "config").write_text(
        dev._ssh_config({"nodes": nodes, "users": [user], "known_hosts": str(folder / "known_hosts")})
    )
    done = subprocess.run(
        ["ssh", "-G", "-F", str(tmp_path / "config"), "n2"], capture_output=True, text=True, check=True
    )
    read = dict(line.split(" ", 1) for line in done.stdout.splitlines())
    assert (read["hostname"], read["port"], read["user"]) == ("127.0.0.1", "1202", "demo")
    assert read["identityfile"].replace("%%", "%") == user["key"]
    assert read["userknownhostsfile"].replace("%%", "%") == str(folder / "known_hosts")


def test_a_range_with_just_enough_free_ports_is_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    (port,) = dev.free_ports(1)
    monkeypatch.setenv(dev.PORTS_VARIABLE, f"{port}-{port + 1}")
    assert dev.free_ports(1) == [port]
    with pytest.raises(RaftmftError, match="only 1 of 2 ports"):
        dev.free_ports(2)


def ports_of(cluster: DevCluster) -> set[int]:
    settings = load(cluster.folder / "n1")
    return {getattr(settings, key) for key in dev.PORT_KEYS}


@pytest.fixture
def few_ports(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """Limits the choice to the ports of two nodes, which are free whatever else runs on this machine."""
    low, _ = dev.port_range()
    ports = set(range(low, low + 2 * dev.PORTS_PER_NODE))
    monkeypatch.setenv(dev.PORTS_VARIABLE, f"{low}-{low + len(ports)}")
    monkeypatch.setattr(dev, "is_free", lambda _: True)
    return ports


def test_clusters_that_have_not_bound_their_ports_yet_get_different_ones(tmp_path: Path, few_ports: set[int]) -> None:
    first = DevCluster(tmp_path / "first")
    second = DevCluster(tmp_path / "second")
    first.prepare(1, 1, 1)
    second.prepare(1, 1, 1)
    assert ports_of(first) | ports_of(second) == few_ports
    with pytest.raises(RaftmftError, match="only 0 of 1 ports"):
        dev.free_ports(1)
    first.stop()
    second.stop()
    assert set(dev.free_ports(len(few_ports))) == few_ports


def test_a_restarted_cluster_keeps_its_ports_from_a_new_one(
    tmp_path: Path, few_ports: set[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = DevCluster(tmp_path / "d")
    cluster.prepare(1, 1, 1)
    cluster.stop()
    restarted = DevCluster(cluster.folder)
    restarted.prepare(1, 1, 1)
    monkeypatch.setattr(dev, "python_command", lambda *_: ["true"])  # a node that has not bound its ports
    restarted.start()
    assert set(dev.free_ports(dev.PORTS_PER_NODE)) == few_ports - ports_of(restarted)
    restarted.stop()
