"""Combines the attempts to upload the same content into one file."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import PurePosixPath

from tests.soaks.site.checks.evidence import Row
from tests.soaks.site.checks.findings import grouped
from tests.soaks.site.ledger import ACKNOWLEDGED, REFUSED, Draft, Ledger, Upload

NEVER = float("inf")


@dataclass(eq=False)
class File:
    attempts: list[Upload]

    def __str__(self) -> str:
        return f"{self.upload} ({self.upload.digest[:12]})"

    @property
    def upload(self) -> Upload:
        return self.attempts[-1]

    @property
    def began(self) -> float:
        return self.attempts[0].began

    @property
    def acknowledged(self) -> float:
        """The time of the first acknowledgment, or NEVER."""
        return min((one.ended for one in self.attempts if one.outcome == ACKNOWLEDGED), default=NEVER)

    @property
    def last_acknowledged(self) -> float:
        """Differs from `acknowledged` if the sender has repeated a batch."""
        return max((one.ended for one in self.attempts if one.outcome == ACKNOWLEDGED), default=NEVER)

    @property
    def max_publications(self) -> int:
        return sum(one.outcome != REFUSED for one in self.attempts)

    @property
    def contents(self) -> dict[str, str]:
        """The name of the file and of each of its entries, by digest."""
        return {self.upload.digest: name_of(self.upload.path), **{digest: name for name, digest in self.upload.entries}}

    def is_readable_by(self, account: str) -> bool:
        return account in (self.upload.account, *self.upload.readers) and self.may_be_published

    @property
    def may_be_published(self) -> bool:
        return self.max_publications > 0 and not self.upload.is_infected


class Files:
    def __init__(self, ledger: Ledger) -> None:
        self.all = [File(attempts) for attempts in grouped(ledger.all(Upload), lambda one: one.digest).values()]
        self.by_digest = {digest: file for file in self.all for digest in file.contents}
        self.pieces = {one.digest for one in ledger.all(Draft) if one.is_piece}
        self._by_size = ledger.digests_by_size()

    def digest_in(self, row: Row) -> str:
        return row["digest"] or self._by_size.get(row["size"], "")


def name_of(path: str) -> str:
    return PurePosixPath(path).name


def unnumbered(path: str) -> str:
    """Removes the number that the cluster adds to a name that is taken."""
    return re.sub(r"( \(\d+\)|-\d{1,6})(?=(\.\w+)?$)", "", path)
