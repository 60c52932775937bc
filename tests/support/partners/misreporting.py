"""An SFTP server that reports wrong sizes, and answers reads as some other products do."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import asyncssh

from raftmft.outbound.remote.endpoint import SFTP, Endpoint
from raftmft.outbound.sftp.pins import pins_in
from tests.support.partners.directories import DirectoryPartner

HOST = "127.0.0.1"


@dataclass
class Habits:
    """`sizes` are the reported sizes by name. A file named "endless" has no end, and "cut" ends early once."""

    sizes: dict[str, int | None] = field(default_factory=dict)
    max_reply_bytes: int = 1 << 30
    fails_at_end: bool = False
    was_cut: bool = False


class _Files(asyncssh.SFTPServer):
    def __init__(self, channel, directory: Path, habits: Habits) -> None:
        super().__init__(channel, chroot=bytes(directory))
        self._habits = habits

    def stat(self, path):
        attributes = asyncssh.SFTPAttrs.from_local(super().stat(path))
        attributes.size = self._habits.sizes.get(os.path.basename(path).decode(), attributes.size)
        return attributes

    lstat = stat

    def fstat(self, file):
        return self.stat(self.reverse_map_path(file.name))

    async def scandir(self, path):
        for name in os.listdir(self.map_path(path)):
            yield asyncssh.SFTPName(name, attrs=self.stat(os.path.join(path, name)))

    def read(self, file, offset, size):
        habits = self._habits
        name = os.path.basename(file.name)
        if name == b"endless":
            return os.urandom(size)
        data = super().read(file, offset, min(size, habits.max_reply_bytes))
        if name == b"cut" and not habits.was_cut:
            return b"" if offset else data[:1]
        if habits.fails_at_end and len(data) < size:
            raise asyncssh.SFTPFailure("read beyond the end")
        return data

    def close(self, file):
        self._habits.was_cut |= os.path.basename(file.name) == b"cut"
        super().close(file)


@contextmanager
def misreporting(folder: Path, habits: Habits) -> Iterator[DirectoryPartner]:
    """Runs the server on a new directory in `folder`."""
    directory = folder / "outbox"
    private = folder / "partner.key"
    public = folder / "partner.pub"
    directory.mkdir()
    key = asyncssh.generate_private_key("ssh-ed25519")
    key.write_private_key(private)
    key.write_public_key(public)
    private.chmod(0o600)
    has_started = threading.Event()
    stop = threading.Event()
    ports = []

    async def serve() -> None:
        server = await asyncssh.listen(
            HOST,
            0,
            server_host_keys=[key],
            authorized_client_keys=str(public),
            gss_host=None,
            max_startups=None,
            sftp_factory=lambda channel: _Files(channel, directory, habits),
        )
        ports.append(server.get_port())
        has_started.set()
        await asyncio.to_thread(stop.wait)
        server.close()

    thread = threading.Thread(target=asyncio.run, args=(serve(),))
    thread.start()
    try:
        assert has_started.wait(60)
        endpoint = Endpoint(
            kind=SFTP,
            host=HOST,
            port=ports[0],
            addresses=[HOST],
            user="u",
            key=private.read_text(),
            host_keys=pins_in(public.read_text()),
        )
        yield DirectoryPartner(
            endpoint, (f"sftp://u@{HOST}:{ports[0]}", "--host-key", str(public), "--key-file", str(private)), directory
        )
    finally:
        stop.set()
        thread.join()
