"""A process that pushes files through a connection, for features/rules/actions/push.py.

outbound/push_link.py describes its messages. An order is a Task with two more fields: `endpoint`, and `size`, which is
the size of the content or 0 if that is unknown. A relative target begins at the endpoint's directory.
"""

from __future__ import annotations

import posixpath
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from typing import Any

from raftmft.child.link import ChildLink
from raftmft.outbound.push_link import CredentialsRefused, PushError, PushJournal, PushSource, ServerError, Task, serve
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import FileError, LoginRefused, RemoteError
from raftmft.outbound.remote.endpoint import DIRECTORY, FTPS, SFTP, Endpoint
from raftmft.outbound.work_ahead import LookAhead


class PushSession(AsyncExitStack):
    """Keeps the client of the first task until it is closed, so all tasks must have the same endpoint.

    Except for SFTP, the clients block, which is harmless because the process does nothing else. Each is slow to import.
    """

    def __init__(self, node: ChildLink) -> None:
        super().__init__()
        self._node = node
        self._client: Any = None
        self._writer: Any = None
        self._targets: LookAhead[Any]
        self._directory = b""

    def write_ahead(self, name: str, content: bytes) -> None:
        """Starts writing a temporary file beside the target of the last task, which went by FTPS or SFTP."""
        if self._writer:
            self._writer.files.add(posixpath.join(self._directory, name.encode()), content)
        else:
            self._client.write_ahead(name, content)

    async def deliver(self, endpoint: Endpoint, task: Task, size: int) -> None:
        """Delivers a file. Raises PushError or RemoteError, after which the session must be closed."""
        if endpoint.kind == SFTP:
            return await self._deliver_by_sftp(endpoint, task)
        source = PushSource(self._node)
        journal = PushJournal(self._node, task)
        if await journal.has_delivered(source):
            return journal.finish()
        if endpoint.kind == FTPS:
            from raftmft.outbound.push.ftps import FtpsDelivery, FtpsWriter
            from raftmft.outbound.remote.ftps import FtpsRemote

            if self._client is None:
                self._client = self.enter_context(closing(FtpsRemote(endpoint, lambda step, detail: None)))
                self._writer = self.enter_context(closing(FtpsWriter(self._node, endpoint, self._client)))
                self.push_async_callback(self._writer.files.aclose)
            self._directory = posixpath.dirname(bytes.fromhex(task.target))
            await FtpsDelivery(self._client, task, source, journal).deliver_with(self._writer)
            journal.finish()
        elif endpoint.kind == DIRECTORY:
            from raftmft.outbound.push.directory import DirectoryDelivery, DirectoryStore

            # The root is opened for each file, which checks its marker, and lets it be unmounted in between.
            with closing(DirectoryStore(endpoint, overwrite=task.overwrite)) as store:
                await DirectoryDelivery(store, task, source, journal).deliver()
                journal.finish()
        else:
            from raftmft.outbound.push.bucket import BucketDelivery, look_ahead
            from raftmft.outbound.remote.clients import objects_of

            if self._client is None:
                self._client = self.enter_context(closing(objects_of(endpoint)))
                self._targets = look_ahead(self._client)
            await BucketDelivery(self._client, task, size, source, journal).deliver(self._targets)
            journal.finish()

    async def _deliver_by_sftp(self, endpoint: Endpoint, task: Task) -> None:
        from raftmft.outbound.remote.sftp import NAMES, login_of
        from raftmft.outbound.sftp.link import Order
        from raftmft.outbound.sftp.main import SftpSession

        def whole(target: str) -> str:
            return target and checks.joined(checks.directory_of(endpoint), bytes.fromhex(target)).hex()

        task = replace(task, target=whole(task.target), next_target=whole(task.next_target))
        self._client = self._client or await self.enter_async_context(SftpSession(self._node, NAMES))
        await self._client.deliver(Order(**vars(login_of(endpoint)), **vars(task)))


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
    serve(node, session, deliver, session.write_ahead)
