"""A world with rules whose audit log is read through the transfer index."""

import sqlite3
from contextlib import closing
from functools import cached_property
from pathlib import Path

from raftmft.core import commands as c
from raftmft.core.audit.commands import FailedOperation, RecordFailures
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.rules.actions.commands import EventFileAttempt
from raftmft.core.rules.commands import EventAttempt
from raftmft.features.transfers import builder, database, search
from raftmft.features.transfers.model import TransferQuery
from raftmft.features.transfers.timeline import timeline_of
from tests.support.core.machine_world import content, path
from tests.support.core.rules_world import Ruled

NO_VERDICT = Verdict()


class _Reused(sqlite3.Connection):
    """Opening the state for each record would take most of the tests' time."""

    def close(self):
        self.rollback()


class Indexed(Ruled):
    """`check_batches` compares the index with one that was built a record at a time."""

    @cached_property
    def db(self):
        return self._open_index("index")

    def _open_index(self, suffix):
        assert Path(self.file).is_absolute(), "the index is built from the state's file, so put the state in tmp_path"
        return database.open_writer(Path(f"{self.file}.{suffix}"))

    def indexed(self):
        assert builder.Builder(self.db, self.file, None).add_batch(1 << 30)[1]
        assert builder.warnings_of(self.db) == []
        return self.db

    def check_batches(self, monkeypatch):
        monkeypatch.setattr(builder, "MAX_RECORDS", 1)
        state = sqlite3.connect(self.file, isolation_level=None, factory=_Reused)
        monkeypatch.setattr(builder, "open_reader", lambda _: state)
        with closing(self._open_index("other")) as other:
            while not builder.Builder(other, self.file, None).add_batch(1)[1]:
                pass
            assert sorted(other.iterdump()) == sorted(self.indexed().iterdump())

    def transfers(self, **query):
        """Oldest first."""
        return search.page(self.indexed(), TransferQuery(**query)).transfers[::-1]

    def rows(self, **query):
        """ "KIND LOCATION RESULT REASON" of each transfer."""
        return [f"{one.kind} {one.location} {one.result} {one.reason}".strip() for one in self.transfers(**query)]

    def timeline(self, transfer):
        """`transfer` is a transfer or its position in the list."""
        transfer = self.transfers()[transfer] if isinstance(transfer, int) else transfer
        return timeline_of(self.indexed(), search.key_of(self.db, transfer.id))

    def story(self, transfer):
        """ "STEP LOCATION" of each step, with the state unless it is ok, and then the current locations."""
        timeline = self.timeline(transfer)
        return [
            *(f"{step.step} {step.location} {step.state}".removesuffix(" ok") for step in timeline.steps),
            timeline.locations,
        ]

    # --- what clients and rules do -------------------------------------------------------------------------------
    def send(self, name, size=10, session=None):
        """Uploads content whose digest depends on its size."""
        session = session or self.ann
        return self.publish(session, self.begin(session, name, truncate=True)["upload"], size, digest=digest(size))

    def send_inspected(self, name, verdict=NO_VERDICT, size=20):
        upload = self.begin(self.ann, name, truncate=True)["upload"]
        self.ok(
            ScreenedPublish(self.ann, upload, content(size), self.placement, digest(size), c.Attrs(), 0, False, verdict)
        )
        return self.index

    def read(self, name, session=None, ending="closed", part=None):
        """Opens a file, and returns its end for a ReadReport."""
        session = session or self.ann
        opened = self.ok(c.OpenRead(session, path(name)))
        begin, end = part or (0, opened["size"])
        return session, opened["open"], end - begin, opened["size"], ending, ((begin, end),)

    def fetch(self, *args, **options):
        self.ok(c.ReadReport((self.read(*args, **options),)))

    def report(self, name, reason, kind="upload_failed", times=1, detail="the detail", **fields):
        failure = FailedOperation(kind, reason, detail, times, "ann", "192.0.2.1:5000", self.ann, name, **fields)
        self.ok(RecordFailures("id-n1", b"%d" % self.index, (failure,)))

    def attempt(self, number, error="", delay_ms=0):
        turn = self.machine.events.get(number).turn
        self.ok(EventAttempt(number, turn, error, delay_ms, "webhook https://erp", error or "HTTP 200"))

    def action(self, number, verb, target="", **fields):
        return EventFileAttempt(number, self.machine.events.get(number).turn, verb, target, action=verb, **fields)


def digest(size):
    return f"{size:064x}"
