"""The command that revokes the access to an account."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_4, Command, command


@command(555, RELEASE_0_4)
class UserRevoke(Command):
    """Ends a user's sessions and sign-ins, and deletes their SSH keys, API keys, links, tokens and recovery codes.

    A `password_hash` of None keeps the password, and "" removes it.

    Value: {"sessions": [ids], "keys": [lines with their restrictions], "api_keys": [names], "links": [ids]}.
    """

    name: str
    password_hash: str | None = None
    actor: str = ""
