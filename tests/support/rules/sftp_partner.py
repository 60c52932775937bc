"""A partner's SFTP server with the limits and faults of real ones, for tests of `push`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import asyncssh


@dataclass
class Partner:
    """`hooks` maps a step, such as "write" or "renamed", to a function that is called with its file names."""

    root: Path
    options: dict[str, str] = field(default_factory=dict)
    hooks: dict[str, Callable[..., object]] = field(default_factory=dict)
    offsets: str = "honoured"
    stalls_at_bytes: int | None = None
    stalled: Callable[[], object] = lambda: None
    written_bytes: int = 0
    read_bytes: int = 0
    closed: list[str] = field(default_factory=list)
    connection: Any = None

    def files(self) -> dict[str, bytes]:
        return {file.name: file.read_bytes() for file in self.root.iterdir()}

    def refuse(self, error: type[asyncssh.SFTPError], *steps: str) -> None:
        def hook(*_: str) -> None:
            raise error("not here")

        self.hooks |= dict.fromkeys(steps, hook)

    def cut(self, step: str, when: Callable[..., bool] = lambda *_: True) -> None:
        """Drops the connection once, without an answer."""

        def hook(*names: str) -> None:
            if when(*names):
                del self.hooks[step]
                self.connection.abort()
                raise asyncssh.SFTPConnectionLost("cut")

        self.hooks[step] = hook

    def cut_after(self, count: int) -> None:
        self.cut("write", lambda _: self.written_bytes >= count)

    def collect(self, *names: str) -> None:
        (self.root / names[-1]).unlink()


class Files(asyncssh.SFTPServer):
    def __init__(self, channel: Any, partner: Partner) -> None:
        super().__init__(channel, chroot=bytes(partner.root))
        self._partner = partner
        self._writing: dict[object, bytes] = {}
        partner.connection = channel.get_connection()

    def _step(self, step: str, *paths: bytes) -> None:
        if self.channel.is_closing():
            raise asyncssh.SFTPConnectionLost("cut")
        if hook := self._partner.hooks.get(step):
            hook(*(os.fsdecode(os.path.basename(path)) for path in paths))

    def open(self, path: bytes, pflags: int, attrs: asyncssh.SFTPAttrs) -> object:
        if not pflags & asyncssh.FXF_WRITE:
            self._step("open to read", path)
            return super().open(path, pflags, attrs)
        self._step("create" if pflags & asyncssh.FXF_CREAT else "reopen", path)
        pflags |= {"truncated": asyncssh.FXF_TRUNC, "appended": asyncssh.FXF_APPEND}.get(self._partner.offsets, 0)
        file = super().open(path, pflags, attrs)
        self._writing[file] = path
        self._step("opened", path)
        return file

    def read(self, file: Any, offset: int, size: int) -> Any:
        self._partner.read_bytes += len(data := super().read(file, offset, size))
        return data

    async def write(self, file: Any, offset: int, data: bytes) -> int:
        partner = self._partner
        if partner.stalls_at_bytes is not None and partner.written_bytes >= partner.stalls_at_bytes:
            partner.stalls_at_bytes = None
            partner.stalled()
            await self.channel.wait_closed()
        await asyncio.sleep(0)  # lets the answers to earlier writes leave
        self._step("write", self._writing[file])
        if partner.offsets == "refused" and offset != file.tell():
            raise asyncssh.SFTPOpUnsupported("only sequential writes")
        partner.written_bytes += len(data)
        super().write(file, offset, data)
        file.flush()
        return len(data)

    def close(self, file: Any) -> None:
        path = self._writing.pop(file, None)
        super().close(file)
        if path and not self.channel.is_closing():
            self._partner.closed.append(os.fsdecode(os.path.basename(path)))
            self._step("closed", path)

    def rename(self, old: bytes, new: bytes) -> None:
        self._step("rename", old, new)
        super().rename(old, new)
        self._step("renamed", old, new)

    def posix_rename(self, old: bytes, new: bytes) -> None:
        self._step("posix-rename", old, new)
        super().posix_rename(old, new)
