"""The events of plan.py. Each function starts one, and returns what ends it unless the cluster must do that itself."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from raftmft.node.host.settings import load
from tests.soaks.health.site import Site
from tests.support.cluster.host_faults import FOREVER_S
from tests.support.cluster.hosts import port_options

Ending = Callable[[], None]
DAY_S = 86_400
SLOW_SYNC_S = 3.0
LOSS_PERCENT = 5
WRONG_CLOCK_S = 15.0
"""How long the nodes run with wrong clocks, unless all renew their certificates sooner."""


def _assign_role(site: Site, name: str, leads: bool) -> None:
    if leads:
        site.make_leader(name)
    elif site.status(name).get("leader") == name:
        site.make_leader(next(other for other in site.names if other not in site.affected))


def slow_disk(site: Site, name: str, *, leads: bool, delay_s: float) -> Ending:
    _assign_role(site, name, leads)
    faults = site.faults(name)
    under = site.rng.choice((None, None, "raft", "chunks"))
    faults.slow_syncs(delay_s, under)
    site.impaired.add(name)
    site.wait(f"a sync at {name}", lambda: faults.delayed_syncs)
    site.report(f"{name} waits for its syncs under {under or 'all directories'}")
    return faults.release_syncs


def lossy_links(site: Site, name: str) -> Ending:
    site.faults(name).lose_packets(LOSS_PERCENT)
    return partial(site.faults(name).lose_packets, 0)


def reverted_member(site: Site, name: str) -> None:
    """Mostly a follower, because only a leader that stays in office remembers what the member has acknowledged."""
    _assign_role(site, name, leads=site.rng.random() < 0.2)
    site.snapshot(name)
    site.wait_for_uploads()
    site.switch_off(name)
    site.revert(name)
    site.switch_on(name)


def reverted_majority(site: Site, _: str) -> None:
    """The majority starts a second history. The recovery keeps the first, which has the acknowledged files."""
    reverted = site.rng.sample(site.names, len(site.names) // 2 + 1)
    intact = [name for name in site.names if name not in reverted]
    for name in reverted:
        site.snapshot(name)
    site.wait_for_uploads()
    site.stop_clients()
    site.settle()
    site.switch_off(*site.names)
    for name in reverted:
        site.revert(name)
    site.switch_on(*reverted)
    changes = "".join(f"-mkdir fork{number}\n" for number in range(site.rng.choice((1, 100)))) + "cd fork0\n"
    site.wait("the reverted majority to serve", lambda: site.sftp(reverted[0], changes, check=False).returncode == 0)
    site.switch_on(*intact)
    for name in (reverted[0], intact[0]):
        site.wait(f"status and the log of {name} to name the recovery", partial(_names_recovery, site, name), 60)
    site.report(f"the fork is reported; recovering from {intact[0]}")
    _recover(site, intact[0])
    site.start_clients()


def _names_recovery(site: Site, name: str) -> bool:
    status = site.status(name)
    return status.get("verdict") != "ok" and all(
        "raftmft recover" in text for text in (json.dumps(status), site.log(name))
    )


def _recover(site: Site, survivor: str) -> None:
    site.switch_off(*site.names, by=signal.SIGTERM)
    site.run_at(survivor, "recover", "--i-accept-data-loss", site.about["name"])
    site.switch_on(survivor)
    site.wait_ready(survivor)
    for name in sorted(site.switched_off):
        site.join(name, survivor, "--replace")
        site.switch_on(name)
    site.wait_until_ok()
    for former in site.folder.glob("*/former-*"):  # as `status` advises; the other history has no files to extract
        shutil.rmtree(former)


def _add_host(site: Site) -> str:
    name = f"n{len(site.names) + 1}"
    site.about["nodes"].append({"name": name, "data_dir": str(site.folder / name)})
    site.switched_off.add(name)
    site.faults(name).shift_clock(site.clock_offset_s)
    return name


def join(site: Site, _: str) -> None:
    name = _add_host(site)
    site.join(name, site.names[0], "--name", name, "--advertise", "127.0.0.1", "--listen", "127.0.0.1", *port_options())
    port = load(site.folder / name).sftp_port
    site.node(name)["sftp"] = f"127.0.0.1:{port}"
    with open(site.about["known_hosts"], "a") as known_hosts:
        print(f"[127.0.0.1]:{port} {site.about['host_key']}", file=known_hosts)
    site.switch_on(name)


def clone(site: Site, original: str) -> None:
    """A copy of a running host starts on other ports. It must exit, and the original must keep its identity."""
    name = _add_host(site)
    key = site.folder / original / "keys/node.crt"
    before = site.pid(original), key.read_bytes()
    settings = site.snapshot(original).rename(site.folder / name) / "raftmft.toml"
    ports = iter(port_options("--https-port", "--ftp-port")[1::2])
    settings.write_text(
        re.sub(r"(?m)^(\w+_port) = [1-9]\d*", lambda found: f"{found[1]} = {next(ports)}", settings.read_text())
    )
    assert "clone" in _refusal(site, name), "the clone has exited for another reason"
    assert (site.pid(original), key.read_bytes()) == before, f"the clone has displaced {original}"
    site.discard(name)


def _refusal(site: Site, name: str) -> str:
    """Starts a node that must refuse to run, and returns its last message."""
    node = site.start_node(name)
    site.wait(f"{name} to refuse to run", node.poll, 60)
    site.report(message := site.log(name).splitlines()[-1])
    return message


def clocks_ahead(site: Site, _: str) -> None:
    """The hosts boot with wrong clocks, because a running node checks its certificate only once a minute."""

    def certificates() -> set[bytes]:
        return {(site.folder / name / "keys/node.crt").read_bytes() for name in site.names}

    correct_s = site.clock_offset_s
    before = certificates()
    _boot_later(site, site.rng.choice((70, 400)))
    site.wait("the nodes to start", lambda: all(map(site.status, site.names)))
    until = time.monotonic() + WRONG_CLOCK_S
    site.wait("renewals", lambda: not before & certificates() or time.monotonic() > until)
    site.report(f"{len(certificates() - before)} members have renewed; correcting the clocks")
    site.set_clocks(correct_s)
    if site.rng.choice((True, False)):
        _boot_later(site, 0)
    site.wait_for_uploads()


def switched_off(site: Site, _: str) -> None:
    _boot_later(site, site.rng.choice((100, 1000, 4000)))
    site.wait_for_uploads()


def _boot_later(site: Site, days: int) -> None:
    site.report(f"all hosts boot {days} days later")
    site.switch_off(*site.names)
    site.set_clocks(site.clock_offset_s + days * DAY_S)
    site.switch_on(*site.names)


def _boot_without_content(site: Site, name: str) -> str:
    site.switch_off(name)
    chunks = site.folder / name / "chunks"
    shutil.rmtree(site.folder / f"{name}.disk", ignore_errors=True)
    chunks.rename(site.folder / f"{name}.disk")
    chunks.mkdir(0o700)
    message = _refusal(site, name)
    assert str(chunks) in message, "the refusal does not name the content directory"
    return message


def unmounted_disk(site: Site, name: str) -> Ending:
    def mount() -> None:
        (site.folder / f"{name}.disk").replace(site.folder / name / "chunks")  # fails if the node has written there
        site.switch_on(name)

    _boot_without_content(site, name)
    return mount


def replaced_disk(site: Site, name: str) -> None:
    assert "raftmft replace-disk" in _boot_without_content(site, name), "the refusal does not name the command"
    site.run_at(name, "replace-disk")
    site.switch_on(name)


def damaged(site: Site, name: str, *, files: str) -> None:
    """Flips a bit in the name of an acknowledged file, wherever these files contain it, and restarts the node."""
    position = site.rng.choice((0, -1))
    by = site.rng.choice((signal.SIGTERM, signal.SIGKILL))
    site.wait(
        f"an upload in {files} of {name}",
        lambda: any(
            _flip((site.folder / name).glob(files), site.load.acknowledged[at].name.encode()) for at in (position, -1)
        ),
    )
    site.switch_off(name, by=by)
    site.switch_on(name)


def _flip(paths: Iterable[Path], text: bytes) -> int:
    """Returns the number of flipped bits. The times of the files stay, as they do when a disk fails."""
    flips = 0
    for path in paths:
        with open(path, "r+b") as file:
            for found in re.finditer(re.escape(text), file.read()):
                before = path.stat()
                os.pwrite(file.fileno(), bytes([text[0] ^ 1]), found.start())
                os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
                flips += 1
    return flips


START: dict[str, Callable[[Site, str], Ending | None]] = {
    "reverted-majority": reverted_majority,
    "clocks-ahead": clocks_ahead,
    "switched-off": switched_off,
    "clone": clone,
    "join": join,
    "lossy-links": lossy_links,
    "replaced-disk": replaced_disk,
    "unmounted-disk": unmounted_disk,
    "reverted-member": reverted_member,
    "damaged-log": partial(damaged, files="raft/journal.*[0-9]"),
    "damaged-state": partial(damaged, files="state/state.db*"),
    "slow-follower": partial(slow_disk, leads=False, delay_s=SLOW_SYNC_S),
    "hung-follower": partial(slow_disk, leads=False, delay_s=FOREVER_S),
    "slow-leader": partial(slow_disk, leads=True, delay_s=SLOW_SYNC_S),
    "hung-leader": partial(slow_disk, leads=True, delay_s=FOREVER_S),
}
