"""A partner's SFTP server that records each file at the moment at which it gets its real name."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import asyncssh

from tests.support.rules.push_target import HOST, USER
from tests.support.rules.sftp_partner import Files, Partner


class RecordingPartner(Partner):
    """`received` has the paths and contents in order. While `is_down`, every connection is cut."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder / "files")
        self.root.mkdir(parents=True)
        self.key = folder / "login.key"
        self.host_key = folder / "host.pub"
        self.address = ""
        self.received: list[tuple[str, bytes]] = []
        self.on_file = lambda path, content: self.received.append((path, content))
        self.is_down = False
        self.refuses_logins = False
        USER.write_private_key(self.key)
        self.key.chmod(0o600)
        HOST.write_public_key(self.host_key)

    @property
    def arguments(self) -> tuple[str, ...]:
        """What follows `raftmft connection add NAME`."""
        return f"sftp://us@{self.address}", "--host-key", str(self.host_key), "--key-file", str(self.key)

    def collect_all(self) -> list[tuple[str, bytes]]:
        """Removes and returns what has been received."""
        received = self.received
        self.received = []
        for path in dict(received):
            (self.root / path).unlink()
        return received


class _RecordedFiles(Files):
    def posix_rename(self, old: bytes, new: bytes) -> None:
        self._step("rename", old, new)
        super().posix_rename(old, new)
        self._step("renamed", old, new)

    def _step(self, step: str, *paths: bytes) -> None:
        partner = self._partner
        if step == "renamed":
            file = Path(os.fsdecode(self.map_path(paths[1])))
            partner.on_file(os.path.relpath(file, partner.root), file.read_bytes())
        partner.connection = self.connection
        if partner.is_down:
            self.connection.abort()
            raise asyncssh.SFTPConnectionLost("down")
        super()._step(step, *paths)


@contextmanager
def recording_partner(folder: Path) -> Iterator[RecordingPartner]:
    partner = RecordingPartner(folder)
    has_started = threading.Event()
    stop = threading.Event()

    class Server(asyncssh.SSHServer):
        def connection_made(self, connection: asyncssh.SSHServerConnection) -> None:
            self._connection = connection
            if partner.is_down:
                connection.abort()

        def begin_auth(self, username: str) -> bool:
            if partner.refuses_logins:
                self._connection.set_authorized_keys(None)
            return True

    async def serve() -> None:
        server = await asyncssh.listen(
            "127.0.0.1",
            0,
            server_factory=Server,
            server_host_keys=[HOST],
            gss_host=None,
            max_startups=None,
            authorized_client_keys=asyncssh.import_authorized_keys(USER.export_public_key().decode()),
            sftp_factory=lambda channel: _RecordedFiles(channel, partner),
        )
        partner.address = f"127.0.0.1:{server.get_port()}"
        has_started.set()
        await asyncio.to_thread(stop.wait)
        server.close()

    (thread := threading.Thread(target=asyncio.run, args=(serve(),))).start()
    try:
        assert has_started.wait(60)
        yield partner
    finally:
        stop.set()
        thread.join()
