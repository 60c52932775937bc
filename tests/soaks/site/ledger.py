"""The record of what the clients and the partners' servers saw. It takes nothing from the cluster.

A file is identified by its content, so every upload has a content of its own, including markers. Only the repetition or
the resumption of an upload has the same content again.

An *account* is a label that stays with a user through renames. It is also the user name, unless `Ledger.named` has
recorded another. Paths are absolute, as the client sees them. Times come from `time.time()`.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from blake3 import blake3

# REFUSED means that the server gave a definite refusal. A lost connection or any other error is UNKNOWN.
ACKNOWLEDGED = "acknowledged"
REFUSED = "refused"
UNKNOWN = "unknown"
QUIET_S = 5
"""How long the contract lets a sender pause between two steps of an upload."""


def digest_of(content: bytes) -> str:
    return blake3(content).hexdigest()


@dataclass(kw_only=True, eq=False)
class Record:
    began: float = field(default_factory=time.time)
    ended: float = float("inf")


@dataclass(kw_only=True, eq=False)
class Request(Record):
    """One attempt of a client. `protocol` is sftp, ftps, https, as2 or pull, and `detail` is the client's message."""

    account: str
    user: str
    protocol: str
    path: str
    outcome: str = UNKNOWN
    detail: str = ""

    def __str__(self) -> str:
        when = time.strftime("%T", time.gmtime(self.began))
        return f"the {type(self).__name__.lower()} of {self.path} by {self.account} at {when}"


@dataclass(kw_only=True, eq=False)
class Upload(Request):
    """An upload under its final name. With the protocol `pull`, a file that a partner's server offers to a job."""

    digest: str
    size: int
    readers: tuple[str, ...] = ()
    """The accounts that may read the file, besides its sender."""
    destinations: tuple[tuple[str, str], ...] = ()
    """Where the file must arrive: a partner's server and the path there, or an account and the path that it reads."""
    sequence: str = ""
    """Uploads with the same sequence must arrive at a server in the order in which they were sent."""
    announces: tuple[str, ...] = ()
    """For a marker, the digests of the files of its batch."""
    entries: tuple[tuple[str, str], ...] = ()
    """For an archive that a rule unpacks, the name and digest of each entry. They must arrive in its place."""
    is_archived: bool = False
    """Whether a rule must put a copy into the folder `archive`."""
    temporary_path: str = ""
    is_resumed: bool = False
    is_appended: bool = False
    """Whether it is sent in pieces."""
    is_cancelled: bool = False
    """Whether the sender has pressed Ctrl-C."""
    is_infected: bool = False
    is_unprocessable: bool = False
    is_withdrawn: bool = False
    """Whether the sender later replaces or deletes this unprocessable file."""


@dataclass(kw_only=True, eq=False)
class Draft(Request):
    """What a step of an upload publishes before the last: its beginning, or all of it under an unlisted name."""

    digest: str
    size: int
    is_piece: bool
    connected_until: float = 0
    """The last time at which the sender knows that its session was alive."""
    is_continued: bool = False
    """Whether the next step was acknowledged, at `connected_until`."""

    @property
    def is_continued_in_time(self) -> bool:
        return self.is_continued and self.connected_until - self.began < QUIET_S


@dataclass(kw_only=True, eq=False)
class Read(Request):
    digest: str = ""
    size: int = 0

    def received(self, content: bytes) -> None:
        """Records a complete download."""
        self.outcome, self.digest, self.size = ACKNOWLEDGED, digest_of(content), len(content)


@dataclass(kw_only=True, eq=False)
class Listing(Request):
    names: tuple[str, ...] = ()

    def received(self, names: Iterable[str]) -> None:
        """Records the names of the files, without directories."""
        self.outcome, self.names = ACKNOWLEDGED, tuple(names)


@dataclass(kw_only=True, eq=False)
class Deletion(Request):
    pass


@dataclass(kw_only=True, eq=False)
class Arrival(Record):
    """A complete file under its final name on a partner's server. `message_id` is that of an AS2 message."""

    server: str
    path: str
    digest: str
    message_id: str = ""


@dataclass(kw_only=True, eq=False)
class Naming(Record):
    account: str
    user: str


@dataclass(kw_only=True, eq=False)
class Revocation(Record):
    """Lasts from the acknowledgment of `user revoke` until an administrator begins to give access again."""

    account: str


@dataclass(kw_only=True, eq=False)
class Suspension(Record):
    """Lasts from the acknowledgment that the rules of these sequences are disabled, until the first is enabled."""

    sequences: tuple[str, ...]


@dataclass(kw_only=True, eq=False)
class Milestone(Record):
    """`name` is `released` (the latest release starts), `upgraded` (all hosts run this version) or `restored`."""

    name: str


