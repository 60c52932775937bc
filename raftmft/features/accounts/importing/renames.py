"""Keeps an import in step with users who were renamed in the cluster, and still have their old names in the source."""

from __future__ import annotations

from collections.abc import Collection

from raftmft.core.identity.access.catalog import Catalog
from raftmft.features.accounts.importing.findings import Findings
from raftmft.features.accounts.importing.merging import ImportedObjectRecord


def renamed_imports(catalog: Catalog) -> dict[str, str]:
    """Maps the names under which users were imported to their current names, where those differ."""
    return dict(
        catalog.rows(
            "SELECT i.name, a.name FROM imported_accounts i CROSS JOIN account_names a ON account = origin "
            "WHERE kind = 'user' AND NOT ended AND a.name != i.name"
        )
    )


def follow_renames(
    catalog: Catalog, found: Findings, records: dict[str, ImportedObjectRecord], source: str, overwrite: Collection[str]
) -> list[str]:
    """Gives the users in `found` and `records` their current names, and returns warnings.

    If the source has two names of one account, it is unknown which entry is that account, so both are left out.
    """
    renamed = renamed_imports(catalog)
    warnings = []
    aliases = {
        old: new
        for old, new in renamed.items()
        if old in found.users and records[old].source == source and not (new in overwrite and new in found.users)
    }
    records.update({new: records.pop(old) for old, new in renamed.items()})
    listed: dict[str, list[str]] = {}
    for name in found.users:
        listed.setdefault(aliases.get(name, name), []).append(name)
    vacated = dict(
        catalog.rows(
            "SELECT a.name, b.name FROM account_names a CROSS JOIN account_names b USING (account) "
            "WHERE a.ended AND NOT b.ended AND a.name NOT IN (SELECT name FROM users)"
        )
    )
    accounts = found.users
    found.users = {}
    for new, names in listed.items():
        if len(names) > 1:
            del records[new]
            warnings.append(
                f"{' and '.join(names)} are left unchanged, because they are names of one renamed user; "
                f"if the source's {new} is that user, repeat with --sync --overwrite {new}"
            )
            continue
        if new in vacated and new not in overwrite and vacated[new] not in overwrite:
            warnings.append(
                f"{new} is not added, because a user of this name was renamed to {vacated[new]}; if this "
                f"is a different user, repeat with --sync --overwrite {new}"
            )
            continue
        found.users[new] = accounts[names[0]]
        found.users[new].name = new
        if names != [new]:
            found.remarks.append(f"{names[0]} was renamed in the cluster, and is compared with the user {new}")
    for folder, owners in found.owners.items():
        found.owners[folder] = {aliases.get(owner, owner) for owner in owners}
    return warnings
