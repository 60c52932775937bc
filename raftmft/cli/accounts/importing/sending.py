"""Sends the findings to the cluster in one request, so that either all are applied or none."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from raftmft.cli.common.client import Client
from raftmft.cli.common.output import progress
from raftmft.core.identity.access.fields import SECTIONS
from raftmft.core.options import KINDS_KEY, LENGTH_KEY
from raftmft.features.accounts.importing.findings import Findings
from raftmft.features.accounts.importing.preparing import Cluster, prepare, report
from raftmft.node.auth.logins import DUMMY_HASH, hash_password

MAX_HASHING = 8
"""The maximum number of hashing threads, each of which uses 19 MiB."""
APPLY_TIMEOUT_S = 120.0


def send(client: Client, found: Findings, *, dry_run: bool) -> dict[str, Any]:
    """Adds whatever the cluster does not have yet, and returns the `report`.

    Raises ConfigError if a password violates the cluster's rules.
    """
    new = prepare(found, _cluster(client))
    plain = [account for account in new if account.password]
    stored = [DUMMY_HASH] * len(plain) if dry_run else _hashes([account.password for account in plain])
    for account, text in zip(plain, stored, strict=True):
        account.fields["password_hash"] = text
    done = client.call("POST", "/api/v1/apply", {"document": found.document(), "dry_run": dry_run, "only_new": True},
                       timeout_s=APPLY_TIMEOUT_S)
    return report(found, new, done, dry_run=dry_run)


def _cluster(client: Client) -> Cluster:
    def names(kind: str) -> set[str]:
        return {thing["name"] for thing in client.get(f"/api/v1/{SECTIONS[kind]}")[SECTIONS[kind]]}

    def option(key: str) -> int:
        return int(client.get(f"/api/v1/config/{key}")["value"])

    return Cluster(names, lambda: client.get("/api/v1/status")["feature_level"],
                   lambda: (option(LENGTH_KEY), option(KINDS_KEY)))


def _hashes(passwords: list[str]) -> list[str]:
    """Hashes the passwords in parallel. Ctrl-C cancels those that have not started."""
    pool, stored = ThreadPoolExecutor(min(MAX_HASHING, len(os.sched_getaffinity(0)))), list[str]()
    try:
        with progress("hashing passwords") as tell:
            for text in pool.map(hash_password, passwords):
                stored.append(text)
                tell(f"{len(stored)} of {len(passwords)}")
    finally:
        pool.shutdown(cancel_futures=True)
    return stored
