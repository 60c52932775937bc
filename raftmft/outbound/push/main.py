"""A process that pushes one file through a connection, for features/rules/actions/push.py.

outbound/push_link.py describes its standard input and output. The order is a Task with two more fields: `endpoint`, and
`size`, which is the size of the content or 0 if that is unknown. A relative target begins at the endpoint's directory.
"""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import closing
from dataclasses import asdict, replace

from raftmft.outbound.push_link import Journal, PushError, Source, Task, report_failure
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import RemoteError
from raftmft.outbound.remote.endpoint import FTPS, SFTP, Endpoint


async def push(endpoint: Endpoint, task: Task, size: int) -> None:
    """Delivers the file by FTPS or S3. Raises PushError or RemoteError.

    The clients block, which is harmless because the process does nothing else. Each is slow to import.
    """
    source, journal = Source(), Journal(task)
    if await journal.has_delivered(source):
        return journal.finish()
    if endpoint.kind == FTPS:
        from raftmft.outbound.push.ftps import FtpsDelivery
        from raftmft.outbound.remote.ftps import FtpsRemote

        with closing(FtpsRemote(endpoint, lambda step, detail: None)) as remote:
            await FtpsDelivery(remote, task, source, journal).deliver()
            journal.finish()
    else:
        from raftmft.outbound.push.s3 import S3Delivery
        from raftmft.outbound.remote.s3_objects import Objects

        with closing(Objects(endpoint, lambda step, detail: None)) as objects:
            await S3Delivery(objects, task, size, source, journal).deliver()
            journal.finish()


def _push_by_sftp(endpoint: Endpoint, task: Task) -> int:
    from raftmft.outbound.remote.sftp import NAMES, login_of
    from raftmft.outbound.sftp import main as sftp
    from raftmft.outbound.sftp.link import Order

    target = checks.joined(checks.directory_of(endpoint), bytes.fromhex(task.target))
    return sftp.run(Order(**asdict(login_of(endpoint)), **asdict(replace(task, target=target.hex()))), NAMES)


def main() -> int:
    """Carries out the order on standard input, and returns the exit status."""
    order = json.loads(sys.stdin.buffer.readline())
    endpoint = Endpoint(**order.pop("endpoint"))
    size = order.pop("size", 0)
    if endpoint.kind == SFTP:
        return _push_by_sftp(endpoint, Task(**order))
    try:
        asyncio.run(push(endpoint, Task(**order), size))
    except (PushError, RemoteError) as error:
        return report_failure(error)
    return 0


if __name__ == "__main__":
    sys.exit(main())
