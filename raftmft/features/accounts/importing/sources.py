"""Recognizes the *source*, which is the old server or list that a file comes from.

Neither its path nor its user names are enough: a dump may be renamed, and two servers can both have an /etc/passwd and
a user acme. A user counts as evidence if the same file added it, or if it still has a credential that was imported.
"""

from __future__ import annotations

from collections import Counter
from itertools import count

from raftmft.core.identity.access.fields import Fields
from raftmft.features.accounts.importing.merging import ImportedObjectRecord, base_of, items_of

STREAM = "-"
"""The location of a pipe, which says nothing about what comes through it."""


def is_same_file(record: ImportedObjectRecord, file: str) -> bool:
    """Whether this file added the object."""
    return record.file == file and file.partition(" ")[2] != STREAM


def source_of(file: str, users: dict[str, Fields], records: dict[str, ImportedObjectRecord]) -> str:
    """Returns the name of the source that has these users, or else an unused name. `users` has their fields."""
    form, _, location = file.partition(" ")
    sizes = Counter(record.source for record in records.values())
    votes = Counter[str]()
    for name, fields in users.items():
        if (record := records.get(name)) and record.file.startswith(f"{form} "):
            credentials = items_of({key: fields[key] for key in fields.keys() & {"keys", "password_hash"}})
            shared = base_of(credentials).items() & record.base.items()
            votes[record.source] += is_same_file(record, file) + bool(shared)
    for source, number in votes.most_common(1):
        if 2 * number > min(len(users), sizes[source]):
            return source
    stem = form if location == STREAM else location.rpartition("/")[2][:48]
    names = (stem if number == 1 else f"{stem}-{number}" for number in count(1))
    return next(name for name in names if name not in sizes)
