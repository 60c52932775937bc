"""Both servers side by side: OpenSSH's, and this one with its real state machine, each in a new home.

The home that most cases begin with is made by requests, the same for both.
"""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from typing import Any

from raftmft.protocols.ssh.sftp import packets as p
from tests.support.openssh import requests as a
from tests.support.openssh.reference_server import UID, Reference, end
from tests.support.openssh.requests import Ask, Reply, Side
from tests.support.session_model.world import TwoNodes

THINGS: tuple[Ask, ...] = (
    a.open_("file", a.PUT),
    a.write("f", 0, b"0123456789"),
    a.by_handle(p.CLOSE, "f"),
    a.open_("other", a.PUT),
    a.write("f", 0, b"other"),
    a.by_handle(p.CLOSE, "f"),
    a.mkdir("dir"),
    a.mkdir("full"),
    a.open_("full/inner", a.PUT),
    a.write("f", 0, b"inner"),
    a.by_handle(p.CLOSE, "f"),
    a.symlink("file", "tofile"),
    a.symlink("/full", "todir"),
    a.symlink("nowhere", "dangling"),
    a.symlink("loop", "loop"),
    a.symlink("../../full/inner", "dir/up"),
    a.by_path(p.REMOVE, "dir/up"),
)
"""A file, an empty and a full directory, and links to a file, a directory, nothing, and itself."""


class Pair:
    """Sessions with both servers. `renew` begins again with new homes."""

    def __init__(self, folder: Path) -> None:
        self._reference = Reference(folder)
        self._cluster = TwoNodes(folder, [])
        self._count = 0
        self._template: Path | None = None
        self._sides: list[Side] = []

    async def renew(self) -> None:
        """New homes with THINGS in them."""
        await self.end()
        self._count += 1
        user = f"user{self._count}"
        uid = self._cluster.world.user(user)
        client = await self._cluster.login(user, 0)
        client.server.session.uid = uid
        sftp, home = await self._reference.begin(self._template)
        self._sides = [Side("OpenSSH", sftp, UID), Side("raftmft", client, uid)]
        for side in self._sides if self._template is None else self._sides[1:]:
            for ask in THINGS:
                reply = await side.answer(ask)
                assert reply.kind == "handle" or reply.code == 0, (side.name, ask, reply)
        if self._template is None:
            self._template = home.with_name("template")
            subprocess.run(["cp", "-a", str(home), str(self._template)], check=True)

    async def answers(self, ask: Ask) -> tuple[Reply, Reply]:
        """What OpenSSH and what this server says."""
        theirs, ours = await asyncio.gather(*(side.answer(ask) for side in self._sides))
        return theirs, ours

    async def homes(self) -> list[dict[bytes, Any]]:
        """All that is in both homes: attributes by path, with a file's content and a link's target."""
        return list(await asyncio.gather(*(everything(side) for side in self._sides)))

    async def changes(self) -> list[str]:
        """What is not the same in both homes."""
        theirs, ours = await self.homes()
        return [
            f"{path!r:.60}: OpenSSH has {theirs.get(path)!r:.200}, raftmft {ours.get(path)!r:.200}"
            for path in {**theirs, **ours}
            if theirs.get(path) != ours.get(path)
        ]

    async def end(self) -> None:
        """Ends the sessions."""
        if self._sides:
            theirs, ours = self._sides
            await end(theirs.sftp)
            await ours.sftp.lose()
            self._sides = []

    async def close(self) -> None:
        """Ends everything."""
        await self.end()
        await self._cluster.close()


async def everything(side: Side, path: bytes = b"") -> dict[bytes, Any]:
    """What `homes` gives, of one side."""
    found: dict[bytes, Any] = {}
    listing = await side.all_names(path or b"/")
    if listing.kind == "status":
        return {path: listing}
    for name, attrs in listing.value:
        if name in (b".", b".."):
            continue
        at = path + b"/" + name
        mode = attrs["mode"] & 0o170000
        found[at] = [attrs]
        if mode == 0o040000:
            found.update(await everything(side, at))
        elif mode == 0o120000:
            found[at].append((await side.answer(a.by_path(p.READLINK, at))).value[0][0])
        else:
            found[at].append(await content(side, at))
    return found


async def content(side: Side, path: bytes) -> Any:
    """A file's bytes, or the status if it cannot be read."""
    opened = await side.answer(a.open_(path, a.READ, "content"))
    if opened.kind == "status":
        return opened
    data = b""
    while (reply := await side.answer(a.read("content", len(data), 1 << 17))).kind == "data":
        data += reply.value
    await side.answer(a.by_handle(p.CLOSE, "content"))
    return data
