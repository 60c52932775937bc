"""Commands that carry or override the verdicts of inspection."""

from __future__ import annotations

from raftmft.core.command import FIFTH, Attrs, Command, Path, Verdict, command
from raftmft.core.manifest import Manifest


@command(141, FIFTH)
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


@command(142, FIFTH)
class ScreenedRename(Command):
    """A Rename with the verdict on this `version` of the file. Value: {}, or {"refused": why}."""

    session: int
    source: Path
    target: Path
    replace: bool
    version: int
    verdict: Verdict


@command(143, FIFTH)
class HeldVerdict(Command):
    """What the inspectors say of a held file. Value: {}."""

    held: int
    verdict: Verdict


@command(144, FIFTH)
class HeldDecide(Command):
    """An administrator publishes a held file without a verdict, or drops it. Value: {"id": int}."""

    held: int
    release: bool
    actor: str = ""
