"""A process that puts one file on another SFTP server, for features/rules/actions/push.py.

outbound/push_link.py describes its messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import asyncssh

from raftmft.child.link import Link
from raftmft.outbound.push_link import Journal, PushError, ServerError, Source, report_end, shown
from raftmft.outbound.sftp.delivery import Delivery
from raftmft.outbound.sftp.link import Order
from raftmft.outbound.sftp.login import PUSH_NAMES, OptionNames, log_in
from raftmft.outbound.sftp.tolerance import start_sftp
from raftmft.outbound.sftp.transfer import DISCONNECTED, CannotResume


async def _push(node: Link, order: Order, names: OptionNames) -> None:
    source = Source(node)
    journal = Journal(node, order)

    async def in_session(work: Callable[[Delivery], Awaitable[None]]) -> None:
        async with await log_in(order, names) as connection:
            try:
                await work(Delivery(await start_sftp(connection), order, source, journal))
            except (*DISCONNECTED, asyncssh.ConnectionLost, ConnectionError):
                raise ServerError("the connection was lost; the next attempt resumes the push") from None
            except asyncssh.SFTPError as error:
                raise PushError(f"{shown(bytes.fromhex(order.target))}: {error.reason}") from None
            journal.finish()

    if await journal.has_delivered(source):
        return journal.finish()
    try:
        await in_session(Delivery.deliver)
    except CannotResume:  # ending the session is the only way to give up a handle without CLOSE
        await in_session(Delivery.start_over)


def run(node: Link, order: Order, names: OptionNames) -> None:
    """Carries out an order, and reports its end."""
    try:
        asyncio.run(_push(node, order, names))
    except (PushError, asyncssh.Error, OSError, ValueError) as error:
        return report_end(node, error)
    report_end(node)


def main(node: Link) -> None:
    """Carries out the order that the node sends."""
    run(node, Order(**node.receive()[0]), PUSH_NAMES)
