"""Finds out which spellings name one remote directory, and which jobs therefore share files.

Records have paths as their job spells them. To compare two paths, a run translates both into *real paths*: it joins
them to their connections' directories, and has the server resolve the login directory and symbolic links. Any session
of an *account* can do that for all of its jobs, including those that have never run.
"""

from __future__ import annotations

import posixpath
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pulls.files import FileRecord, RemoteFile
from raftmft.core.pulls.jobs import MOVE, StoredPullJob, ancestors, rebased
from raftmft.features.connections.urls import server_of
from raftmft.features.pulls.fetcher import Fetcher
from raftmft.features.pulls.listing import MAX_DEPTH, PullListing, sliced
from raftmft.features.pulls.selection import PullSelection
from raftmft.outbound.remote import checks
from raftmft.outbound.remote.base import ConnectionStep, FileError, RemoteError
from raftmft.outbound.remote.endpoint import FTPS, SFTP, Endpoint

MAX_RESOLVED = 32
"""If the jobs of an account have more directories, a run does not look for symbolic links in the unrelated ones."""
Account = tuple[object, ...]


def account_of(server: Endpoint) -> Account:
    """Returns what two connections have in common if an absolute path names the same file in both."""
    return server.kind, server.host.lower().rstrip("."), server.port, server.user, server.bucket


def whole_path(server: Endpoint, path: bytes) -> bytes:
    """Returns a remote path of a connection as one that is absolute, or begins at the login directory."""
    whole = checks.joined(checks.directory_of(server), path)
    if server.kind not in (SFTP, FTPS):
        return b"/" + whole.lstrip(b"/")
    return b"/" * whole.startswith(b"/") + b"/".join(name for name in whole.split(b"/") if name not in (b"", b"."))


