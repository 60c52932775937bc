"""Performs the attempts of a pull job in simulated time. The state machine is real, and the server is not."""

import posixpath
import re

import pytest
import trio
from blake3 import blake3
from trio.testing import MockClock

from raftmft.core import commands as c
from raftmft.features.connections.urls import server_of
from raftmft.features.pulls import attempt, moving_times, planning, survey
from raftmft.features.pulls.calls import Different, Fetched
from raftmft.features.pulls.directories import Directories, JobIndex
from raftmft.features.pulls.dry_run import dry_run
from raftmft.features.pulls.fetcher import PullProgress
from raftmft.features.pulls.skipping import skip_listed
from raftmft.files.errors import Refused
from raftmft.files.failures import reason_of
from raftmft.node.runtime.errors import value_of
from raftmft.outbound.remote.base import Changed, FileError, NotFound, RemoteEntry
from tests.support.core.machine_world import content
from tests.support.core.pulls_world import Pulling

HOME = b"/home/"


class Killed(BaseException):
    """The owner dies."""


class Server:
    """Plays the fetcher, the server behind it and the worker. `before` is called with each operation and its path."""

    def __init__(self, world):
        self.w = world
        self.files = {}
        self.calls = []
        self.before = lambda operation, path: None
        self.verdict = None
        self.claim = b""
        self.allowed_claims = 0
        """The number of removals that were allowed to rename their file. This server renames none."""
        self.ctime_ns = 0
        self.size_of = len
        self.time_of = lambda mtime: mtime
        self.others = []
        self.max_entries = 1 << 30
        self.is_mailbox = False
        """Whether a file is removed when it is opened. The operation "opened" follows that."""

    def put(self, name, data=b"content", mtime=1000):
        self.files[f"out/{name}".encode()] = data, mtime

    def names(self):
        return sorted(path.decode().removeprefix("out/") for path in self.files)

    def fail(self, error, operation, name=None):
        def before(now, path):
            if now == operation and name in (None, path.decode().removeprefix("out/")):
                raise error

        self.before = before

    def heal(self):
        self.before = lambda operation, path: None

    def count(self, operation):
        return sum(call[0] == operation for call in self.calls)

    async def real_path(self, directory):
        return _real(directory)

    def _key(self, path):
        server = server_of(self.w.machine.connections.get(self.w.job.settings.connection).spec)
        return _real(posixpath.join(server.directory.encode(), path)).removeprefix(HOME)

    async def entries(self, directory, limit, on_truncated=None):
        self._begin("list", directory)
        directory = self._key(directory)
        below = {
            path[len(directory) + 1 :]: file for path, file in self.files.items() if path.startswith(directory + b"/")
        }
        entries = [
            *(
                RemoteEntry(name, False, self.size_of(data), self.time_of(mtime), ctime_ns=self.ctime_ns)
                for name, (data, mtime) in below.items()
                if b"/" not in name
            ),
            *{RemoteEntry(name.partition(b"/")[0], True, 0, None) for name in below if b"/" in name},
        ]
        entries += self.others * (directory == b"out")
        if len(entries) > self.max_entries:
            on_truncated("the listing is truncated")
        return entries[: self.max_entries]

    async def fetch(self, file, offer, open_session, known, times):
        w = self.w
        w.connect()
        if not (outcome := w.apply(w.creating(file))).ok:
            return _refusal(outcome)
        data = self._read("fetch", file)
        digest = blake3(data).hexdigest()
        is_there = self._key(file.path) in self.files
        if digest in known:
            w.ok(c.ResumableDelete(w.session, offer.key, False))
            return Fetched("", "", True, is_there, not is_there, digest)
        fields = (w.session, outcome.value["upload"], content(len(data)), w.placement, digest, c.Attrs())
        outcome = w.apply(
            c.Publish(*fields) if self.verdict is None else c.ScreenedPublish(*fields, 0, False, self.verdict)
        )
        if not outcome.ok:
            return _refusal(outcome)._replace(was_opened=True)
        refusal = outcome.value.get("refused", "")
        return Fetched(refusal and "scan result", refusal, True, is_there, not is_there)

    async def digest(self, file):
        return blake3(self._read("digest", file)).hexdigest()

    async def remove(self, file, target, number, digest="", *, may_claim=False, must_compare=False):
        self.allowed_claims += may_claim
        if must_compare:
            data = self._read("digest", file)
            if blake3(data).hexdigest() != digest:
                raise Different("other content")
            if target is None and len(data) < file.size:
                raise FileError(f"the server sent {len(data)} of the {file.size} bytes that it lists")
        self._read("remove", file)
        removed = self.files.pop(self._key(file.path))
        if target is not None:
            self.files[self._key(target)] = removed
        self._begin("removed", file.path)

    async def log_out(self):
        pass

    def _begin(self, operation, path):
        self.calls.append((operation, path))
        self.before(operation, path)

    def _read(self, operation, file):
        self._begin(operation, file.path)
        if (path := self._key(file.path)) not in self.files:
            raise NotFound("gone")
        data, mtime = self.files[path]
        if self.size_of(data) != file.size or file.mtime not in (None, self.time_of(mtime)):
            raise Changed("changed")
        if self.is_mailbox and operation != "remove":
            del self.files[path]
            self.before("opened", path)
        return data


