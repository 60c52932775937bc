"""Sends the findings to the cluster in one request, so that either all are applied or none."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from raftmft.cli.client import Client
from raftmft.cli.importing.findings import Account, Findings
from raftmft.cli.importing.similar_names import match_groups, report_similar
from raftmft.cli.output import progress
from raftmft.core.features import SEVENTH
from raftmft.core.identity.credentials.password_policy import problem_of
from raftmft.core.options import KINDS_KEY, LENGTH_KEY
from raftmft.errors import ConfigError
from raftmft.node.services.logins import DUMMY_HASH, hash_password

MAX_HASHING = 8
"""The maximum number of hashing threads, each of which uses 19 MiB."""
APPLY_TIMEOUT_S = 120.0


def send(client: Client, found: Findings, *, dry_run: bool) -> dict[str, Any]:
    """Adds whatever the cluster does not have yet. Raises ConfigError if a password violates the cluster's rules.

    Returns `changes` and `skipped` from apply, the names of the `added` users and of the `disabled` ones among them,
    and the `remarks`.
    """
    known = _names(client, "users")
    new = [account for account in found.users.values() if account.name not in known]
    _check_existing_names(client, found, new, known)
    _check_level(client, new)
    plain = [account for account in new if account.password]
    if plain:
        _check_passwords(client, found, plain)
    found.check()
    stored = [DUMMY_HASH] * len(plain) if dry_run else _hashes([account.password for account in plain])
    for account, text in zip(plain, stored, strict=True):
        account.fields["password_hash"] = text
    done = client.call("POST", "/api/v1/apply", {"document": found.document(), "dry_run": dry_run, "only_new": True},
                       timeout_s=APPLY_TIMEOUT_S)
    return {"dry_run": dry_run, "changes": done["changes"], "skipped": done["skipped"],
            "added": [account.name for account in new],
            "disabled": [account.name for account in new if not account.fields.get("enabled", True)],
            "remarks": list(dict.fromkeys([*(line for account in new for line in account.remarks), *found.remarks]))}


def _names(client: Client, kind: str) -> set[str]:
    return {thing["name"] for thing in client.get(f"/api/v1/{kind}")[kind]}


def _check_existing_names(client: Client, found: Findings, new: list[Account], known: set[str]) -> None:
    """A group or folder that the cluster already has may not be the one that the file means."""
    groups = _names(client, "groups") if found.groups else set()
    folders = _names(client, "folders") if found.folders else set()
    if found.is_table:
        match_groups(found, groups)
    report_similar(found, "user", found.users, known)
    report_similar(found, "group", found.groups, groups)
    report_similar(found, "folder", found.folders, folders)
    for name in sorted(groups & {name for account in new for name in account.fields.get("groups", ())}):
        found.remarks.append(f"the group {name} already exists; its new members get its grants")
    for account in new:
        granted = {grant["folder"] for grant in account.fields.get("grants", ()) if grant["rights"] != "none"}
        for name in sorted(folders & granted):
            account.hold("existing-folder", f"it would get access to the existing folder {name}, whose files and quota "
                         "may belong to others")
    for name, owners in found.owners.items():
        if owners <= known:
            del found.folders[name]
    for name in known & found.users.keys():
        found.users[name].fields = {}


def _check_level(client: Client, accounts: list[Account]) -> None:
    """Raises ConfigError if the cluster cannot mount a subdirectory yet, and one of the accounts needs that."""
    needing = [account for account in accounts
               if any(grant.get("subdirectory", "/") not in ("", "/") for grant in account.fields.get("grants", ()))]
    if needing and client.get("/api/v1/status")["feature_level"] < SEVENTH:
        raise ConfigError(f"{needing[0].where}: a mount with a subpath needs feature level {SEVENTH}; upgrade all "
                          "members of the cluster, then import again")


def _check_passwords(client: Client, found: Findings, accounts: list[Account]) -> None:
    min_length, kinds = (int(client.get(f"/api/v1/config/{key}")["value"]) for key in (LENGTH_KEY, KINDS_KEY))
    for account in accounts:
        with found.at(account.where):
            if problem := problem_of(account.password, account.name, min_length, kinds):
                raise ValueError(problem)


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
