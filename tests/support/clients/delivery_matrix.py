"""The cells of the delivery matrix, and their possible results."""

from __future__ import annotations

from dataclasses import dataclass

from tests.support.clients.scenarios import MIB
from tests.support.clients.uploaders import SFTP, UPLOADERS, Uploader

SIZE = 2 * MIB + 77
CUT_AFTER_BYTES = 7 * MIB // 4
DELIVERED = "ok"
RESUMED = "resumes"
RESTARTED = "restarts"
FAILS = "reports failure"
REFUSED = "refused"
BEHIND_PROXIES = ("home", "home-empty-file", "drop-box-again", "existing-smaller")
"""A proxy changes how connections end, but not what a client sees of names and sizes, so one of each kind is enough."""


@dataclass(frozen=True)
class Destination:
    """Where the file goes. With `earlier_size`, the user has just uploaded another file under the same name."""

    name: str
    is_drop_box: bool = False
    earlier_size: int | None = None
    size: int = SIZE


DESTINATIONS = (
    Destination("home"),
    Destination("home-empty-file", size=0),
    Destination("drop-box", is_drop_box=True),
    Destination("drop-box-again", is_drop_box=True, earlier_size=SIZE),
    Destination("existing-smaller", earlier_size=MIB // 2),
    Destination("existing-equal", earlier_size=SIZE),
    Destination("existing-larger", earlier_size=SIZE + MIB // 2),
)


@dataclass(frozen=True)
class Cell:
    client: Uploader
    destination: Destination
    is_cut: bool
    has_proxy: bool

    def __str__(self) -> str:
        return (
            f"{self.client.name.replace('::', ' ')} by {self.client.protocol} to {self.destination.name}, "
            f"{'cut' if self.is_cut else 'intact'}, {'proxy' if self.has_proxy else 'direct'}"
        )

    @property
    def is_meaningful(self) -> bool:
        if self.has_proxy and (self.client.protocol == SFTP or self.destination.name not in BEHIND_PROXIES):
            return False
        if self.client.refusal:
            return self.destination.size > 0 and not self.is_cut
        return self.destination.size > 0 or not self.is_cut


CELLS = [
    cell
    for client in UPLOADERS
    for destination in DESTINATIONS
    for is_cut in (False, True)
    for has_proxy in (False, True)
    if (cell := Cell(client, destination, is_cut, has_proxy)).is_meaningful
]
