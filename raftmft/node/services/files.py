"""What workers ask about names: each request becomes a command, or a barrier and a local read.

Nothing here is decided: `core` decides, in `apply`. This file checks the shape of what a worker sent (a worker is not
trusted with more than its own sessions), and adds the locations of chunks that lie here. Opens to read: reads.py.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

import trio

from raftmft.core import commands as c
from raftmft.core.fs import downloads
from raftmft.core.fs.namespace import ROW
from raftmft.core.identity.access.rights import READ
from raftmft.core.inspection.commands import ScreenedPublish, ScreenedRename
from raftmft.core.manifest import Manifest, split_ids
from raftmft.core.outcome import Code, Rejection
from raftmft.core.rules.actions.commands import OpenChecksum
from raftmft.errors import RaftmftError
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.host.clock import now_ms
from raftmft.node.rules.inspection import InspectionRunner
from raftmft.node.services.batches import Batcher
from raftmft.node.services.digests import Digests
from raftmft.node.services.reads import End, Reads
from raftmft.node.services.takeovers import Takeovers
from raftmft.node.state import ReplicatedState
from raftmft.node.workers.workers import Worker

MAX_NAMES_A_PAGE = 1000
PUBLISH_LIMIT_S = 4.5
MAX_PLACEMENTS = 8
"""How often members may change while one upload is published or checkpointed before it is told to fail."""
MAX_INSPECTIONS = 3
"""How often the rules may change under one CLOSE."""
RELEASE_DELAY_S, RELEASES_AT_ONCE = 0.1, 256
MAX_RELEASED = 10_000
"""Closed uploads whose end waits to be committed. One that is forgotten ends with its session."""
UMASK = 0o022
"""Taken from the mode that is asked for what is new, as sshd is usually started: OpenSSH's sftp asks for 0777 for every
directory, ssh2 of node.js for 0666 for every file. A mode that is set afterwards is taken as it is.
"""
_ATTRS = ("size", "mode", "uid", "gid", "atime", "mtime")


class Files:
    """Serves the fs.* and read.end requests of all workers."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, chunks: Chunks, reads: Reads,
                 inspection_runner: InspectionRunner | None = None) -> None:
        """Without a `screener`, what a rule wants inspected is refused."""
        self._inspection_runner = inspection_runner
        self._state, self._epoch, self._chunks, self._reads = state, epoch, chunks, reads
        self._takeovers = Takeovers(chunks.worker_of)
        self._digests = Digests()
        self._released: Batcher[c.EndUpload] = Batcher(
            self._end_all, delay_s=RELEASE_DELAY_S, most_at_once=RELEASES_AT_ONCE, most_waiting=MAX_RELEASED)
        state.subscribe(self._takeovers.applied)
        self.operations: dict[str, Callable[[Worker, dict[str, Any]], Awaitable[Any]]] = {
            "fs.stat": self._stat, "fs.list": self._list, "fs.open": self._open, "fs.begin": self._begin,
            "fs.checkpoint": self._checkpoint, "fs.publish": self._publish, "fs.end": self._end,
            "fs.mkdir": self._mkdir, "fs.rmdir": self._rmdir, "fs.remove": self._remove, "fs.rename": self._rename,
            "fs.setstat": self._setstat, "fs.symlink": self._symlink, "fs.link": self._link, "fs.copy": self._copy,
            "fs.base": self._base, "fs.statvfs": self._statvfs, "read.end": self._read_end,
            "fs.release": self._release, "digest.told": self._digest_told,
        }

    async def run(self) -> None:
        """Records reads, ends released uploads, and tells workers of those that were taken over, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._reads.run)
            nursery.start_soon(self._takeovers.run)
            nursery.start_soon(self._released.run)

    async def finish(self) -> None:
        """Commits what is to be recorded of reads, at the end of a session and at a clean stop."""
        await self._reads.finish()

    async def _stat(self, worker: Worker, args: dict[str, Any]) -> Any:
        user, path, follow = _user(worker, args), _path(args["path"]), bool(args.get("follow", True))
        await self._epoch.barrier()
        machine = self._state.machine
        known = args.get("own")
        own = machine.uploads.seen_at(user, int(args["session"]), path, follow=follow, among=known) if known else 0
        looked = _answer(machine.namespace.look(user, path, follow=follow))
        if (held := machine.inspection.held.own(user, path, follow=follow)) is not None:
            looked["entry"] = held.entry
        elif looked["entry"] is None and (found := machine.tombstones.at(user, path, now_ms())) is not None:
            looked["entry"] = found[0].entry
        return {**looked, "upload": own}

    async def _list(self, worker: Worker, args: dict[str, Any]) -> Any:
        user, path = _user(worker, args), _path(args["path"])
        after = None if args.get("after") is None else _bytes(args["after"])
        if after is None:
            await self._epoch.barrier()  # later pages go on from what the first one was promised
        limit = max(1, min(int(args["limit"]), MAX_NAMES_A_PAGE))  # to SQLite, a negative one is none
        machine = self._state.machine
        entries = _answer(machine.namespace.rows(user, path, after, limit + 1))
        own = machine.uploads.seen_in(user, int(args["session"]), path) if args.get("own") else []
        dots = _answer(machine.namespace.dots(user, path)) if after is None else []
        return {"entries": entries[:limit], "more": len(entries) > limit, "uploads": own,
                "dots": [[entry[key] for key in ROW] for entry in dots]}

    async def _open(self, worker: Worker, args: dict[str, Any]) -> Any:
        session, in_use = _session(worker, args), self._chunks.in_use
        await self._settled(worker, args)
        with in_use.asking():
            value = await self._open_version(worker, args)
            in_use.opened(session, int(value["open"]), int(value["file"]), int(value["version"]), _content(value))
        return {**value, "locations": self._chunks.locate(split_ids(value["ids"])),
                "digests": self._digests.known(value["file"], value["version"])}

    async def _open_version(self, worker: Worker, args: dict[str, Any]) -> Any:
        """A sender may ask for the checksum of its fresh upload: by name, or through a handle if it may read there."""
        session, path = _session(worker, args), _path(args["path"])
        try:
            return await self._reads.open(session, path)
        except Rejected as refusal:
            allowed = (Code.NOT_FOUND, Code.PERMISSION) if args.get("checksum") else (Code.NOT_FOUND,)
            if refusal.code not in allowed or not self._state.machine.senders.may_checksum(
                    _user(worker, args), path, now_ms()):
                raise
        return await self._epoch.value(OpenChecksum(session, path))

    async def _begin(self, worker: Worker, args: dict[str, Any]) -> Any:
        await self._settled(worker, args)
        with self._chunks.in_use.asking():
            value = await self._epoch.value(c.BeginUpload(
                _session(worker, args), _path(args["path"]), create=bool(args["create"]),
                truncate=bool(args["truncate"]), exclusive=bool(args["exclusive"]), append=bool(args["append"]),
                mode=_mode_of_new(args)))
            is_old = bool(value["ids"]) and (value["partial"] or int(value["version"]) < int(value["placement"]))
            self._chunks.begin(int(value["upload"]), worker, 0 if is_old else int(value["placement"]), _content(value))
        return {**value, "locations": self._chunks.locate(split_ids(value["ids"]))}

    async def _checkpoint(self, worker: Worker, args: dict[str, Any]) -> Any:
        upload, manifest, session = int(args["upload"]), _manifest(args), _session(worker, args)
        return await self._under_one_placement(
            upload, manifest, lambda placement: c.Checkpoint(session, upload, manifest, placement), is_prefix=True)

    async def _publish(self, worker: Worker, args: dict[str, Any]) -> Any:
        upload = int(args["upload"])
        self._chunks.check_all_held(upload)
        manifest, session, digest = _manifest(args), _session(worker, args), str(args["digest"])
        attrs, base, goes_on = _attrs(args["attrs"]), int(args.get("base") or 0), bool(args.get("goes_on"))
        stored = self._chunks.in_use.stored(upload)
        value = await self._publish_inspected(c.Publish(session, upload, manifest, 0, digest, attrs, base, goes_on))
        if goes_on:
            self._chunks.in_use.goes_on(upload, manifest, stored)
        else:
            self._chunks.end(upload)
        return value

    async def _publish_inspected(self, plain: c.Publish, attempts: int = MAX_INSPECTIONS) -> Any:
        command: c.Publish | ScreenedPublish = plain
        if self._inspection_runner and (case := self._state.machine.inspection.case_of_publish(plain)):
            command = ScreenedPublish(plain.session, plain.upload, plain.manifest, 0, plain.digest, plain.attrs,
                                      plain.base, plain.goes_on, await self._inspection_runner.verdict(case))
        try:
            return _unless_refused(await self._under_one_placement(
                plain.upload, plain.manifest, lambda placement: replace(command, placement=placement)))
        except Rejected as refusal:
            if refusal.code != Code.UNINSPECTED or attempts == 1:
                raise
        return await self._publish_inspected(plain, attempts - 1)

    async def _rename_inspected(self, plain: c.Rename) -> Any:
        try:
            return await self._epoch.value(plain)
        except Rejected as refusal:
            case = self._state.machine.guards.case_of_rename(plain) if refusal.code == Code.UNINSPECTED else None
            if case is None or self._inspection_runner is None:
                raise
        return _unless_refused(await self._epoch.value(ScreenedRename(
            plain.session, plain.source, plain.target, plain.replace, case.version,
            await self._inspection_runner.verdict(case))))

    async def _settled(self, worker: Worker, args: dict[str, Any]) -> None:
        if self._inspection_runner:
            await self._inspection_runner.settled(_user(worker, args), _path(args["path"]))

    async def _under_one_placement(self, upload: int, manifest: Manifest, command: Callable[[int], c.Command], *,
                                   is_prefix: bool = False) -> Any:
        """Proposes `command(placement)` once all of `manifest` is held under that placement epoch; again when members
        changed meanwhile, since a command refused for that reason has changed nothing.
        """
        for attempt in range(MAX_PLACEMENTS):
            placement = await self._chunks.covered(upload, manifest, is_prefix)
            try:
                return await self._epoch.value(command(placement), timeout_s=PUBLISH_LIMIT_S)
            except Rejected as refusal:
                if refusal.code != Code.STALE_PLACEMENT or attempt == MAX_PLACEMENTS - 1:
                    raise
            await self._epoch.barrier()  # until the change is applied here, too
        raise AssertionError("the last attempt returns or raises")

    async def _end(self, worker: Worker, args: dict[str, Any]) -> Any:
        upload = int(args["upload"])
        self._chunks.end(upload)
        return await self._epoch.value(c.EndUpload(_session(worker, args), upload, bool(args["keep"])))

    async def _release(self, worker: Worker, args: dict[str, Any]) -> None:
        """A CLOSE after an fsync changes nothing that a client can see: many of them share a commit, later."""
        command = c.EndUpload(_session(worker, args), int(args["upload"]), False)
        self._chunks.end(command.upload)
        self._released.add(command)

    async def _end_all(self, commands: list[c.EndUpload]) -> None:
        async def end(command: c.EndUpload) -> None:
            with suppress(RaftmftError):  # as in Upload.end: the state machine ends it with its session
                await self._epoch.execute(command)

        async with trio.open_nursery() as nursery:
            for command in commands:
                nursery.start_soon(end, command)

    async def _mkdir(self, worker: Worker, args: dict[str, Any]) -> Any:
        return await self._epoch.value(
            c.Mkdir(_session(worker, args), _path(args["path"]), _mode_of_new(args)))

    async def _rmdir(self, worker: Worker, args: dict[str, Any]) -> Any:
        return await self._epoch.value(c.Rmdir(_session(worker, args), _path(args["path"])))

    async def _remove(self, worker: Worker, args: dict[str, Any]) -> Any:
        return await self._epoch.value(c.Remove(_session(worker, args), _path(args["path"])))

    async def _rename(self, worker: Worker, args: dict[str, Any]) -> Any:
        command = c.Rename(_session(worker, args), _path(args["source"]), _path(args["target"]), bool(args["replace"]))
        try:
            return await self._rename_inspected(command)
        except Rejected as refusal:
            if refusal.code != Code.CONFLICT:
                raise
        await self._released.finish()  # a closed upload whose end is not committed keeps its file in its tree
        return await self._rename_inspected(command)

    async def _setstat(self, worker: Worker, args: dict[str, Any]) -> Any:
        if args.get("file"):
            await self._reads.settle(_session(worker, args))  # the state must know what the session has open
        return await self._epoch.value(c.SetStat(
            _session(worker, args), _path(args["path"]), _attrs(args["attrs"]), int(args.get("file") or 0),
            bool(args.get("follow", True))))

    async def _symlink(self, worker: Worker, args: dict[str, Any]) -> Any:
        return await self._epoch.value(c.Symlink(_session(worker, args), _path(args["path"]), _bytes(args["target"])))

    async def _link(self, worker: Worker, args: dict[str, Any]) -> Any:
        return await self._epoch.value(c.Link(_session(worker, args), _path(args["source"]), _path(args["target"])))

    async def _copy(self, worker: Worker, args: dict[str, Any]) -> Any:
        upload = int(args["upload"])
        await self._reads.settle(_session(worker, args))
        await self._chunks.require_source(upload, _manifest(args))
        try:
            value = await self._epoch.value(c.CopyData(
                _session(worker, args), upload, int(args["open"]), _manifest(args), int(args["bytes"])))
        except BaseException:
            self._chunks.inherits(upload)
            raise
        # What was published under the present placement need not be asked for again, chunk by chunk.
        placement = self._state.machine.settings.placement
        self._chunks.inherits(upload, placement if int(value["version"]) >= placement else 0)
        return {}

    async def _base(self, worker: Worker, args: dict[str, Any]) -> Any:
        """The present version of the file that an upload appends to, in the shape of fs.begin's answer."""
        session, machine = _session(worker, args), self._state.machine
        await self._epoch.barrier()
        upload = machine.uploads.get(int(args["upload"]))
        if upload is None or upload.session != session:
            raise Rejected(Code.STALE_UPLOAD, "the upload has ended or was taken over by another session")
        content = machine.namespace.content(upload.file)
        where = machine.namespace.where(upload.file, upload.parent, upload.name)
        if content is None or where is None:
            raise Rejected(Code.NOT_FOUND, "the file was removed while it was being written")
        if not machine.namespace.place(_user(worker, args), *where).rights & READ:
            raise Rejected(Code.PERMISSION, "no rule gives the right to read what another session wrote")
        version, manifest, digest = content
        self._chunks.inherits(upload.id, content=manifest)
        return {"version": version, "size": manifest.size, "depth": manifest.depth, "ids": manifest.ids,
                "digest": digest, "placement": machine.settings.placement,
                "locations": self._chunks.locate(manifest.id_list())}

    async def _statvfs(self, worker: Worker, args: dict[str, Any]) -> Any:
        """Room in bytes: the quota of the home or folder, or that of the whole cluster where there is none."""
        session, path = _session(worker, args), _path(args["path"])
        await self._epoch.barrier()
        room, read_only = _answer(self._state.machine.namespace.room_at(session, path))
        total, free = self._chunks.disk_bytes()
        if room.quota_bytes:
            total, free = room.quota_bytes, max(0, room.quota_bytes - room.used_bytes)
        return {"total": total, "free": free, "files": room.files, "read_only": read_only}

    async def _read_end(self, worker: Worker, args: dict[str, Any]) -> None:
        session, number = _session(worker, args), int(args["open"])
        self._chunks.in_use.closed(session, number)
        ranges = tuple((_count(start), _count(end)) for start, end in args["ranges"][:downloads.MAX_REPORTED_RANGES])
        if args["ending"] not in downloads.ENDINGS:
            raise ValueError("no read ends like this")
        self._reads.ended(End(session, number, _count(args["bytes"]), _count(args["size"]), args["ending"], ranges))

    async def _digest_told(self, worker: Worker, args: dict[str, Any]) -> None:
        row = self._state.machine.users.get(_user(worker, args))
        file, version = int(args["file"]), int(args["version"])
        # Of other users' files, and of what is out of date already, nothing is believed.
        if row is not None and self._state.machine.references.is_current(row.uid, file, version):
            self._digests.told(file, version, str(args["algorithm"]), str(args["digest"]))


