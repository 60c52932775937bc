"""Promise 3 of docs/contract.md: the clients that people use, each through every scenario that it has verbs for: it
works at one node, and another client sees the outcome at another. The two are different users, and meet in a shared
folder. tests/e2e/clients holds the clients.

The suite runs a round trip with each client, and each further scenario at least once. `./scripts/soak clients` runs and
prints the whole matrix.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.clients.base import Client
from tests.support.clients.languages import (
    Library,
)
from tests.support.clients.scenarios import (
    CLERK,
    CLIENTS,
    LIBRARIES,
    MIB,
    ODD_NAME,
    PARTNER,
    SCENARIOS,
    Place,
    doors,
    drop_box,
    judge,
    names,
    old_keys,
    overwrite,
    password,
    patterns,
    resume_download,
    resume_upload,
    round_trip,
    shared_cluster,
    tree,
)
from tests.support.cluster.harness import Cluster

__all__ = ["shared_cluster", "old_keys"]


FURTHER_IN_SUITE = {
    "sftp": (overwrite, names, patterns, resume_download),
    "scp -O": (tree, patterns),
    "pscp -scp": (tree,),
    "dropbear": (password,),
    "rclone": (drop_box,),
    "curl": (resume_upload,),
    "psftp": (names,),
    "libssh": (names,),
}
"""The scenarios that the suite runs besides the round trip, which stands in for `upload` and `download`: each with
the clients that are peculiar in it, or else with OpenSSH.
"""


def matrix() -> Iterator[object]:
    """Each client with each scenario that it has the verbs for."""
    for client in (*CLIENTS, *LIBRARIES):
        in_suite = (round_trip, *FURTHER_IN_SUITE.get(client.name, ())) if client in CLIENTS else ()
        for scenario, verbs in SCENARIOS.items():
            if not client.lacks(*verbs):
                yield pytest.param(
                    client,
                    scenario,
                    id=f"{client.name}-{scenario.__name__}",
                    marks=() if scenario in in_suite else pytest.mark.soak,
                )


@pytest.fixture(scope="module")
def shared_folder(shared_cluster: Cluster, old_keys: None) -> None:
    """Two users with the demo user's keys and password."""
    demo = json.loads(shared_cluster.run("export", "--with-hashes", "-o", "json").stdout)["users"]["demo"]
    whole = {"folder": "table", "at": "/shared", "rights": "all"}
    shared_cluster.run(
        "apply",
        "-f",
        "-",
        input=json.dumps(
            {
                "folders": {"table": {}},
                "users": {
                    CLERK: {**demo, "grants": [whole]},
                    PARTNER: {**demo, "grants": [whole, {**whole, "path": "/drop", "rights": "drop-box"}]},
                },
            }
        ).encode(),
    )
    shared_cluster.sftp("n1", "mkdir /shared/drop\n", user=CLERK)


@pytest.mark.parametrize("client", LIBRARIES, ids=lambda client: client.name)
@pytest.mark.usefixtures("old_keys")
def test_library(shared_cluster: Cluster, tmp_path: Path, client: Library) -> None:
    """Puts, overwrites, gets, lists, renames and removes: by key in a relayed session, then by password in another."""
    if client.missing():
        pytest.skip(client.missing())
    place = Place(doors(shared_cluster, tmp_path), f"/library {client.name}", tmp_path)
    one, two, three = place.doors
    remote = f"{place.remote}/{ODD_NAME}"
    large = place.file("large", 2 * MIB + 7)
    small = place.file("small", 99)
    told = client.do(
        one,
        ("put", large, remote),
        ("put", small, f"{place.remote}/small"),
        ("get", remote, tmp_path / "back"),
        ("names", place.remote),
    )
    assert (tmp_path / "back").read_bytes() == place.seen(two, remote).read_bytes() == large.read_bytes()
    assert set(told) - {".", ".."} == {ODD_NAME, "small"}
    told = client.do(
        three,
        ("put", small, remote),
        ("get", remote, tmp_path / "again"),
        ("remove", remote),
        ("rename", f"{place.remote}/small", f"{place.remote}/renamed"),
        ("names", place.remote),
        by_password=True,
    )
    assert (tmp_path / "again").read_bytes() == small.read_bytes()
    assert set(told) - {".", ".."} == {"renamed"} == judge.names(one, place.remote)


@pytest.mark.parametrize(("client", "scenario"), list(matrix()))
@pytest.mark.usefixtures("shared_folder")
def test_client(
    shared_cluster: Cluster, tmp_path: Path, client: Client, scenario: Callable[[Client, Place], None]
) -> None:
    if client.missing():
        pytest.skip(client.missing())
    own = tmp_path / "client"
    own.mkdir()
    place = Place(
        [replace(door, user=PARTNER) for door in doors(shared_cluster, own)],
        f"/shared/{client.name} {scenario.__name__}",
        tmp_path,
    )
    scenario(client, place)
