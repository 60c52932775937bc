"""A process that puts files on another SFTP server, for features/rules/actions/push.py.

outbound/push_link.py describes its messages.
"""

from __future__ import annotations

import posixpath
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

import asyncssh

from raftmft.child.link import ChildLink
from raftmft.outbound.push_link import PushError, PushJournal, PushSource, ServerError, reason_of, serve, shown
from raftmft.outbound.sftp.ahead import SftpAhead
from raftmft.outbound.sftp.delivery import Delivery
from raftmft.outbound.sftp.link import Order
from raftmft.outbound.sftp.login import PUSH_NAMES, OptionNames, log_in
from raftmft.outbound.sftp.tolerance import start_sftp
from raftmft.outbound.sftp.transfer import DISCONNECTED, CannotResume


class SftpSession(AsyncExitStack):
    """Logs in for the first order, and stays logged in until it is closed."""

    def __init__(self, node: ChildLink, names: OptionNames) -> None:
        super().__init__()
        self._node = node
        self._names = names
        self._sftp: asyncssh.SFTPClient | None = None
        self._ahead: SftpAhead
        self._directory = b""

    def write_ahead(self, name: str, content: bytes) -> None:
        """Starts writing a temporary file beside the target of the last order."""
        self._ahead.files.add(posixpath.join(self._directory, name.encode()), content)

    async def deliver(self, order: Order) -> None:
        """Carries out an order. Raises PushError, after which the session must be closed."""
        source = PushSource(self._node)
        journal = PushJournal(self._node, order)

        async def run(work: Callable[[Delivery], Awaitable[None]]) -> None:
            if self._sftp is None:
                self._sftp = await start_sftp(await self.enter_async_context(await log_in(order, self._names)))
                self._ahead = SftpAhead(self._node, self._sftp)
                self.push_async_callback(self._ahead.files.aclose)
            self._directory = posixpath.dirname(bytes.fromhex(order.target))
            try:
                await work(Delivery(self._sftp, self._ahead, order, source, journal))
            except (*DISCONNECTED, asyncssh.ConnectionLost, ConnectionError):
                raise ServerError("the connection was lost; the next attempt resumes the push") from None
            except asyncssh.SFTPError as error:
                raise PushError(f"{shown(bytes.fromhex(order.target))}: {error.reason}") from None

        if await journal.has_delivered(source):
            return journal.finish()
        try:
            try:
                await run(Delivery.deliver)
            except CannotResume:  # ending the session is the only way to give up a handle without CLOSE
                self._sftp = None
                await self.aclose()
                await run(Delivery.start_over)
        except (asyncssh.Error, OSError) as error:
            raise ServerError(reason_of(error)) from None
        except ValueError as error:
            raise PushError(reason_of(error)) from None
        journal.finish()


def main(node: ChildLink) -> None:
    """Carries out the orders that the node sends."""
    session = SftpSession(node, PUSH_NAMES)
    serve(node, session, lambda order: session.deliver(Order(**order)), session.write_ahead)
