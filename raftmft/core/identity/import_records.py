"""Records of the users, groups and folders that `user import` has created. Requires feature level 14.

A change with the verb IMPORT adds or sets an object and writes its record, so an interruption cannot separate the two.
A record outlives its object, which keeps a repeated import from undoing a removal. Its content is opaque here; see
features/accounts/importing/merging.py.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable
from typing import Any

from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import FOLDER, USER, Change
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse

IMPORT = "import"
_TREES = {USER: "SELECT uid AS tree FROM users WHERE name = ?", FOLDER: "SELECT id AS tree FROM folders WHERE name = ?"}


def digest_of(value: Any) -> str:
    """Returns a short digest of a JSON value."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:24]


def origin_of(catalog: Catalog, kind: str, name: str) -> int:
    """Returns the ID that distinguishes a user or folder from an earlier one of the same name, and otherwise 0."""
    rows = kind in _TREES and catalog.rows(
        f"SELECT coalesce(origin, tree) FROM ({_TREES[kind]}) LEFT JOIN restored_trees USING (tree)", name
    )
    return int(rows[0][0]) if rows else 0


def apply_import(catalog: Catalog, change: Change, apply: Callable[[Change], None]) -> None:
    """Applies the fields in "add" or "set", if any, and stores "record".

    "expected" is the digest of the origin and of the values that "set" replaces, so that no concurrent change is lost.
    """
    _, kind, name, parts = change
    if "add" in parts:
        apply(Change("add", kind, name, parts["add"]))
    elif "set" in parts:
        present = catalog.show(kind, name) or {}
        replaced = {field: present.get(field) for field in parts["set"]}
        if digest_of([origin_of(catalog, kind, name), replaced]) != parts["expected"]:
            raise Refuse(Code.CONFLICT, f"the {kind} was changed during the import; import again")
        apply(Change("set", kind, name, parts["set"]))
    origin = origin_of(catalog, kind, name)
    record = json.dumps(parts["record"], separators=(",", ":"))
    # A row under a former name says what the source calls a renamed user.
    catalog.rows(
        "UPDATE imported_accounts SET record = ?1 WHERE kind = ?2 AND origin = ?3 AND name IN "
        "(SELECT name FROM account_names WHERE account = ?3)",
        record,
        kind,
        origin,
    )
    catalog.rows("INSERT OR REPLACE INTO imported_accounts VALUES (?,?,?,?)", kind, name, origin, record)
