"""Commands that carry or override the verdicts of inspection."""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, Attrs, Command, Path, Verdict, command
from raftmft.core.manifest import Manifest

IN_DOUBT = "the file could not be inspected, and is not accepted; try again later"


@command(141, AUTOMATION)
class ScreenedPublish(Command):
    """A Publish with its verdict. Value: that of Publish, {} if the file is left pending, or {"refused": message}."""

    session: int
    upload: int
    manifest: Manifest
    placement: int
    digest: str
    attrs: Attrs
    base: int
    goes_on: bool
    verdict: Verdict


@command(142, AUTOMATION)
class ScreenedRename(Command):
    """A Rename with the verdict on this `version` of the file. Value: {}, or {"refused": message}."""

    session: int
    source: Path
    target: Path
    replace: bool
    version: int
    verdict: Verdict


@command(143, AUTOMATION)
class HeldVerdict(Command):
    """Reports the inspectors' verdict on a pending file. Value: {}."""

    held: int
    verdict: Verdict


@command(144, AUTOMATION)
class HeldDecide(Command):
    """Publishes a pending file without a verdict, or deletes it, for an administrator. Value: {"id": int}."""

    held: int
    release: bool
    actor: str = ""