def _real(path):
    """/link is a symbolic link to the directory out."""
    return re.sub(b"^/link", HOME + b"out", posixpath.normpath(posixpath.join(HOME, path)))


def _refusal(outcome):
    return Fetched(reason_of(Refused(outcome.rejection.code, "")), outcome.rejection.text)


class Running(Pulling):
    """Also plays the node's epoch."""

    def __init__(self, file):
        super().__init__(file)
        self.server, self.job_index = Server(self), JobIndex(self.machine)
        self.edit(stable_for_s=0)

    async def value(self, command):
        return value_of(self.apply(command))

    async def barrier(self):
        pass

    def poll(self, is_manual=False):
        """Performs a run, or the next attempt of an unfinished one, and returns its report."""

        async def perform():
            self.latest = attempt.Attempt(
                self.machine,
                self,
                self.job,
                self.machine.pulls.run(self.run),
                self.server,
                None,
                lambda: 0,  # no session, so no file is admitted to a batch
                PullProgress(),
                None,
                self.job_index,
            )
            await self.latest.perform()

        if self.machine.pulls.unfinished(self.job.id) is None:
            self.start(is_scheduled=not is_manual)
        trio.run(perform, clock=MockClock(autojump_threshold=0))
        self.end(report=self.latest.report.encode())
        return self.latest.report

    def poll_until_killed(self, operation, name=None):
        self.server.fail(Killed(), operation, name)
        with pytest.raises(Killed):
            self.poll()
        self.server.heal()
        self.ok(c.PullAssign(*self.attempt_now, "id-n2"))

    def directories(self):
        return Directories(self.machine, self.job_index, self.job, self.server)

    def listing(self):
        selection = trio.run(self.directories().selection)
        return trio.run(
            moving_times.list_job,
            self.server,
            self.machine.pulls,
            self.job,
            selection,
            clock=MockClock(autojump_threshold=0),
        )

    def plan(self, limit=100):
        return trio.run(dry_run, self.machine, self.job, self.listing(), self.directories(), limit)

    def advance_recorded_time(self, by_ms=30 * 86_400_000):
        """Applies one entry with clocks that are ahead, and corrects them."""
        self.now_ms += by_ms
        self.edit()
        self.now_ms -= by_ms

    def skip_existing(self):
        return trio.run(skip_listed, self.machine, self, self.job, self.listing(), "root")

    def states(self):
        """Returns the name and the state of each record."""
        return sorted(
            (record.path.rpartition(b"/")[2].decode(), record.state)
            for record in self.machine.pulls.files(self.job.id, limit=1000)
        )

    def stored_names(self, directory="f"):
        return sorted(self.sizes(directory))


def running(tmp_path, monkeypatch):
    """The function of a fixture."""
    world = Running(tmp_path / "state")
    for module in (attempt, moving_times, planning, survey):
        monkeypatch.setattr(module, "now_ms", lambda: world.now_ms)
    yield world
    world.db.close()
    world.machine.close()
