"""A client that keeps uploading while the members of a cluster change."""

from __future__ import annotations

import asyncio
import threading
import time
from itertools import pairwise

import asyncssh

from tests.support import tiers
from tests.support.cluster.harness import wait_for

PAUSE_S = tiers.scaled(0.03, 0)
"""Between two files. A writer without a pause takes a whole processor from the other tests."""
PASSWORD = "a password for this test only"


class Writer:
    """One session that publishes small files, one after another, until told to stop."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._stop = threading.Event()
        self.done: list[float] = []
        self.failures: list[str] = []
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()))

    async def _run(self) -> None:
        async with asyncssh.connect(
            "127.0.0.1", self._port, username="ann", password=PASSWORD, known_hosts=None, config=None, client_keys=None
        ) as connection:
            async with connection.start_sftp_client() as sftp:
                number = 0
                while not self._stop.is_set():
                    try:
                        async with sftp.open(f"f{number}", "wb") as file:
                            await file.write(b"%d " % number * 500)
                        self.done.append(time.monotonic())
                    except (asyncssh.Error, OSError) as error:
                        self.failures.append(f"f{number}: {error}")
                    number += 1
                    await asyncio.sleep(PAUSE_S)

    def __enter__(self) -> Writer:
        self._thread.start()
        wait_for("the first file", lambda: self.done or not self._thread.is_alive())
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(60)

    def gaps_s(self, since: float) -> list[float]:
        """The times between the successes since then."""
        times = [since, *(at for at in self.done if at > since), time.monotonic()]
        return [b - a for a, b in pairwise(times)]

    def gap_s(self, since: float) -> float:
        """The longest time without a success since then."""
        return max(self.gaps_s(since))
