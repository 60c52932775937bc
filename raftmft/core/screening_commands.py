"""The commands of inspection and of content that nodes make, and the tables that they write."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.core.command import Attrs, Command, Path
from raftmft.core.manifest import Manifest


@dataclass(frozen=True, slots=True)
class MemberWrites(Command):
    """The member is a writer (writers.py) in its present epoch. Value: {}."""

    member: str


@dataclass(frozen=True, slots=True)
class Verdict:
    """The versions of the rules that accepted; or the `rule` that objects, or whose inspector did not say."""

    passed: tuple[int, ...] = ()
    rule: str = ""
    reason: str = ""
    is_doubt: bool = False

    @property
    def text(self) -> str:
        """For operators."""
        return f"{self.rule}: {self.reason}"


@dataclass(frozen=True, slots=True)
class ScreenedPublish(Command):
    """A Publish with its verdict. Value: as that; {} if the file is held back; or {"refused": why}."""

    session: int
    upload: int
    manifest: Manifest
    placement: int
    digest: str
    attrs: Attrs
    base: int
    goes_on: bool
    verdict: Verdict


@dataclass(frozen=True, slots=True)
class ScreenedRename(Command):
    """A Rename with the verdict on this `version` of the file. Value: {}, or {"refused": why}."""

    session: int
    source: Path
    target: Path
    replace: bool
    version: int
    verdict: Verdict


@dataclass(frozen=True, slots=True)
class HeldVerdict(Command):
    """What the inspectors say of a held file. Value: {}."""

    held: int
    verdict: Verdict


@dataclass(frozen=True, slots=True)
class HeldDecide(Command):
    """An administrator publishes a held file without a verdict, or drops it. Value: {"id": int}."""

    held: int
    release: bool
    actor: str = ""


SCREENING_COMMANDS: dict[int, type[Command]] = {
    140: MemberWrites, 141: ScreenedPublish, 142: ScreenedRename, 143: HeldVerdict, 144: HeldDecide}

LAYOUT = (
    "CREATE TABLE writers (id TEXT PRIMARY KEY, epoch INTEGER NOT NULL) WITHOUT ROWID",
    """CREATE TABLE held (
        id INTEGER PRIMARY KEY, parent INTEGER NOT NULL, name BLOB NOT NULL, session INTEGER NOT NULL,
        member TEXT NOT NULL, address TEXT NOT NULL, user TEXT NOT NULL, passed TEXT NOT NULL,
        since_ms INTEGER NOT NULL, error TEXT NOT NULL)""",
    "CREATE UNIQUE INDEX held_by_name ON held (parent, name)",
)
TABLES = {"writers": "id", "held": "id"}
