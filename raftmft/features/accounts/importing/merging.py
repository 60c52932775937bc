"""The three-way comparison of one user, group or folder: as last imported, in the source, and in the cluster.

The unit is an *item*: one key, one membership, the grants at one mount point, or any other field. A field with its
default value has no item. The *base* has only a digest of each item as it was last imported. For a password, that is a
digest of its slow, salted hash.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmft.core.identity.access.fields import TERMS, Fields, told
from raftmft.core.identity.credentials.key_restrictions import parse_key_line
from raftmft.core.identity.import_records import digest_of

IN_CLUSTER = "it was changed in the cluster"
IN_BOTH = "it was changed in the source and in the cluster"
NOT_READ = "it was not read from the source this time"
_LISTS = ("keys", "groups", "grants")


@dataclass(frozen=True, slots=True)
class ImportedObjectRecord:
    """What the cluster remembers of an imported object.

    `file` is the format and location of the file that added it. `reasons` say why the import disabled a user. `salt`
    is that of a plaintext password's hash, with which an unchanged password gives the same hash again.
    """

    source: str
    file: str
    base: dict[str, str] = field(default_factory=dict)
    reasons: list[str] = field(default_factory=list)
    salt: str = ""


class Difference(NamedTuple):
    """An item whose value differs, where None is no item. `conflict` says why it must be left alone, or is ""."""

    item: str
    present: Any
    wanted: Any
    conflict: str

    @property
    def change(self) -> str:
        """What taking the source's value would do."""
        if field_of(self.item) not in (*_LISTS, "password_hash") or None not in (self.present, self.wanted):
            return "changed"
        return "added" if self.present is None else "removed"

    @property
    def text(self) -> str:
        """Describes both sides, without secrets."""
        name, _, part = self.item.partition(" ")
        nouns = {"keys": f"the key {part}", "groups": f"the group {part}", "password_hash": "the password"}
        if noun := nouns.get(name):
            return (
                f"{noun} "
                + {
                    "added": "is only in the source",
                    "removed": "is only in the cluster",
                    "changed": "has other options or another comment" if part else "differs",
                }[self.change]
            )
        if name == "enabled":
            return (
                "disabled in the cluster, enabled in the source"
                if self.wanted is None
                else "enabled in the cluster, disabled in the source"
            )
        present, wanted = (told(name, value or TERMS[name].default) for value in (self.present, self.wanted))
        return f"{name} {present} in the cluster, {wanted} in the source"


def field_of(item: str) -> str:
    """Returns the field that an item belongs to."""
    return item.partition(" ")[0]


def items_of(fields: Fields) -> Fields:
    """Splits canonical fields into items. The value of a list's item is its part of the list."""
    items: Fields = {}
    for name, value in fields.items():
        if name in _LISTS:
            for one in value:
                part = parse_key_line(one)[1] if name == "keys" else one["at"] if name == "grants" else one
                items.setdefault(f"{name} {part}", []).append(one)
        elif value != TERMS[name].default:
            items[name] = value
    return items


def base_of(items: Fields) -> dict[str, str]:
    """Returns the digest of each item."""
    return {item: digest_of(value) for item, value in items.items()}


def compare(base: dict[str, str], present: Fields, wanted: Fields, unread: Collection[str]) -> list[Difference]:
    """Compares items. If the source lacks an item of an `unread` field, that does not mean that it was removed."""
    differences = []
    for item in sorted(present.keys() | wanted.keys()):
        ours = present.get(item)
        theirs = wanted.get(item)
        last = base.get(item)
        is_unknown = theirs is None and field_of(item) in unread
        if ours == theirs or (is_unknown and last is None):
            continue
        if is_unknown:
            conflict = NOT_READ
        elif _digest(ours) == last:
            conflict = ""
        else:
            conflict = IN_CLUSTER if _digest(theirs) == last else IN_BOTH
        differences.append(Difference(item, ours, theirs, conflict))
    return differences


def merged(present: Fields, taken: list[Difference]) -> Fields:
    """Returns the fields that change if the source's side of these differences is taken."""
    fields = {field_of(one.item): TERMS[field_of(one.item)].default for one in taken}
    for item, value in (present | {one.item: one.wanted for one in taken}).items():
        if (name := field_of(item)) in fields and value is not None:
            fields[name] = fields[name] + value if name in _LISTS else value
    return fields


def next_base(base: dict[str, str], present: Fields, wanted: Fields, taken: list[Difference]) -> dict[str, str]:
    """Returns the base after a sync.

    It also follows a change that both sides have made, unless that withdrew access: the source must not be able to
    enable a user whom an administrator has disabled, or to bring back a key.
    """
    after: dict[str, str | None] = dict(base)
    for item in sorted(base.keys() | wanted.keys()):
        value = wanted.get(item)
        withdraws = value is False or (value is None and field_of(item) in (*_LISTS, "password_hash"))
        if present.get(item) == value and not withdraws:
            after[item] = _digest(value)
    after.update({one.item: _digest(one.wanted) for one in taken})
    return {item: digest for item, digest in after.items() if digest is not None}


def _digest(value: Any) -> str | None:
    return None if value is None else digest_of(value)
