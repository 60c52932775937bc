"""The command that changes the operator's logo."""

from __future__ import annotations

from raftmft.core.command import WEB_ACCESS, Command, Frees, command


@command(325, WEB_ACCESS, Frees.NEVER)
class LogoSet(Command):
    """Sets the logo to an image, or removes it if `image` is empty. Value: {}."""

    image: bytes
    actor: str = ""
