"""The values that the transfer index accepts and returns."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from raftmft.core.audit.query import END
from raftmft.features.transfers.indexing.deliveries import Delivery as Delivery
from raftmft.features.transfers.indexing.values import DOWNLOAD as DOWNLOAD
from raftmft.features.transfers.indexing.values import FAILED as FAILED
from raftmft.features.transfers.indexing.values import KINDS as KINDS
from raftmft.features.transfers.indexing.values import OK as OK
from raftmft.features.transfers.indexing.values import PENDING as PENDING
from raftmft.features.transfers.indexing.values import RESULTS as RESULTS
from raftmft.features.transfers.indexing.values import UPLOAD as UPLOAD
from raftmft.immutable import immutable

DEFAULT_LIMIT = 100
MAX_LIMIT = 10_000
_ID = re.compile(r"([0-9]{1,18})(?:\.([0-9]{1,9}))?")


def id_text(index: int, ordinal: int) -> str:
    """Returns the id of the transfer that is number `ordinal`, counted from 1, among those of a Raft index."""
    return str(index) if ordinal == 1 else f"{index}.{ordinal}"


def parse_id(text: str) -> tuple[int, int] | None:
    """Reverses `id_text`. Returns None if the text is not an id."""
    match = _ID.fullmatch(text)
    return None if match is None else (int(match[1]), int(match[2] or 1))


def folder_of(location: str) -> str | None:
    """Returns the shared folder that contains a location, or None if it is in a home."""
    return location[2:].partition("/")[0] if location.startswith("/:") else None


@immutable
class TransferQuery:
    """Selects the transfers that match all given filters, with since <= time < until, in milliseconds.

    `name` is a glob on the file name, or on the path if it has a slash. `failed` selects failed transfers and those
    whose delivery is FAILING. `before` is an id. `visitor` is a part of the address or name of a link's visitor.
    `user` follows renames (AccountNames.selected). With `any_holder`, it means the recorded name.
    `rule`, `connection` and `undelivered` must all apply to the same Delivery.
    """

    user: str | None = None
    name: str | None = None
    kind: str | None = None
    result: str | None = None
    failed: bool = False
    folder: str | None = None
    since: int = 0
    until: int = END
    before: str | None = None
    limit: int = DEFAULT_LIMIT
    visitor: str | None = None
    any_holder: bool = False
    connection: str | None = None
    rule: str | None = None
    undelivered: bool = False


@immutable
class Transfer:
    """An upload or download. `member` is a member id, and `times` counts the failures that share the row.

    `record_index` and `record_hash` name the audit record with the result. Only `Transfers.get` provides the hash.
    `protocol` is empty for a row that sums up the failures of several sessions, and if the index does not cover the
    login. `link` is the ID of the share link whose visitor made the transfer; `user` is then the link's owner.
    If a search has found it only by later names, derived files or remote names, `matched` has their first paths.
    `user` is the name at that time, and `account` is today's, or None if the user was removed (accounts.py).
    `delivery` is the worst state of the `deliveries`. Without any, it is NO_RULE if that is known, and otherwise "".
    """

    id: str
    kind: str
    time_ms: int
    user: str
    name: str
    path: str
    location: str
    size: int | None
    digest: str | None
    result: str
    reason: str
    detail: str
    times: int
    delivery: str
    address: str
    client: str
    member: str
    session: int | None
    record_index: int
    record_hash: str = ""
    protocol: str = ""
    link: int | None = None
    matched: tuple[str, ...] = ()
    visitor_email: str | None = None
    visitor_name: str | None = None
    account: str | None = None
    deliveries: tuple[Delivery, ...] = ()
    key: int = 0

    @property
    def raft_index(self) -> int:
        """The Raft index of its first record."""
        return int(self.id.partition(".")[0])


class TimelineStep(NamedTuple):
    """One line of a timeline. `transfer` is the id of a related upload or download."""

    time_ms: int
    raft_index: int
    step: str
    text: str
    state: str
    user: str
    location: str
    address: str
    client: str
    rule: str
    event: int | None
    transfer: str | None


class IndexingProgress(NamedTuple):
    """How many of the audit log's records are indexed. `error` says why no more can be, or is ""."""

    done: int
    total: int
    error: str = ""


@immutable
class Completeness:
    """Why an answer may be incomplete. `indexing` is None if the index covers the whole audit log.

    If the index lacks only old records, it has those from `indexed_since_ms` on.
    """

    indexing: IndexingProgress | None = None
    warnings: tuple[str, ...] = ()
    indexed_since_ms: int | None = None


@dataclass(frozen=True, slots=True)
class TransferPage:
    """Transfers, newest first. `next` is the value of `before` for the following page, or None after the last."""

    transfers: list[Transfer]
    next: str | None
    completeness: Completeness = field(default_factory=Completeness)
    hides_holders: bool = False
    """Whether other accounts have had the name of the query's user."""


@dataclass(frozen=True, slots=True)
class Timeline:
    """The steps of a file, oldest first, and where the file and its copies are now. With `more`, steps are omitted."""

    transfer: Transfer
    steps: list[TimelineStep]
    locations: list[str]
    more: bool
    completeness: Completeness = field(default_factory=Completeness)
    is_limited: bool = False
    """Whether it has only what the users of a manager did."""
