"""A world with resumable uploads."""

from __future__ import annotations

from raftmft.core import commands as c
from raftmft.core.fs import resumable
from raftmft.core.state import Refuse
from tests.support.core.machine_world import content, path
from tests.support.core.transfers_world import Indexed


def key(name):
    return name.encode().ljust(resumable.KEY_BYTES, b"-")


def spec(name, where="f/a", length=100, overwrite=True):
    return c.ResumableSpec(key(name), path(where), length, overwrite, None, "")


class Resuming(Indexed):
    """Uploads are named by their keys. `other` is a second session of ann, on another member."""

    def __init__(self, file):
        super().__init__(file)
        self.other = self.login("ann", "id-n2")

    def create(self, name="k", size=0, session=None, **fields):
        """Creates an upload with a checkpoint of `size` bytes, and returns its writer."""
        session = session or self.ann
        upload = self.ok(c.ResumableCreate(session, spec(name, **fields), True))["upload"]
        if size:
            self.checkpoint(session, upload, size)
        return upload

    def pause(self, name="k", size=40, **fields):
        self.ok(c.EndUpload(self.ann, self.create(name, size, **fields)))

    def resume(self, offset, name="k", session=None, length=None):
        return self.ok(c.ResumableOpen(session or self.ann, key(name), offset, length))["upload"]

    def state_of(self, name="k", session=None):
        """(offset, is_complete), or None if the session finds no such upload."""
        try:
            row = self.machine.resumable.find(session or self.ann, key(name))
        except Refuse:
            return None
        return row.offset, bool(row.is_complete)

    def partial_bytes(self):
        return self.machine.catalog.total_partial_bytes()

    def last_publish(self, upload, size=100):
        return c.Publish(self.ann, upload, content(size), self.placement)