KINDS = {
    kind.__name__: kind
    for kind in (Upload, Draft, Read, Listing, Deletion, Arrival, Naming, Revocation, Suspension, Milestone)
}


class Ledger:
    """Thread-safe. A request is a context manager around the client's attempt, in which the caller sets the outcome:

        with ledger.upload("supplier", "sftp", "/in/a.csv", content, readers=("office",)) as upload:
            upload.outcome = ACKNOWLEDGED if put(...) else UNKNOWN

    Each record is appended to `file` as a line of JSON when it ends. A draft gets a newer line after its next step.
    """

    def __init__(self, file: Path | None = None, records: Iterable[Record] = ()) -> None:
        self.file = file
        self._records = list(records)
        self._users = {one.account: one.user for one in self._records if isinstance(one, Naming)}
        self._lock = threading.Lock()

    @classmethod
    def load(cls, file: Path) -> Ledger:
        lines = map(json.loads, file.read_text().splitlines())
        newest = {(line["kind"], line["began"], line["ended"]): line for line in lines}
        return cls(records=(KINDS[line.pop("kind")](**line) for line in newest.values()))

    def all[AnyRecord: Record](self, kind: type[AnyRecord]) -> list[AnyRecord]:
        """The records of a kind, in the order in which they began."""
        with self._lock:
            return sorted((one for one in self._records if isinstance(one, kind)), key=lambda one: one.began)

    def user_of(self, account: str) -> str:
        return self._users.get(account, account)

    def has_reached(self, milestone: str) -> bool:
        return any(one.name == milestone for one in self.all(Milestone))

    def digests_by_size(self) -> dict[int, str]:
        """The cluster records no digest after a resume or an append, so such content needs a size of its own."""
        continued = [one for one in self.all(Upload) if one.is_resumed or one.is_appended]
        return {one.size: one.digest for one in (*continued, *(one for one in self.all(Draft) if one.is_piece))}

    def upload(self, account: str, protocol: str, path: str, content: bytes, **expected: Any):
        """`content` is the whole file, even if the client sends only a part. `expected` has fields of `Upload`."""
        return self._request(Upload, account, protocol, path, digest=digest_of(content), size=len(content), **expected)

    def draft(self, upload: Upload, path: str, content: bytes):
        fields = {"digest": digest_of(content), "size": len(content), "is_piece": len(content) < upload.size}
        return self._request(Draft, upload.account, upload.protocol, path, **fields)

    def followed(self, draft: Draft, connected_until: float, *, is_continued: bool) -> None:
        """Records the end of the step after a draft."""
        with self._lock:
            draft.connected_until = connected_until
            draft.is_continued = is_continued
            self._write(draft)

    def read(self, account: str, protocol: str, path: str):
        return self._request(Read, account, protocol, path)

    def listing(self, account: str, protocol: str, path: str):
        return self._request(Listing, account, protocol, path)

    def deletion(self, account: str, protocol: str, path: str):
        return self._request(Deletion, account, protocol, path)

    def arrived(self, server: str, path: str, content: bytes, message_id: str = "") -> None:
        self._end(self._begin(Arrival(server=server, path=path, digest=digest_of(content), message_id=message_id)))

    def named(self, account: str, user: str) -> None:
        """Records an acknowledged rename, or the user name of a new account whose label differs from it."""
        self._users[account] = user
        self._end(self._begin(Naming(account=account, user=user)))

    def revoked(self, account: str) -> None:
        """Call this after the revocation was acknowledged."""
        self._begin(Revocation(account=account))

    def readmitting(self, account: str) -> None:
        """Call this before the account gets access again."""
        self._end([one for one in self.all(Revocation) if one.account == account][-1])

    @contextmanager
    def suspension(self, sequences: Iterable[str]) -> Iterator[None]:
        record = self._begin(Suspension(sequences=tuple(sequences)))
        yield
        self._end(record)

    def reached(self, milestone: str) -> None:
        self._end(self._begin(Milestone(name=milestone)))

    @contextmanager
    def _request[AnyRequest: Request](
        self, kind: type[AnyRequest], account: str, protocol: str, path: str, **fields: Any
    ) -> Iterator[AnyRequest]:
        request = self._begin(kind(account=account, user=self.user_of(account), protocol=protocol, path=path, **fields))
        try:
            yield request
        finally:
            self._end(request)

    def _begin[AnyRecord: Record](self, record: AnyRecord) -> AnyRecord:
        with self._lock:
            self._records.append(record)
        return record

    def _end(self, record: Record) -> None:
        with self._lock:
            record.ended = time.time()
            self._write(record)

    def _write(self, record: Record) -> None:
        if self.file:
            with self.file.open("a") as lines:
                print(json.dumps({"kind": type(record).__name__, **asdict(record)}), file=lines)
