"""Serves the control connections of one worker, from the greeting to the end of their sessions."""

from __future__ import annotations

import asyncio
import logging
import socket
import time

from raftmft.files.user_session import UserSession
from raftmft.logs.lines import fields
from raftmft.protocols.ftp import commands, limits
from raftmft.protocols.ftp.contexts import SessionTls
from raftmft.protocols.ftp.control import Control
from raftmft.protocols.ftp.relayed_ports import RelayedPorts
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.ftp.session import FtpSession
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient, Authenticator, Host
from raftmft.protocols.tls import TLS_HANDSHAKE, ConnectionLost, TooSlow

log = logging.getLogger(__name__)

LAST_CODES = (221, 421)
"""The connection is closed after these replies."""


class FtpServer:
    """Serves the FTP connections that the node hands over."""

    def __init__(self, host: Host, authenticator: Authenticator) -> None:
        self._host = host
        self._authenticator = authenticator

    async def serve(
        self,
        accepted: socket.socket,
        client: AcceptedClient,
        settings: FtpSettings,
        tls: SessionTls,
        *,
        is_implicit: bool,
        entry: RelayedPorts | None = None,
    ) -> None:
        """Serves a connection until it ends. `tls` must be its own, since it ties data connections to the login."""
        try:
            control = await Control.open(
                accepted, client.limit_s, settings.keepalive_s, tls.context if is_implicit else None, self._host.timings
            )
        except OSError as error:
            log.debug(
                "a connection from %s was lost before it could be served: %s",
                client.address,
                error,
                extra=fields(address=client.address),
            )
            accepted.close()
            self._host.ended_without_login(client)
            return
        await FtpConnection(
            FtpSession(
                self._host, self._authenticator, settings, tls, control, client, entry, protects_data=is_implicit
            )
        ).serve()


class FtpConnection:
    """One control connection. Implements `ClientConnection` of protocols/host.py."""

    def __init__(self, state: FtpSession) -> None:
        self._state = state
        self._control = state.control
        self._host = state.host
        self.session: UserSession | None = None
        self._is_cut = self._has_quit = False

    @property
    def client(self) -> AcceptedClient:
        """The client, with its software once it has sent CLNT."""
        return self._state.client

    def is_busy(self) -> bool:
        """Returns whether the client has a file open, or is probably between two files of a batch."""
        has_files = self.session is not None and self.session.handle_count > 0
        return has_files or self._control.active_s > time.monotonic() - self._host.timings.ftp_active_s

    def disconnect(self, reason: str) -> None:
        """Tells the client why, and ends the connection and its transfer."""
        self._control.reply_now(FtpReply(421, reason))
        self._control.abort()
        if self._state.interrupt is not None:
            self._state.interrupt()
        for stream in self._state.closing:
            stream.abort()

    async def serve(self) -> None:
        """Executes commands until the connection ends, and then ends the session."""
        self._host.connected(self)
        try:
            await self._execute_commands()
        except CommandFailed as failure:
            self._control.reply_now(failure.reply)
        except TooSlow:
            if self.session is None:
                self._control.reply_now(FtpReply(421, "The time to log in has passed"))
        except ConnectionLost:
            self._is_cut = self._control.stream.is_lost and not self._has_quit
        except Exception:
            about = {"address": self.client.address} if self.session is None else self.session.about
            log.exception(
                "an FTP session ended because of an internal error; please report this", extra=fields(**about)
            )
            self._control.reply_now(FtpReply(421, "Internal error; see the server's log"))
        finally:
            await self._end()

    async def _execute_commands(self) -> None:
        control = self._control
        count = 0
        if control.stream.is_tls:
            await control.handshake(self._state.tls)
        await control.reply(self._state.settings.greeting)
        while True:
            command = await control.next_command()
            count += 1
            self._has_quit = command.verb == "QUIT"
            if self.session is None and count > limits.MAX_COMMANDS_BEFORE_LOGIN:
                raise CommandFailed(421, "Too many commands before the login")
            reply = await commands.execute(self._state, command)
            if self.session is None and self._state.user is not None:
                self.session = self._state.user
                self._host.logged_in(self)
            if reply is not None:
                await control.reply(reply)
                if reply.code in LAST_CODES:
                    return

    async def _end(self) -> None:
        self._state.set_data_port(None)
        if self.session is None:  # it counts as waiting for a login for as long as it is open
            if not self._control.stream.is_tls and self._control.stream.first_byte == TLS_HANDSHAKE:
                self._state.tls.log(
                    "implicit",
                    "the client uses implicit TLS on the port for explicit TLS; set it to "
                    "explicit TLS, or let it dial ftp_implicit_port",
                )
            await self._control.stream.close(limits.LINGER_S)
            self._host.ended_without_login(self.client)
            self._host.disconnected(self, [])
        else:
            self._host.disconnected(self, [self._host.spawn(self._close_files())])
            await self._control.stream.close(limits.LINGER_S)

    async def _close_files(self) -> None:
        """The client may close the data connection of its last download a moment after the control connection."""
        closing = self._state.closing
        if closing:
            await asyncio.wait(closing.values(), timeout=limits.LINGER_S)
        for stream in closing:
            stream.abort()
        await asyncio.gather(*closing.values())
        await self._state.files.close()
        if self._is_cut and self._state.stored_names:  # unlike a FIN, a reset does not finish an upload in blocks
            user = self._state.files.user
            user.end_reason = user.end_reason or "connection lost"
