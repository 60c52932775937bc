"""A search for what expires soon, to which each feature adds its items (`Feature.find_expiries`)."""

from __future__ import annotations

import hashlib
import math
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from cryptography import x509

from raftmft.core.validity import DAY_MS, Validity
from raftmft.node.api.attention import command_for
from raftmft.node.config.view import ConfigView, read_view
from raftmft.text.display import clipped

RECENT_MS = 30 * DAY_MS
MAX_CACHED = 50_000
_PEM = re.compile("-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")


class Expiry(NamedTuple):
    """Something that expires. `name` is the user, rule or other `owner` that has it, and `begin_ms` is 0 if unknown.

    It `is_quiet` if its expiry is routine, or if another entry of the status reports it.
    """

    kind: str
    owner: str
    name: str
    what: str
    end_ms: int
    fix: str
    command: str
    begin_ms: int = 0
    is_quiet: bool = False

    def is_urgent(self, now_ms: int) -> bool:
        """Whether the status warns. A short-lived item must be in the last quarter of its life."""
        if self.is_quiet or (self.owner == "user" and self.end_ms <= now_ms):
            return False
        return now_ms >= Validity(self.begin_ms, self.end_ms).warning_ms()


@dataclass(slots=True)
class ExpirySearch:
    """Collects the items that expire by `until_ms`, or have expired recently. `path` is that of the state.

    Work that takes long stops at trio's time `deadline_s`. Whatever was not examined gets a line in `unchecked`.
    """

    path: str
    now_ms: int
    until_ms: int
    deadline_s: float = math.inf
    has_https_port: bool = True
    items: list[Expiry] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)

    @property
    def since_ms(self) -> int:
        """The earliest expiry that is listed."""
        return self.now_ms - RECENT_MS

    def add(self, items: Iterable[Expiry]) -> None:
        """Keeps those of the items that are in the period."""
        self.items += [item for item in items if self.since_ms <= item.end_ms <= self.until_ms]

    async def read(self, find: Callable[[ConfigView], Iterable[Expiry]]) -> None:
        """Adds the items that `find` yields in a thread."""
        await read_view(self.path, lambda view: self.add(find(view)))

    async def read_certificates(self, owner: str, words: str, query: str, *values: Any) -> None:
        """Adds certificates from the rows (name, PEM text) of a query. `raftmft WORDS NAME` replaces them."""
        await self.read(
            lambda view: (
                item
                for name, pem in view.rows(query, *values)
                if pem
                for item in certificates_of(owner, name, pem, command_for(words, name))
            )
        )


_validities: dict[bytes, dict[str, tuple[int, int]]] = {}


def certificates_of(owner: str, name: str, pem: str, command: str) -> list[Expiry]:
    """Returns the certificates in a text. One that is there together with its renewal is omitted."""
    digest = hashlib.sha256(pem.encode(errors="replace")).digest()
    if (found := _validities.get(digest)) is None:
        if len(_validities) >= MAX_CACHED:
            _validities.clear()
        found = _validities[digest] = _parse(pem)
    return [
        Expiry(
            "certificate", owner, name, f"certificate {subject}", end_ms, "Replace the certificate.", command, begin_ms
        )
        for subject, (end_ms, begin_ms) in found.items()
    ]


def sas_of(owner: str, name: str, validity: tuple[float, float] | None, command: str) -> list[Expiry]:
    """Returns the expiry of an Azure SAS, if the Unix times of its beginning and end are known."""
    if validity is None:
        return []
    begin_ms, end_ms = (int(1000 * time_s) for time_s in validity)
    return [Expiry("sas", owner, name, "shared access signature", end_ms, "Give a new SAS.", command, begin_ms)]


def _parse(pem: str) -> dict[str, tuple[int, int]]:
    found: dict[str, tuple[int, int]] = {}
    for block in _PEM.findall(pem):
        with suppress(ValueError, x509.InvalidVersion):  # Its use reports a damaged certificate.
            one = x509.load_pem_x509_certificate(block.encode())
            subject = clipped(one.subject.rfc4514_string(), 200)
            validity = int(one.not_valid_after_utc.timestamp()) * 1000, int(one.not_valid_before_utc.timestamp()) * 1000
            found[subject] = max(validity, found.get(subject, validity))
    return found
