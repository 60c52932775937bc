"""Compares the findings with what the cluster already has, and reports the result of the import."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from raftmft.core.identity.access.fields import DISPLAY_NAME, EMAIL, FOLDER, GROUP, USER
from raftmft.core.identity.credentials.password_policy import problem_of
from raftmft.core.levels import RELEASE_0_4, SAFE_TRASH
from raftmft.errors import ConfigError
from raftmft.features.accounts.importing.findings import Account, Fields, Findings
from raftmft.features.accounts.importing.similar_names import match_groups, report_similar


class Cluster(NamedTuple):
    """Looks up the names of a kind, the feature level, and a password's minimum length and character classes."""

    names: Callable[[str], set[str]]
    level: Callable[[], int]
    password_rules: Callable[[], tuple[int, int]]


def prepare(found: Findings, cluster: Cluster) -> list[Account]:
    """Returns the accounts that are new, whose plaintext passwords the caller must still hash. Raises ConfigError."""
    known = cluster.names(USER)
    new = [account for account in found.users.values() if account.name not in known]
    _check_existing_names(cluster, found, new, known)
    _check_level(cluster, new)
    _keep_people_in_notes(cluster, found, new)
    if plain := [account for account in new if account.password]:
        _check_passwords(cluster, found, plain)
    found.check()
    return new


def report(found: Findings, new: list[Account], done: Fields, *, dry_run: bool) -> Fields:
    """Returns `changes` and `skipped` from apply, the names of the `added` users and of the `disabled` ones among them,
    and the `remarks`.
    """
    return {"dry_run": dry_run, "changes": done["changes"], "skipped": done["skipped"],
            "added": [account.name for account in new],
            "disabled": [account.name for account in new if not account.fields.get("enabled", True)],
            "remarks": list(dict.fromkeys([*(line for account in new for line in account.remarks), *found.remarks]))}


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


def _check_level(cluster: Cluster, accounts: list[Account]) -> None:
    """Raises ConfigError if the cluster cannot mount a subdirectory yet, and one of the accounts needs that."""
    needing = [account for account in accounts
               if any(grant.get("subdirectory", "/") not in ("", "/") for grant in account.fields.get("grants", ()))]
    if needing and cluster.level() < SAFE_TRASH:
        raise ConfigError(f"{needing[0].where}: a mount with a subpath needs feature level {SAFE_TRASH}; upgrade all "
                          "members of the cluster, then import again")


def _keep_people_in_notes(cluster: Cluster, found: Findings, accounts: list[Account]) -> None:
    """Moves display names and addresses into the notes if the cluster has no fields for them yet."""
    people = [account for account in accounts if account.fields.keys() & {DISPLAY_NAME, EMAIL}]
    if people and cluster.level() < RELEASE_0_4:
        for account in people:
            account.add_note(account.fields.pop(DISPLAY_NAME, ""), account.fields.pop(EMAIL, ""))
        found.remarks.append(f"display names and email addresses need feature level {RELEASE_0_4}, and are kept "
                             "only in the notes")


def _check_passwords(cluster: Cluster, found: Findings, accounts: list[Account]) -> None:
    min_length, kinds = cluster.password_rules()
    for account in accounts:
        with found.at(account.where):
            if problem := problem_of(account.password, account.name, min_length, kinds):
                raise ValueError(problem)
