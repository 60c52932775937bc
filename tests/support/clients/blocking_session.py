"""SFTP sessions on a real cluster for synchronous tests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

from raftmft.protocols.ssh.sftp import packets as p
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.small_files import connect
from tests.support.worker.raw_client import RawSftp

LOG_MESSAGES = """
from raftmft.worker.link import LinkToNode

def logged(send):
    def send_and_log(self, message, *more):
        with open({file!r}, "a") as file:
            print(message.NAME, file=file)
        return send(self, message, *more)
    return send_and_log

LinkToNode.request, LinkToNode.notify = logged(LinkToNode.request), logged(LinkToNode.notify)
"""


class Session:
    """An SFTP session on one node, for a synchronous test."""

    def __init__(self, cluster: Cluster, name: str, run: Callable[[Any], Any]) -> None:
        self._messages = cluster.folder / f"{name}.messages"
        self._run = run
        self.sftp: RawSftp = run(connect(cluster, name))

    def do[T](self, work: Awaitable[T]) -> T:
        return self._run(work)

    def sent(self) -> list[str]:
        """The worker's messages so far, except the report of its load, which it sends once a second."""
        return [name for name in self._messages.read_text().split() if name != "load"]

    def without_messages[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Repeats the work until the worker has a lease for all of it, and returns the last result."""

        def attempt() -> list[T]:
            before = self.sent()
            result = self.do(work())
            return [result] if self.sent() == before else []

        return wait_for("requests without a message", attempt)[0]

    def open_locally(self, name: str) -> bytes:
        return self.without_messages(lambda: self.sftp.open_file(name, p.FXF_READ))


@contextmanager
def session(cluster: Cluster, name: str = "n1") -> Iterator[Session]:
    with asyncio.Runner() as runner:
        opened = Session(cluster, name, runner.run)
        try:
            yield opened
        finally:
            runner.run(opened.sftp.close())
