"""The `password` method (RFC 4252, section 8), with passwords passed on exactly as the client sent them.

asyncssh normalizes passwords with SASLprep, and ends the connection if that rejects a character such as an emoji. It
does not normalize keyboard-interactive answers. Here, neither is normalized, because the node knows which forms of a
password are valid.
"""

from __future__ import annotations

import asyncssh
from asyncssh import auth
from asyncssh.packet import SSHPacket, String


class PasswordAuth(auth._ServerPasswordAuth):
    """One password attempt, which includes a new password if the client was asked for one."""

    async def _start(self, packet: SSHPacket) -> None:
        changes = packet.get_boolean()
        try:
            texts = [packet.get_string().decode() for _ in range(1 + changes)]
        except UnicodeDecodeError:
            raise asyncssh.ProtocolError("Invalid password auth request") from None
        packet.check_end()
        try:
            is_in = await (
                self._conn.change_password(self._username, *texts)
                if changes
                else self._conn.validate_password(self._username, *texts)
            )
        except asyncssh.PasswordChangeRequired as asked:
            self.send_packet(auth.MSG_USERAUTH_PASSWD_CHANGEREQ, String(asked.prompt), String(asked.lang))
            return
        if is_in:
            await self.send_success()
        else:
            self.send_failure()


def take_passwords_as_sent() -> None:
    """Installs PasswordAuth for all servers of this process. Raises AssertionError if asyncssh has changed."""
    assert b"password" in auth._server_auth_handlers, "asyncssh has no table of methods"
    auth._server_auth_handlers[b"password"] = PasswordAuth