class JobIndex:
    """The jobs by their accounts and directories. It is in memory, because only the node can parse a URL."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._lock = trio.Lock()
        self._versions = (0, 0)
        self._sorted: dict[Account, list[tuple[bytes, int]]] = defaultdict(list)
        self._of_job: dict[int, tuple[Account, set[bytes]]] = {}

    async def refresh(self) -> tuple[int, int]:
        """Indexes the jobs and connections that have changed, and returns their latest versions."""
        store = self._machine.pulls
        async with self._lock:
            [versions] = store.rows(
                "SELECT (SELECT coalesce(max(version), 0) FROM pull_jobs), "
                "(SELECT coalesce(max(version), 0) FROM connections)"
            )
            if versions != self._versions:
                async for _, name in sliced(store.changed_since(self._versions[0])):
                    self._put(store.job(name))
                if self._versions[1]:
                    edited = store.rows("SELECT name FROM connections WHERE version > ?", self._versions[1])
                    async for (name,) in sliced(edited):
                        async for job in sliced(store.using(name)):
                            self._put(job)
                self._versions = versions
            return self._versions

    def few(self, account: Account) -> set[int] | None:
        """Returns all jobs of an account, or None if they have too many directories."""
        entries = self._sorted[account]
        return {job for _, job in entries} if len(entries) <= MAX_RESOLVED else None

    def near(self, account: Account, directory: bytes) -> set[int]:
        """Returns the jobs with a directory that is spelled like this one, or like one above or below it."""
        entries = self._sorted[account]
        stem = directory.rstrip(b"/")
        ranges = [(one, one + b"\0") for one in (directory, *ancestors(directory))]
        ranges.append((stem + b"/", stem + b"0") if directory else (b"", b"\xff\xff"))  # "0" follows "/"
        return {
            job
            for low, high in ranges
            for _, job in entries[bisect_left(entries, (low, 0)) : bisect_left(entries, (high, 0))]
        }

    def drop(self, job: int) -> None:
        """Forgets a job."""
        account, directories = self._of_job.pop(job, ((), set()))
        for directory in directories:
            del self._sorted[account][bisect_left(self._sorted[account], (directory, job))]

    def _put(self, job: StoredPullJob | None) -> None:
        if job is not None and (server := _server(self._machine, job)) is not None:
            self.drop(job.id)
            paths = (job.settings.source_path, *job.settings.archive_paths[:1])
            self._of_job[job.id] = account, directories = account_of(server), {whole_path(server, one) for one in paths}
            for directory in directories:
                insort(self._sorted[account], (directory, job.id))


class Neighbor(NamedTuple):
    """Another job on the same account, with the real paths of its directory and of its archives."""

    job: StoredPullJob
    selection: PullSelection
    source: bytes
    archives: list[bytes]


class Directories:
    """The remote directories of one job, for one attempt. Coroutines may ask the server, and raise RemoteError."""

    def __init__(self, machine: Machine, index: JobIndex, job: StoredPullJob, fetcher: Fetcher) -> None:
        self._machine = machine
        self._index = index
        self._job = job
        self._fetcher = fetcher
        self._server = _server(machine, job) or Endpoint(kind="", host="", port=0, addresses=[])
        self._account = account_of(self._server)
        self._real_paths: dict[bytes, bytes] = {}
        self._source = b""
        self._versions = (0, 0)
        self.neighbors: list[Neighbor] = []
        """Valid after `find_neighbors`. It includes disabled jobs."""

    async def selection(self) -> PullSelection:
        """Returns the job's selection, which recognizes its archives under any spelling."""
        settings = self._job.settings
        if not settings.recursive or not settings.archive_paths:
            return PullSelection(settings, self._machine.namespace.fresh.names)
        own = await self._located(self._job, self._server)
        if settings.after == MOVE and own.source.startswith(b"/") != own.archives[0].startswith(b"/"):
            raise RemoteError(
                ConnectionStep.DIRECTORY,
                "the server does not report its login directory, so moved files could be "
                "taken again; begin both --from and --move-to with a slash, or neither",
            )
        return own.selection

    async def check_archive(self) -> None:
        """Raises RemoteError if the job would move files to where they are."""
        settings = self._job.settings
        server = self._server
        if settings.after == MOVE and (
            await self._real(server, settings.source_path) == await self._real(server, settings.move_path)
        ):
            raise RemoteError(
                ConnectionStep.DIRECTORY,
                "--from and --move-to are the same directory on the server, so moved "
                "files would be taken again; give another --move-to",
            )

    async def find_neighbors(self) -> None:
        """Updates `neighbors`. This is cheap unless a job or a connection has changed."""
        if (versions := await self._index.refresh()) == self._versions:
            return
        candidates = self._index.few(self._account)
        neighbors = []
        if candidates != {self._job.id}:
            self._source = await self._real(self._server, self._job.settings.source_path)
        if candidates is None:
            home = await self._resolved(b"")
            spellings = {self._source}
            spellings.add(checks.joined(home, whole_path(self._server, self._job.settings.source_path)))
            spellings |= {relative for one in spellings if (relative := rebased(one, home, b"")) is not None}
            if rebased(home, self._source, b"") is not None:
                spellings.add(b"")
            candidates = {job for one in spellings for job in self._index.near(self._account, one)}
        async for number in sliced(sorted(candidates - {self._job.id})):
            if (job := self._machine.pulls.job_by_id(number)) is None:
                self._index.drop(number)
            elif (server := _server(self._machine, job)) is not None:
                neighbors.append(await self._located(job, server))
        self.neighbors = neighbors
        self._versions = versions

    def sharing(self, file: RemoteFile) -> list[tuple[Neighbor, RemoteFile]]:
        """Returns the other jobs that select a listed file, each with the file as that job lists it."""
        real = rebased(file.path, self._job.settings.source_path, self._source) or b""
        return [
            (one, file._replace(path=path))
            for one in self.neighbors
            if (path := rebased(real, one.source, one.job.settings.source_path))
            and one.selection.selects(path)
            and self._machine.pulls.rows("SELECT 1 FROM pull_jobs WHERE id = ?", one.job.id)
        ]

    def own_path(self, real: bytes) -> bytes | None:
        """Returns a neighbor's real path as the job spells it, or None if it is outside the job's directory."""
        return rebased(real, self._source, self._job.settings.source_path)

    async def respelled(self, records: Iterable[FileRecord], listing: PullListing) -> dict[bytes, FileRecord]:
        """Returns those of the records that describe a listed file under another spelling, by that file's key."""
        files = {file.path: (key, file) async for key, file in sliced(listing.files.items())}
        found = {}
        self._source = await self._real(self._server, self._job.settings.source_path)
        connections = self._connections(self._job, self._server)
        async for record in sliced(records):
            directory, name = posixpath.split(record.path)
            for connection, server in connections:
                if (path := self.own_path(checks.joined(await self._real(server, directory), name))) in files:
                    key, file = files[path]
                    if file._replace(path=record.path).key(connection) == record.key:
                        found[key] = record
        return found

    def _connections(self, job: StoredPullJob, server: Endpoint) -> list[tuple[str, Endpoint]]:
        """Returns the job's connection, and those through which it has reached the same account before."""
        former = [(name, server_of(spec)) for name, spec in self._machine.pulls.former_connections(job.id)]
        return [(job.settings.connection, server), *(one for one in former if account_of(one[1]) == self._account)]

    async def _located(self, job: StoredPullJob, server: Endpoint) -> Neighbor:
        settings = job.settings
        source = await self._real(server, settings.source_path)
        archives = [
            await self._real(one, path) for _, one in self._connections(job, server) for path in settings.archive_paths
        ]
        spelled = [path for one in archives if (path := rebased(one.lower(), source.lower(), settings.source_path))]
        return Neighbor(job, PullSelection(settings, self._machine.namespace.fresh.names, spelled), source, archives)

    async def _real(self, server: Endpoint, directory: bytes) -> bytes:
        return await self._resolved(whole_path(server, directory))

    async def _resolved(self, whole: bytes) -> bytes:
        """S3 has no links, and those in a mount are not followed. A missing directory is resolved by its parent."""
        if self._server.kind not in (SFTP, FTPS) or whole == b"/":
            return whole
        if whole not in self._real_paths:
            real = await self._asked(whole)
            home = await self._resolved(b"") if whole else b""
            is_doubtful = whole and real in (b"/", home) and real not in (b"", whole)
            if is_doubtful and await self._asked(b"/") in (real, b""):
                real = b""  # the server may have one answer for any path
            if whole and not real:
                parent, name = posixpath.split(whole)
                parent = checks.joined(home, parent) if parent.count(b"/") > MAX_DEPTH else await self._resolved(parent)
                real = posixpath.normpath(checks.joined(parent, name))
            self._real_paths[whole] = real
        return self._real_paths[whole]

    async def _asked(self, whole: bytes) -> bytes:
        with suppress(FileError):
            if (real := await self._fetcher.real_path(whole)).startswith(b"/"):
                return posixpath.normpath(b"/" + real.lstrip(b"/"))
        return b""


def _server(machine: Machine, job: StoredPullJob) -> Endpoint | None:
    connection = machine.connections.get(job.settings.connection)
    return None if connection is None else server_of(connection.spec)