def _session(worker: Worker, args: dict[str, Any]) -> int:
    session = int(args["session"])
    if session not in worker.sessions:
        raise Rejected(Code.NO_SESSION, "the session has ended")
    return session


def _user(worker: Worker, args: dict[str, Any]) -> str:
    return worker.sessions[_session(worker, args)]


def _path(value: Any) -> tuple[bytes, ...]:
    if not isinstance(value, list) or not all(isinstance(name, bytes) for name in value):
        raise ValueError("a path must be a list of byte strings")
    return tuple(value)


def _bytes(value: Any) -> bytes:
    if not isinstance(value, bytes):  # bytes(n) would be n zeros, however many
        raise ValueError("a target, ids and a name must be byte strings")
    return value


def _count(value: Any) -> int:
    if not 0 <= int(value) < 1 << 63:
        raise ValueError("a number of bytes is out of range")
    return int(value)


def _optional_int(value: Any) -> int | None:
    return None if value is None else int(value)


def _mode_of_new(args: dict[str, Any]) -> int | None:
    mode = _optional_int(args.get("mode"))
    return None if mode is None else mode & ~UMASK


def _attrs(value: dict[str, Any]) -> c.Attrs:
    return c.Attrs(**{key: _optional_int(value.get(key)) for key in _ATTRS})


def _content(value: dict[str, Any]) -> Manifest:
    """What an answer of the state machine lets the worker read."""
    return Manifest(int(value["size"]), int(value["depth"]), bytes(value["ids"]))


def _manifest(args: dict[str, Any]) -> Manifest:
    manifest = Manifest(int(args["size"]), int(args["depth"]), _bytes(args["ids"]))
    problem = manifest.problem()
    if problem:
        raise RaftmftError(f"the worker sent a malformed manifest: {problem}")
    return manifest


def _unless_refused(value: dict[str, Any]) -> dict[str, Any]:
    if "refused" in value:
        raise Rejected(Code.REFUSED, value["refused"])
    return value


def _answer(value: Any) -> Any:
    if isinstance(value, Rejection):
        raise Rejected(value.code, value.text)
    return value
