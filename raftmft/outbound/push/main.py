"""A process that pushes files through a connection, for features/rules/actions/push.py.

outbound/push_link.py describes its messages. An order is a Task with two more fields: `endpoint`, and `size`, which is
the size of the content or 0 if that is unknown. A relative target begins at the endpoint's directory.
"""

from __future__ import annotations

from contextlib import AsyncExitStack, closing
from dataclasses import asdict, replace
from typing import Any

from raftmft.child.link import ChildLink
from raftmft.outbound.push_link import CredentialsRefused, PushError, PushJournal, PushSource, ServerError, Task, serve
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import FileError, LoginRefused, RemoteError
from raftmft.outbound.remote.endpoint import DIRECTORY, FTPS, SFTP, Endpoint


class PushSession(AsyncExitStack):
    """Keeps the client of the first task until it is closed, so all tasks must have the same endpoint.

    Except for SFTP, the clients block, which is harmless because the process does nothing else. Each is slow to import.
    """

    def __init__(self, node: ChildLink) -> None:
        super().__init__()
        self._node = node
        self._client: Any = None

    async def deliver(self, endpoint: Endpoint, task: Task, size: int) -> None:
        """Delivers a file. Raises PushError or RemoteError, after which the session must be closed."""
        if endpoint.kind == SFTP:
            return await self._deliver_by_sftp(endpoint, task)
        source = PushSource(self._node)
        journal = PushJournal(self._node, task)
        if await journal.has_delivered(source):
            return journal.finish()
        if endpoint.kind == FTPS:
            from raftmft.outbound.push.ftps import FtpsDelivery
            from raftmft.outbound.remote.ftps import FtpsRemote

            self._client = self._client or self.enter_context(closing(FtpsRemote(endpoint, lambda step, detail: None)))
            await FtpsDelivery(self._client, task, source, journal).deliver()
            journal.finish()
        elif endpoint.kind == DIRECTORY:
            from raftmft.outbound.push.directory import DirectoryDelivery, DirectoryStore

            # The root is opened for each file, which checks its marker, and lets it be unmounted in between.
            with closing(DirectoryStore(endpoint, overwrite=task.overwrite)) as store:
                await DirectoryDelivery(store, task, source, journal).deliver()
                journal.finish()
        else:
            from raftmft.outbound.push.bucket import BucketDelivery
            from raftmft.outbound.remote.clients import objects_of

            self._client = self._client or self.enter_context(closing(objects_of(endpoint)))
            await BucketDelivery(self._client, task, size, source, journal).deliver()
            journal.finish()

    async def _deliver_by_sftp(self, endpoint: Endpoint, task: Task) -> None:
        from raftmft.outbound.remote.sftp import NAMES, login_of
        from raftmft.outbound.sftp.link import Order
        from raftmft.outbound.sftp.main import SftpSession

        target = checks.joined(checks.directory_of(endpoint), bytes.fromhex(task.target))
        self._client = self._client or await self.enter_async_context(SftpSession(self._node, NAMES))
        await self._client.deliver(Order(**asdict(login_of(endpoint)), **asdict(replace(task, target=target.hex()))))


def main(node: ChildLink) -> None:
    """Carries out the orders that the node sends."""

    async def deliver(order: dict[str, Any]) -> None:
        endpoint = Endpoint(**order.pop("endpoint"))
        size = order.pop("size", 0)
        try:
            await session.deliver(endpoint, Task(**order), size)
        except FileError as error:
            raise PushError(str(error)) from None
        except RemoteError as error:
            raise (CredentialsRefused if isinstance(error, LoginRefused) else ServerError)(str(error)) from None

    session = PushSession(node)
    serve(node, session, deliver)
