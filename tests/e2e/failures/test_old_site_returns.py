"""Members that `raftmft recover` has given up stop serving and keep their files. With real processes."""

from __future__ import annotations

import json
import os
import shutil
import signal
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from raftmft.node.host.settings import FILE_NAME, load, render
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import add_user, get, put, put_everywhere, recover, three
from tests.support.cluster.hosts import Host, Hosts, port_options
from tests.support.manual.fences import Terminal, labelled_blocks

STOPPED = "this member has stopped serving"


def reasons(hosts: Hosts, host: Host) -> str:
    """Returns the reasons why `status` fails, if it does."""
    done = hosts.run("status", "-o", "json", "--data-dir", str(host.data_dir))
    return "; ".join(json.loads(done.stdout)["reasons"]) if done.returncode in (3, 4) else ""


def by_id(members: list[Host]) -> list[Host]:
    """No member normally dials the last one."""
    return sorted(members, key=lambda host: json.loads((host.data_dir / "seed.json").read_text())["me"])


def await_stop(hosts: Hosts, host: Host) -> None:
    wait_for("the restart", lambda: host.log.read_text().count(STOPPED) >= 2 and STOPPED in reasons(hosts, host), 60)
    status = json.loads(hosts.run("status", "-o", "json", "--data-dir", str(host.data_dir)).stdout)
    assert len(status["reasons"]) == 1 and not status["under_replicated_note"], "other advice would mislead"
    with pytest.raises(ConnectionRefusedError):
        put(host, "refused", b"")


def copy_with_other_ports(host: Host, folder: Path) -> Host:
    shutil.copytree(host.data_dir, folder)
    words = port_options()
    ports = {name[2:].replace("-", "_"): int(port) for name, port in zip(words[::2], words[1::2], strict=True)}
    (folder / FILE_NAME).write_text(render(replace(load(folder), **ports)))
    return Host(host.name, folder)


def test_a_serving_old_site_stops_and_its_files_can_be_extracted(hosts: Hosts, tmp_path: Path) -> None:
    old, other, survivor = by_id(three(hosts))
    for host in (old, other, survivor):
        hosts.end(host, signal.SIGKILL)
    recover(hosts, survivor)
    hosts.start(survivor)
    hosts.wait_ready(survivor)
    hosts.json(survivor, "cert", "renew")
    hosts.end(survivor)
    hosts.start(old, other)
    hosts.wait_ready(old, other)
    only_there = {"large": os.urandom(3 << 20), "small": b"in the Raft log"}
    for name, data in only_there.items():
        put(old, name, data)

    hosts.start(survivor)
    for host in (old, other):
        await_stop(hosts, host)
    wait_for("the report", lambda: reasons(hosts, survivor).count("without serving clients") == 2)
    assert f"former member {old.name} was given up" in survivor.log.read_text()

    hosts.end(old, signal.SIGKILL)
    settings = old.data_dir / FILE_NAME
    settings.write_text("# rack 7\n" + settings.read_text())
    joined = hosts.run_join(old.name, hosts.token(survivor), "--replace")
    assert b"will be kept" in joined.stderr and b"former-" in joined.stdout and "# rack 7" in settings.read_text()
    hosts.start(old)
    wait_for("every member to report it", lambda: f"former member {other.name}" in reasons(hosts, old), 60)
    hosts.end(other)
    wait_for("the report to end", lambda: "former member" not in reasons(hosts, survivor))
    wait_for("the sweep", lambda: hosts.json(survivor, "status")["reclaimable_bytes"] >= 3 << 20, 60)
    assert "former-content" in str(hosts.json(survivor, "status")["attention"])

    for host in (old, survivor):
        hosts.end(host)
    (former,) = old.data_dir.glob("former-*")
    (old.data_dir / "former-20260101T000000Z").mkdir()  # as after an earlier recovery
    terminal = Terminal(
        tmp_path,
        {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        absent=dict.fromkeys(("systemctl stop raftmft", "systemctl start raftmft"), "the node is stopped"),
        replaced={"/var/lib/raftmft": str(old.data_dir)},
    )
    pid_file = tmp_path / "old/node.pid"
    try:
        printed = {label: terminal.run(block) for label, block in labelled_blocks("docs/recovery/old-site.md").items()}
        wait_for("the spare node to end", lambda: not pid_file.exists())
    finally:
        with suppress(OSError):
            os.kill(int(pid_file.read_text()), signal.SIGKILL)
    for name, data in only_there.items():
        assert name in printed["list"] and (tmp_path / "files/ann" / name).read_bytes() == data

    hosts.start(old, survivor)
    hosts.wait_ready(old, survivor)
    segments = [old.data_dir / "chunks" / name for name in (former / "segments").read_text().split()]
    assert sum(path.stat().st_blocks * 512 for path in segments if path.exists()) >= 3 << 20
    for folder in old.data_dir.glob("former-*"):
        shutil.rmtree(folder)
    wait_for("the space", lambda: not any(path.exists() for path in segments), 60)
    wait_for("the reminder to end", lambda: "former-content" not in str(hosts.json(survivor, "status")["attention"]))


def test_a_stopped_witness_stops_the_others_until_one_of_them_is_recovered(hosts: Hosts) -> None:
    old = hosts.init("a", "--name", "a")
    hosts.start(old)
    hosts.wait_ready(old)
    survivor = hosts.join("b", hosts.token(old))
    witness = hosts.join("w", hosts.token(old, "--mode", "witness"))
    add_user(hosts, old, "ann")
    hosts.start(survivor, witness)
    hosts.settle(old, survivor, witness)
    put_everywhere(hosts, old, "kept", b"content")
    for host in (old, witness, survivor):
        hosts.end(host, signal.SIGKILL)
    recover(hosts, survivor)
    hosts.start(survivor, witness)
    await_stop(hosts, witness)
    for host in (survivor, witness):
        hosts.end(host, signal.SIGKILL)

    hosts.start(witness, old)
    await_stop(hosts, old)

    for host in (old, witness):
        hosts.end(host)
    recover(hosts, old)
    hosts.start(old, survivor)
    hosts.wait_ready(old)
    wait_for("the report", lambda: "may serve clients" in reasons(hosts, old))
    assert get(old, "kept") == b"content"


@pytest.mark.parametrize("is_at_same_address", [False, True])
def test_a_rehearsal_is_only_reported(hosts: Hosts, tmp_path: Path, is_at_same_address: bool) -> None:
    original, *production = by_id(three(hosts))
    hosts.end(original)
    if is_at_same_address:
        copy = Host(original.name, shutil.copytree(original.data_dir, tmp_path / "copy"))
        recover(hosts, copy, "--although-others-answer")
    else:
        copy = copy_with_other_ports(original, tmp_path / "copy")
        for host in production:  # as if the copy were isolated
            hosts.end(host)
        recover(hosts, copy)
        hosts.start(*production)
        hosts.wait_ready(*production)
    hosts.start(copy)
    wait_for("the reports", lambda: all("or a copy of it" in reasons(hosts, host) for host in production), 60)
    hosts.end(copy)
    hosts.start(original)
    wait_for("their end", lambda: not any("recover" in reasons(hosts, host) for host in production))
    hosts.wait_ready(original, *production)
    put(production[0], "after", b"the rehearsal")
