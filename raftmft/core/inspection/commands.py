"""Commands that carry or override the verdicts of inspection."""

from __future__ import annotations

from raftmft.core.command import AUTOMATION, Attrs, Command, Path, TypedCommand, Verdict, command
from raftmft.core.manifest import Manifest
from raftmft.core.values import InspectedValue, PublishValue

IN_DOUBT = "the file could not be inspected, and is not accepted; try again later"
"""Callers recognize the rejection by this replicated text, so it cannot be reworded."""


@command(141, AUTOMATION)
class ScreenedPublish(TypedCommand[PublishValue]):
    """A Publish with its verdict."""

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
class ScreenedRename(TypedCommand[InspectedValue]):
    """A Rename with the verdict on this `version` of the file."""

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
