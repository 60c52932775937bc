"""A process that puts one file on another SFTP server, for node/actions/push.py.

outbound/push_link.py describes its standard input and output.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable

import asyncssh

from raftmft.outbound.push_link import FINAL_STATUS, Journal, PushError, Source, Stage, shown
from raftmft.outbound.sftp.delivery import Delivery
from raftmft.outbound.sftp.link import Order
from raftmft.outbound.sftp.login import log_in
from raftmft.outbound.sftp.transfer import DISCONNECTED, CannotResume
from raftmft.text.display import clipped


async def push(order: Order) -> None:
    """Delivers the file. Raises PushError, asyncssh.Error or OSError."""
    source = Source()
    journal = Journal(order)

    async def in_session(work: Callable[[Delivery], Awaitable[None]]) -> None:
        async with await log_in(order) as connection:
            try:
                await work(Delivery(await connection.start_sftp_client(), order, source, journal))
            except (*DISCONNECTED, asyncssh.ConnectionLost, ConnectionError):
                raise PushError("the connection was lost; the next attempt resumes the push") from None
            except asyncssh.SFTPError as error:
                raise PushError(f"{shown(bytes.fromhex(order.target))}: {error.reason}") from None
            journal.finish()

    if journal.progress.stage == Stage.DELIVERED:
        await source.seek(journal.progress.offset)
        if source.digest == journal.progress.digest and await source.at_end():
            return journal.finish()
    try:
        await in_session(Delivery.deliver)
    except CannotResume:  # ending the session is the only way to give up a handle without CLOSE
        await in_session(Delivery.start_over)


def main() -> int:
    """Carries out the order on standard input, and returns the exit status."""
    try:
        asyncio.run(push(Order(**json.loads(sys.stdin.buffer.readline()))))
    except (PushError, asyncssh.Error, OSError, ValueError) as error:
        print(clipped(getattr(error, "strerror", "") or str(error) or type(error).__name__), file=sys.stderr)
        return FINAL_STATUS if isinstance(error, PushError) and error.final else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
