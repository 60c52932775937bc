"""Adapts the findings to the cluster, hashes their passwords, and reports the result of the import."""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import NamedTuple

from raftmft.core.identity.access.fields import FOLDER, GROUP, USER
from raftmft.core.identity.credentials.password_policy import problem_of
from raftmft.core.identity.credentials.saslprep import password_of
from raftmft.features.accounts.importing.findings import Account, Fields, Findings
from raftmft.features.accounts.importing.similar_names import match_groups, report_similar
from raftmft.node.auth.failed_logins import HASHER
from raftmft.node.auth.logins import DUMMY_HASH
from raftmft.node.config.impact import some_of


class Cluster(NamedTuple):
    """Looks up the names of a kind, and a password's minimum length and character classes."""

    names: Callable[[str], set[str]]
    password_rules: Callable[[], tuple[int, int]]


def prepare(found: Findings, cluster: Cluster, salts: dict[str, str], *, dry_run: bool) -> list[Account]:
    """Returns the accounts that the caller must still pass to `hash_password_of`. Raises ConfigError.

    The plaintext password of an existing user is compared by hashing it with the user's entry in `salts`.
    """
    known = cluster.names(USER)
    accounts = list(found.users.values())
    new = [account for account in accounts if account.name not in known]
    _check_existing_names(cluster, found, new, known)
    if plain := [account for account in accounts if account.password]:
        _check_passwords(cluster, found, plain, known)
    found.check()
    unknown = {account.name for account in plain if account.name in known and account.name not in salts}
    if unknown:
        found.remarks.append(f"the passwords of {some_of(unknown)} are not compared, because that needs the role admin")
    for account in plain:
        account.salt = salts.get(account.name, "")
        if account.name in unknown:
            account.unread.add("password_hash")
        elif dry_run:
            account.fields["password_hash"] = DUMMY_HASH
    return [account for account in plain if account.name not in unknown and (account.salt or not dry_run)]


def hash_password_of(account: Account) -> None:
    """Sets the hash of the plaintext password, and its salt. This is slow, so call it in a thread."""
    stored = HASHER.hash(password_of(account.password), salt=base64.b64decode(account.salt + "==") or None)
    account.fields["password_hash"], account.salt = stored, salt_of(stored)


def salt_of(stored: str) -> str:
    """Returns the salt of a hash with the cluster's own parameters, and otherwise ""."""
    is_own = len(stored) == len(DUMMY_HASH) and stored.split("$")[:4] == DUMMY_HASH.split("$")[:4]
    return stored.split("$")[4] if is_own else ""


def folders_of(fields: Fields) -> set[str]:
    """Returns the folders in which a user's own grants give any right."""
    return {grant["folder"] for grant in fields.get("grants", ()) if grant["rights"] != "none"}


def hold_for_folders(account: Account, foreign: set[str]) -> None:
    """Holds a user who would get access to one of these folders, which do not come from the user's source."""
    for name in sorted(foreign & folders_of(account.fields)):
        account.hold(
            "existing-folder",
            f"it would get access to the existing folder {name}, whose files and quota may belong to others",
        )


def report(found: Findings, new: list[Account], done: Fields, *, dry_run: bool) -> Fields:
    """Returns the lists in `done`, the `added` users, the `disabled` ones among them, and the `remarks`."""
    return {
        "dry_run": dry_run,
        "changes": done["changes"],
        "skipped": done["skipped"],
        "differences": done["differences"],
        "warnings": done["warnings"],
        "added": [account.name for account in new],
        "disabled": [account.name for account in new if not account.fields.get("enabled", True)],
        "remarks": list(dict.fromkeys([*(line for account in new for line in account.remarks), *found.remarks])),
    }


def _check_existing_names(cluster: Cluster, found: Findings, new: list[Account], known: set[str]) -> None:
    """A group or folder that the cluster already has may not be the one that the file means."""
    groups = cluster.names(GROUP) if found.groups else set()
    folders = cluster.names(FOLDER) if found.folders else set()
    if found.is_table:
        match_groups(found, groups)
    report_similar(found, "user", found.users, known)
    report_similar(found, "group", found.groups, groups)
    report_similar(found, "folder", found.folders, folders)
    for name in sorted(groups & {name for account in new for name in account.fields.get("groups", ())}):
        found.remarks.append(f"the group {name} already exists; its new members get its grants")


def _check_passwords(cluster: Cluster, found: Findings, accounts: list[Account], known: set[str]) -> None:
    """The weak password of an existing user matters only if it has changed, which the node finds out."""
    min_length, kinds = cluster.password_rules()
    for account in accounts:
        with found.at(account.where):
            account.password_problem = problem_of(account.password, account.name, min_length, kinds) or ""
            if account.password_problem and account.name not in known:
                raise ValueError(account.password_problem)
