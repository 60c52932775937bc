"""Without a trash, what was replaced or removed is gone from the disks of all nodes soon after."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.injection import FAST_SWEEP
from tests.support.cluster.stored_files import MIB, PROMISED_S, on_disk

pytestmark = [pytest.mark.timed, pytest.mark.timings(FAST_SWEEP)]
BIG_MIB = tiers.scaled(12, 24)
FILES = tiers.scaled(40, 200)
FILE_BYTES = tiers.scaled(750_000, 300_000)


def wait_as_promised(what: str, condition: Callable[[], bool]) -> None:
    began = time.monotonic()
    wait_for(what, condition, 2 * PROMISED_S)
    tiers.assert_within(time.monotonic() - began, PROMISED_S, what)


@pytest.mark.soak
def test_space_is_reclaimed_on_every_node_within_two_minutes(cluster: Cluster, tmp_path: Path) -> None:
    cluster.switch_off_trash()
    one, two, _ = cluster.names
    before = max(on_disk(cluster))
    kept = tmp_path / "kept"
    kept.write_bytes(os.urandom(4 * MIB))
    cluster.sftp(one, f"mkdir space\nput {kept} space/kept\n")
    big = tmp_path / "big"
    for _ in range(tiers.scaled(2, 4)):
        big.write_bytes(os.urandom(BIG_MIB * MIB))
        cluster.sftp(two, f"put {big} space/big\n")
    cluster.settle()
    assert min(on_disk(cluster)) >= (4 + BIG_MIB) * MIB
    cluster.sftp(one, "rm space/big\n")
    wait_as_promised("space is back", lambda: max(on_disk(cluster)) <= before + 1.25 * 4 * MIB + 4 * MIB)
    for name in cluster.names:
        cluster.sftp(name, f"get space/kept {tmp_path}/got\n")
        assert (tmp_path / "got").read_bytes() == kept.read_bytes()


def test_space_reclamation_resumes_after_the_node_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    cluster.switch_off_trash()
    one, two, _ = cluster.names
    before = max(on_disk(cluster))
    folder = tmp_path / "many"
    folder.mkdir()
    for number in range(FILES):
        (folder / f"{number:03}").write_bytes(os.urandom(FILE_BYTES))
    replaced = tmp_path / "replaced"
    replaced.write_bytes(os.urandom(8 * MIB))  # more than the tolerance below
    cluster.sftp(one, f"mkdir again\nput -r {folder} again/many\nput {replaced} again/replaced\n")
    cluster.settle()
    full = on_disk(cluster)
    assert min(full) >= FILES * FILE_BYTES
    cluster.sftp(one, f"put {__file__} again/replaced\nrm again/many/??[1-9]\n")
    wait_as_promised(
        "space begins to come back",
        lambda: any(now < then - FILES // 10 * MIB for now, then in zip(on_disk(cluster), full, strict=True)),
    )
    cluster.kill(two)
    cluster.restart(two)
    cluster.wait_ready(two)
    kept_bytes = FILES // 10 * FILE_BYTES
    wait_as_promised("space is back", lambda: max(on_disk(cluster)) <= before + 1.25 * kept_bytes + 4 * MIB)
    (tmp_path / "got").mkdir()
    cluster.sftp(two, f"get -r again/many {tmp_path}/got\n")
    got = {path.name: path.read_bytes() for path in (tmp_path / "got" / "many").iterdir()}
    assert got == {f"{number:03}": (folder / f"{number:03}").read_bytes() for number in range(0, FILES, 10)}
    assert cluster.run("gc", "audit", "--member", "nobody", check=False).returncode == 1
    cluster.run("gc", "rebuild", "--member", one)
    cluster.run("gc", "cancel")
    audited = json.loads(cluster.run("gc", "audit", "-o", "json").stdout)["members"]
    assert [(row["name"], row["disagreements"]) for row in audited if row["audited"]] == [(n, 0) for n in cluster.names]
    wait_for(
        "the queues to be empty",
        lambda: (
            not any(row["queued"] for row in json.loads(cluster.run("gc", "status", "-o", "json").stdout)["members"])
        ),
    )
