"""The commands about the cluster's mail server."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, RELEASE_0_5, Command, Frees, InPlan, command


@command(520, RELEASE_0_4, Frees.NEVER, in_plan=InPlan.BATCHED)
class MailServerSet(Command):
    """Sets the mail server to `spec`, which is JSON without secrets, or removes it if `spec` is "". Value: {}."""

    spec: str
    sealed: bytes = b""
    actor: str = ""


@command(967, RELEASE_0_5, Frees.NEVER)
class MailTokenLease(Command):
    """Reserves the use of the OAuth refresh token for `holder`, a random name. Value: {"granted": bool}."""

    holder: str


@command(968, RELEASE_0_5, Frees.NEVER)
class MailTokenRelease(Command):
    """Ends a lease, and replaces the sealed refresh token `before` by `after`, unless that is empty. Value: {}."""

    holder: str
    before: bytes
    after: bytes
