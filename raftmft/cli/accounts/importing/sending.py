"""Sends the findings to the cluster in one request, so that either all are applied or none."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from raftmft.cli.common.client import Client
from raftmft.cli.common.output import progress
from raftmft.core.identity.access.fields import SECTIONS
from raftmft.core.options import KINDS_KEY, LENGTH_KEY
from raftmft.features.accounts.importing.findings import Account, Fields, Findings
from raftmft.features.accounts.importing.preparing import Cluster, hash_password_of, prepare
from raftmft.node.host.cpu_limits import usable_cores

MAX_HASHING = 8
"""The maximum number of hashing threads, each of which uses 19 MiB."""
APPLY_TIMEOUT_S = 300.0
ROUTE = "/api/v1/user-import"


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
    salts = client.get(f"{ROUTE}/salts")["salts"]
    _hash_passwords(prepare(found, cluster, salts, dry_run=dry_run))
    body = {"findings": found.for_request(), **{key: value for key, value in choices.items() if value}}
    if choices.get("sync") and not dry_run:
        confirm(client.call("POST", ROUTE, body | {"dry_run": True}, timeout_s=APPLY_TIMEOUT_S))
    return dict(client.call("POST", ROUTE, body | {"dry_run": dry_run}, timeout_s=APPLY_TIMEOUT_S))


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
