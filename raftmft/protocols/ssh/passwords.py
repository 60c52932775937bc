"""The `password` method (RFC 4252, 8), with passwords as the client sent them.

asyncssh puts them through SASLprep, and ends the connection where that refuses a character, an emoji for one. It leaves
answers to keyboard-interactive as they are. Here both are alike: the node knows in which forms a password may be right.
"""

from __future__ import annotations

import asyncssh
from asyncssh import auth
from asyncssh.packet import SSHPacket, String


class PasswordAuth(auth._ServerPasswordAuth):
    """One attempt by a password, with a new one if the client was asked for that."""

    async def _start(self, packet: SSHPacket) -> None:
        changes = packet.get_boolean()
        try:
            texts = [packet.get_string().decode() for _ in range(1 + changes)]
        except UnicodeDecodeError:
            raise asyncssh.ProtocolError("Invalid password auth request") from None
        packet.check_end()
        try:
            is_in = await (self._conn.change_password(self._username, *texts) if changes
                           else self._conn.validate_password(self._username, *texts))
        except asyncssh.PasswordChangeRequired as asked:
            self.send_packet(auth.MSG_USERAUTH_PASSWD_CHANGEREQ, String(asked.prompt), String(asked.lang))
            return
        if is_in:
            await self.send_success()
        else:
            self.send_failure()


def take_passwords_as_sent() -> None:
    """Has all servers of this process do so. AssertionError if asyncssh keeps its methods elsewhere."""
    assert b"password" in auth._server_auth_handlers, "asyncssh has no table of methods"
    auth._server_auth_handlers[b"password"] = PasswordAuth
