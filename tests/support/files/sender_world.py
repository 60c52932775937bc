"""Senders that use FileSession as the clients of each protocol do, on the two nodes of
tests/support/session_model/world.py.
"""

import itertools
import json
from contextlib import asynccontextmanager, suppress

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.rules.registry import READ_HERE
from raftmft.files.errors import FILE_ERRORS
from raftmft.files.handles import REPLACE, WriteMode
from raftmft.files.limits import MAX_DATA
from raftmft.files.sender_view import Query
from raftmft.files.stream_upload import APPEND, CONTINUE, StreamUpload, progress_at
from raftmft.files.whole_upload import WholeUpload
from raftmft.wire.client_guesses import Guess
from tests.support.session_model.world import TwoNodes

IN_PLACE = WriteMode(create=True)


class Cut(BaseException):
    """The client's connection has failed. `Senders.cut` decides what the server notices."""


class Senders(TwoNodes):
    """ann may use every protocol. With `has_rule`, `take` moves her uploads from /in to /out."""

    def __init__(self, folder, *, is_inline=True, has_rule=False):
        super().__init__(folder, ["ann", "bob"], is_inline=is_inline)
        self.arrange("set user ann", protocols="all")
        self._clients = {}
        self._unnoticed = []
        self._ports = itertools.count(5000)
        for name in b"in", b"out":
            self.world.ok(c.Mkdir(self.world.login(), (name,)))
        if has_rule:
            self.world.ok(c.RuleSet("r", json.dumps({**READ_HERE, "on": ["upload"], "actions": [{"line": "move"}]}), 0))

    def arrange(self, words, **fields):
        self.world.ok(c.Arrange(encode([Change(*words.split(), fields)]), ""))

    async def connect(self, protocol="sftp", software="", node=0, host="192.0.2.1", user="ann"):
        software = "SSH-2.0-OpenSSH_9.2" if software == "OpenSSH" else software
        machine = self.world.machine
        member = f"id-n{node + 1}"
        who = (
            member,
            machine.members.epoch(member),
            user,
            f"{host}:{next(self._ports)}",
            "password",
            machine.users.get(user).credential,
        )
        login = {
            "sftp": c.ClientLogin(*who, client=software),
            "https": c.ProtocolLogin(*who, protocol=protocol),
            "ftps": c.FtpLogin(*who, client=software, protocol=protocol, is_tls=True),
        }[protocol]
        client = await self.nodes[node].login(user, self.world.ok(login)["session"])
        files = client.node.connections.file_session(client.server.session)
        files.user.resumes_overwrites = Guess.RESUMES_OVERWRITES.applies_to(software)
        self._clients[files] = client
        return files

    def sftp_of(self, files):
        return self._clients[files]

    async def leave(self, files):
        await files.close()
        await self._clients.pop(files).lose()

    @asynccontextmanager
    async def session(self, *words, **more):
        files = await self.connect(*words, **more)
        yield files
        await self.leave(files)

    async def cut(self, files, how="reset"):
        """The server notices a "reset" at once, a "silent" cut in `notice`, and a "dead node" commits nothing more."""
        if how == "reset":
            return await self.leave(files)
        client = self._clients[files]
        client.node.servers.discard(client.server)
        self._unnoticed.append(files)
        if how == "dead node":
            self.world.ok(c.Logout(files.user.id))

    async def notice(self):
        while self._unnoticed:
            await self.leave(self._unnoticed.pop())

    async def store(self, path, data):
        async with self.session() as files:
            await put(files, path, data)

    async def content(self, path):
        """The published bytes, as a reader gets them that trusts LSTAT. None if there is no file."""
        async with self.session() as files:
            with suppress(*FILE_ERRORS):
                size = (await files.stat(path, follow=False)).size
                handle = await files.open_read(path)
                data = b"".join([piece async for piece in await files.read(handle, 0, MAX_DATA)])
                assert size == len(data)
                return data

    async def take(self):
        """Runs the rule's waiting events, and returns the content that they have delivered."""
        delivered = []
        for event in self.world.machine.events.page(state="waiting")[::-1]:
            self.world.ok(c.EventAction(event.id, event.turn, "move", f"/ann/out/{event.id}"))
            delivered.append(await self.content(b"out/%d" % event.id))
        return delivered


async def _write(files, handle, offset, data, cut_at):
    await files.write(handle, offset, memoryview(data[:cut_at]))
    if cut_at is not None:
        raise Cut
    await files.commit(handle)


async def _stream(upload, data, cut_at):
    await upload.__aenter__()
    await upload.write(memoryview(data[:cut_at]))
    if cut_at is not None:
        raise Cut
    await upload.commit()


async def stat_size(files, path):
    with suppress(*FILE_ERRORS):
        return (await files.stat(path, query=Query.SIZE)).size
    return 0


async def ftp_size(files, path):
    with suppress(*FILE_ERRORS):
        return await progress_at(files, path)
    return 0


async def listing(files, path=b"in"):
    return {name: attrs.size async for name, attrs in files.entries(path)}


# Each sender returns if its client would report success. With `cut_at`, it raises Cut after that many bytes.
async def put(files, path, data, cut_at=None, how=REPLACE):
    await _write(files, await files.open_write(path, how), 0, data, cut_at)


async def https_put(files, path, data, cut_at=None):
    await _stream(WholeUpload(files, path, None), data, cut_at)


async def ftp_store(files, path, data, cut_at=None):
    await _stream(StreamUpload(files, path), data, cut_at)


async def lftp(files, path, data, cut_at=None):
    size = await stat_size(files, path)
    await _write(files, await files.open_write(path, IN_PLACE if size else REPLACE), size, data[size:], cut_at)


async def curl(files, path, data, cut_at=None):
    if not (size := await stat_size(files, path)) or size < len(data):
        await _write(files, await files.open_write(path, APPEND if size else REPLACE), size, data[size:], cut_at)


async def reput(files, path, data, cut_at=None):
    size = await stat_size(files, path)
    await _write(files, await files.open_write(path, APPEND), size, data[size:], cut_at)


async def append_without_offset(files, path, data, cut_at=None):
    await put(files, path, data[await stat_size(files, path) :], cut_at, APPEND)


async def psftp(files, path, data, cut_at=None):
    size = files.attrs_of(handle := await files.open_write(path, CONTINUE)).size
    await _write(files, handle, size, data[size:], cut_at)


async def paramiko_append(files, path, data):
    handle = await files.open_write(path, APPEND)
    size = 0
    with suppress(*FILE_ERRORS):
        size = files.attrs_of(handle).size
    await _write(files, handle, size, data, None)


async def resume_by_lstat(files, path, data, cut_at=None):
    size = (await files.stat(path, follow=False, query=Query.ATTRIBUTES)).size
    await _write(files, await files.open_write(path, IN_PLACE), size, data[size:], cut_at)


async def ftp_append(files, path, data, cut_at=None):
    if not (size := await ftp_size(files, path)) or size < len(data):
        await _stream(StreamUpload(files, path, APPEND if size else REPLACE), data[size:], cut_at)


async def filezilla(files, path, data, cut_at=None):
    size = (await listing(files)).get(path.removeprefix(b"in/")) or 0
    if not size or size < len(data):
        await _stream(StreamUpload(files, path, CONTINUE if size else REPLACE, offset=size), data[size:], cut_at)
