"""A process that tests the settings of a push: it logs in and looks at the target directory, and writes nothing.

The node sends an Order (link.py). The process answers with whether the test has passed, a text, and the server's
fingerprint if that is not among the pinned ones.
"""

from __future__ import annotations

import asyncio
import posixpath

import asyncssh

from raftmft.child.link import ChildLink
from raftmft.outbound.push_link import PushError, reason_of, shown
from raftmft.outbound.sftp.link import Order
from raftmft.outbound.sftp.login import UnknownHostKey, log_in
from raftmft.outbound.sftp.tolerance import start_sftp
from raftmft.outbound.sftp.transfer import look_up


async def _probe(order: Order) -> str:
    target = bytes.fromhex(order.target)
    directory = posixpath.dirname(target)
    async with await log_in(order) as connection:
        try:
            sftp = await start_sftp(connection)
            entry = await look_up(sftp, directory or b".")
            is_target_directory = (await look_up(sftp, target)).is_directory
        except asyncssh.Error as error:
            raise PushError(f"the login succeeded, but SFTP failed: {error.reason}") from None
    if is_target_directory:
        raise PushError(f"{shown(target)} is a directory; end to= with a slash to push into it")
    name = f"the directory {shown(directory)}" if directory else "the home directory"
    if entry.present and not entry.is_directory:
        raise PushError(f"the login succeeded, but {shown(directory)} is not a directory; change to=")
    state = (
        f"{name} exists"
        if entry.present
        else f"{name} does not exist yet, so a push will try to create it"
        if entry.absent
        else f"the server does not allow checking {name}"
    )
    return f"logged in as {order.user}; {state}"


def main(node: ChildLink) -> None:
    """Tests the order that the node sends."""
    try:
        node.send(True, asyncio.run(_probe(Order(**node.receive()[0]))), "")
    except (PushError, asyncssh.Error, OSError, ValueError) as error:
        node.send(False, reason_of(error), error.fingerprint if isinstance(error, UnknownHostKey) else "")
