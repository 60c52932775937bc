"""A process that pushes one file through a connection, for features/rules/actions/push.py.

outbound/push_link.py describes its messages. The order is a Task with two more fields: `endpoint`, and `size`, which is
the size of the content or 0 if that is unknown. A relative target begins at the endpoint's directory.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import asdict, replace

from raftmft.child.link import Link
from raftmft.outbound.push_link import Journal, PushError, Source, Task, report_end
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import RemoteError
from raftmft.outbound.remote.endpoint import DIRECTORY, FTPS, SFTP, Endpoint


async def push(node: Link, endpoint: Endpoint, task: Task, size: int) -> None:
    """Delivers the file by FTPS or S3, or to a mounted directory. Raises PushError or RemoteError.

    The clients block, which is harmless because the process does nothing else. Each is slow to import.
    """
    source, journal = Source(node), Journal(node, task)
    if await journal.has_delivered(source):
        return journal.finish()
    if endpoint.kind == FTPS:
        from raftmft.outbound.push.ftps import FtpsDelivery
        from raftmft.outbound.remote.ftps import FtpsRemote

        with closing(FtpsRemote(endpoint, lambda step, detail: None)) as remote:
            await FtpsDelivery(remote, task, source, journal).deliver()
            journal.finish()
    elif endpoint.kind == DIRECTORY:
        from raftmft.outbound.push.directory import DirectoryDelivery, DirectoryStore

        with closing(DirectoryStore(endpoint, overwrite=task.overwrite)) as store:
            await DirectoryDelivery(store, task, source, journal).deliver()
            journal.finish()
    else:
        from raftmft.outbound.push.s3 import S3Delivery
        from raftmft.outbound.remote.s3_objects import Objects

        with closing(Objects(endpoint, lambda step, detail: None)) as objects:
            await S3Delivery(objects, task, size, source, journal).deliver()
            journal.finish()


def _push_by_sftp(node: Link, endpoint: Endpoint, task: Task) -> None:
    from raftmft.outbound.remote.sftp import NAMES, login_of
    from raftmft.outbound.sftp import main as sftp
    from raftmft.outbound.sftp.link import Order

    target = checks.joined(checks.directory_of(endpoint), bytes.fromhex(task.target))
    sftp.run(node, Order(**asdict(login_of(endpoint)), **asdict(replace(task, target=target.hex()))), NAMES)


def main(node: Link) -> None:
    """Carries out the order that the node sends."""
    (order,) = node.receive()
    endpoint = Endpoint(**order.pop("endpoint"))
    size = order.pop("size", 0)
    if endpoint.kind == SFTP:
        return _push_by_sftp(node, endpoint, Task(**order))
    try:
        asyncio.run(push(node, endpoint, Task(**order), size))
    except (PushError, RemoteError) as error:
        return report_end(node, error)
    report_end(node)
