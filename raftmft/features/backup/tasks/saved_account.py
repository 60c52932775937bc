"""Reads a user or folder from a snapshot's state, for features/backup/sources/accounts.py."""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import FOLDER, TERMS, USER, Fields
from raftmft.core.identity.restored_trees import lineage_of
from raftmft.core.retention.enforcement.policies import OFF, Policies


class SavedAccount(NamedTuple):
    """A user or folder as a snapshot has it."""

    kind: str
    name: str
    origin: int
    fields: Fields
    policy: Fields
    holds: list[str]
    seed: bytes
    """A user's sealed seed of one-time codes; b"" for none."""
    grants: list[Fields]
    """A folder's grants, each with the kind and name of its recipient."""
    origins: list[list[Any]]
    """[name, origin] of the folders in a user's grants, or of the users in a folder's grants."""
    shared_keys: list[list[str]]
    """[fingerprint, name] for each other user who had one of this user's keys."""


def root_path(kind: str, name: str) -> str:
    """Returns "/USER" or "/:FOLDER"."""
    return f"/{name}" if kind == USER else f"/:{name}"


def read_account(catalog: Catalog, policies: Policies, kind: str, name: str) -> SavedAccount | None:
    """Returns the user or folder, or None if it does not exist."""
    lineage = lineage_of(catalog, kind, name)
    fields = catalog.show(kind, name)
    if lineage is None or fields is None:
        return None
    # During an upgrade, an older member may restore the account, and it would reject a field that it does not know.
    fields = {field: value for field, value in fields.items() if TERMS[field].level <= catalog.level}
    policy = policies.get(lineage.tree)
    holds = [hold for (hold,) in policies.rows("SELECT name FROM holds WHERE tree = ? ORDER BY name", lineage.tree)]
    seeds = catalog.rows("SELECT sealed FROM totp WHERE uid = ?", lineage.tree)
    grants = catalog.grants_of(name) if kind == FOLDER else []
    others = (
        {(FOLDER, grant["folder"]) for grant in fields["grants"]}
        if kind == USER
        else {(USER, grant["name"]) for grant in grants if grant["kind"] == USER}
    )
    origins = [[other[1], found.origin] for other in sorted(others) if (found := lineage_of(catalog, *other))]
    shared_keys = catalog.rows(
        "SELECT fingerprint, name FROM user_keys JOIN users USING (uid) WHERE uid <> ?1 AND "
        "fingerprint IN (SELECT fingerprint FROM user_keys WHERE uid = ?1)",
        lineage.tree,
    )
    return SavedAccount(
        kind,
        name,
        lineage.origin,
        fields,
        dict(OFF) if policy is None else policy.terms,
        holds,
        seeds[0][0] if seeds else b"",
        grants,
        origins,
        [list(row) for row in shared_keys],
    )
