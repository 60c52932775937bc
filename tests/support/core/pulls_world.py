"""A world with the pull job `in`, which stores the files of the remote directory `out` in ann's /f."""

import json
from dataclasses import replace

from raftmft.core import commands as c
from raftmft.core.manifest import EMPTY
from raftmft.core.pulls.files import RemoteFile
from raftmft.core.pulls.jobs import JobSettings
from tests.support.core.machine_world import content
from tests.support.core.transfers_world import Indexed, digest

SETTINGS = JobSettings(connection="bank", user="ann", source="out", target="/f", schedule="* * * * *")


def remote(name, size=10, mtime=1000):
    return RemoteFile(b"out/" + name.encode("utf-8", "surrogateescape"), size, mtime)


class Pulling(Indexed):
    """`run` and `session` are those that were started last. The methods apply to the job `name`."""

    name = "in"

    def __init__(self, file):
        super().__init__(file)
        self.ok(c.ConnectionSet("bank", json.dumps({"url": "sftp://u@bank.example"})))
        self.ok(c.PullJobSet("in", 0, SETTINGS.encode()))
        self.run = self.session = 0

    @property
    def job(self):
        return self.machine.pulls.job(self.name)

    @property
    def attempt_now(self):
        return self.run, self.machine.pulls.run(self.run).attempt

    def edit(self, binds_user=False, **changes):
        self.ok(c.PullJobSet(self.name, self.job.version, replace(self.job.settings, **changes).encode(), binds_user))

    def start(self, is_scheduled=False):
        self.now_ms += 1000
        self.run = self.ok(c.PullBegin(self.name, "id-n1", self.now_ms * is_scheduled))["run"]

    def connect(self):
        """Starts a run unless there is one, and begins its session."""
        if self.machine.pulls.unfinished(self.job.id) is None:
            self.start()
        self.session = self.ok(c.PullLogin(*self.attempt_now, "192.0.2.9:22"))["session"]

    def end(self, error="", **fields):
        self.ok(c.PullEnd(*self.attempt_now, error, **fields))

    def spec(self, file):
        """Only the metadata counts, so the key and the path are wrong on purpose."""
        return c.ResumableSpec(bytes(16), (b"elsewhere",), file.size, True, 5, file.encode(self.machine.settings.level))

    def creating(self, file):
        return c.ResumableCreate(self.session, self.spec(file), True)

    def putting(self, file):
        return c.ResumablePut(
            self.session,
            self.spec(file),
            content(file.size) if file.size else EMPTY,
            bytes(file.size),
            digest(file.size),
        )

    def publishing(self, file, upload=None, verdict=None):
        fields = (
            self.session,
            upload or self.ok(self.creating(file))["upload"],
            content(file.size),
            self.placement,
            digest(file.size),
            c.Attrs(),
        )
        return c.Publish(*fields) if verdict is None else c.ScreenedPublish(*fields, 0, False, verdict)

    def take(self, file, **options):
        return self.ok(self.publishing(file, **options))

    def record(self, file):
        return self.machine.pulls.file(self.job.id, file.key("bank"))

    def mark(self, mark, *files):
        self.ok(c.PullMark(*self.attempt_now, mark, tuple(file.key("bank") for file in files)))
