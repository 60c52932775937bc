"""Sends the findings to the cluster in one request, so that either all are applied or none."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from raftmft.cli.common.client import Client, NotFound
from raftmft.cli.common.output import progress
from raftmft.core.identity.access.fields import FOLDER, SECTIONS, USER
from raftmft.core.options import KINDS_KEY, LENGTH_KEY
from raftmft.errors import RaftmftError
from raftmft.features.accounts.importing.findings import Account, Fields, Findings
from raftmft.features.accounts.importing.preparing import Cluster, hash_password_of, hold_for_folders, prepare, report
from raftmft.node.host.cpu_limits import usable_cores

MAX_HASHING = 8
"""The maximum number of hashing threads, each of which uses 19 MiB."""
APPLY_TIMEOUT_S = 300.0
ROUTE = "/api/v1/user-import"
OLD_NODE = "this node runs an older version, which neither records nor compares imports; use an upgraded node"


def send(
    client: Client,
    found: Findings,
    *,
    dry_run: bool,
    confirm: Callable[[Fields], None] = lambda preview: None,
    **choices: Any,
) -> Fields:
    """Imports the findings, and returns the report. Before a sync, `confirm` gets the report of a dry run.

    Raises ConfigError if a password violates the cluster's rules.
    """
    cluster = _cluster(client)
    try:
        salts = client.get(f"{ROUTE}/salts")["salts"]
    except NotFound:
        if any(choices.values()):
            raise RaftmftError(OLD_NODE) from None
        return _add_only(client, cluster, found, dry_run)
    _hash_passwords(prepare(found, cluster, salts, dry_run=dry_run))
    body = {"findings": found.for_request(), **{key: value for key, value in choices.items() if value}}
    if choices.get("sync") and not dry_run:
        confirm(client.call("POST", ROUTE, body | {"dry_run": True}, timeout_s=APPLY_TIMEOUT_S))
    return dict(client.call("POST", ROUTE, body | {"dry_run": dry_run}, timeout_s=APPLY_TIMEOUT_S))


def _add_only(client: Client, cluster: Cluster, found: Findings, dry_run: bool) -> Fields:
    """Adds the new users through a node of version 0.4.0 or older."""
    known = cluster.names(USER)
    folders = cluster.names(FOLDER) if found.folders else set()
    for name, account in found.users.items():
        if name in known:
            account.fields = {}
            account.password = ""
        hold_for_folders(account, folders)
    for name, owners in found.owners.items():
        if owners <= known:
            del found.folders[name]
    _hash_passwords(prepare(found, cluster, {}, dry_run=dry_run))
    done = client.call(
        "POST",
        "/api/v1/apply",
        {"document": found.document(), "dry_run": dry_run, "only_new": True},
        timeout_s=APPLY_TIMEOUT_S,
    )
    found.remarks.append(OLD_NODE)
    new = [account for name, account in found.users.items() if name not in known]
    return report(found, new, done, dry_run=dry_run) | {"sync": False, "source": ""}


def _cluster(client: Client) -> Cluster:
    def names(kind: str) -> set[str]:
        return {thing["name"] for thing in client.get(f"/api/v1/{SECTIONS[kind]}")[SECTIONS[kind]]}

    def option(key: str) -> int:
        return int(client.get(f"/api/v1/config/{key}")["value"])

    return Cluster(names, lambda: (option(LENGTH_KEY), option(KINDS_KEY)))


def _hash_passwords(accounts: list[Account]) -> None:
    """Hashes the passwords in parallel. Ctrl-C cancels those that have not started."""
    pool = ThreadPoolExecutor(min(MAX_HASHING, usable_cores()))
    try:
        with progress("hashing passwords") as tell:
            for number, _ in enumerate(pool.map(hash_password_of, accounts), 1):
                tell(f"{number} of {len(accounts)}")
    finally:
        pool.shutdown(cancel_futures=True)
