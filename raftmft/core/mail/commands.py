"""The command that sets the cluster's mail server."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, Command, Frees, command


@command(520, RELEASE_0_4, Frees.NEVER)
class MailServerSet(Command):
    """Sets the mail server to `spec`, which is JSON without secrets, or removes it if `spec` is "". Value: {}."""

    spec: str
    sealed: bytes = b""
    actor: str = ""
