"""A consistent read-only view of the state, for previews, lists and searches that scan many rows in a thread."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import cached_property
from typing import Any

import trio

from raftmft.core.audit.log import AuditWriter
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.account_names import AccountNames
from raftmft.core.identity.credentials.totp import Totp
from raftmft.core.machine import database
from raftmft.core.option_store import Options
from raftmft.core.pulls.store import PullStore
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.retention.management import Retention
from raftmft.core.settings import ClusterSettings
from raftmft.core.sqlite_errors import read_failure
from raftmft.core.state import State
from raftmft.core.wiring import Context
from raftmft.node.config.impact import Amount

MAX_THREADS = 4
CANCEL_CHECK_STEPS = 1_000_000
"""The number of SQLite instructions between two checks for cancellation. Each check has to wait for the GIL."""
_threads = trio.lowlevel.RunVar[trio.CapacityLimiter | None]("state view threads", None)


class ConfigView:
    """The state at one Raft index."""

    def __init__(self, db: sqlite3.Connection) -> None:
        state = State(db)
        settings = ClusterSettings(state)
        self.db = db
        self.level = settings.level
        self.catalog = Catalog(state, settings)
        self.account_names = AccountNames(state, self.catalog)
        self.pulls = PullStore(state, settings)
        self.policies = Policies(state, settings)
        audit = AuditWriter(state)
        self.context = Context(state, settings, Options(state, settings, audit), audit)
        self.totp = Totp(state, settings, self.context.options.requires_totp, audit)

    @cached_property
    def fs(self) -> FsDomain:
        """The components that answer queries about files."""
        return FsDomain(self.context, Profiles(self.context.state, self.catalog, self.context.options))

    @cached_property
    def retention(self) -> Retention:
        """The component that answers queries about policies, holds and the trash."""
        fs = self.fs
        return Retention(self.context.state, fs.namespace, fs.browser, fs.partials, fs.uploads, self.context.audit)

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a query."""
        return self.db.execute(query, values).fetchall()

    def total(self, source: str, *values: Any, size: str = "0") -> Amount:
        """Counts the rows of `source`, the part of a query after FROM, and sums their column `size`."""
        rows = self.rows(f"SELECT count(*), coalesce(sum({size}), 0) FROM {source}", *values)
        return Amount(*rows[0])


@contextmanager
def open_view(path: str) -> Iterator[ConfigView]:
    """Opens the state database at `path` in a read transaction."""
    with closing(database.open_reader(path)) as db:
        db.execute("BEGIN")
        view = ConfigView(db)
        view.context.state.cache.activate_for_snapshot()
        yield view


def interrupt_on_cancel(db: sqlite3.Connection) -> None:
    """Makes a query in this trio thread raise sqlite3.Error once the task that awaits the thread is cancelled."""

    def is_cancelled() -> bool:
        try:
            trio.from_thread.check_cancelled()
        except trio.Cancelled:
            return True
        return False

    db.set_progress_handler(is_cancelled, CANCEL_CHECK_STEPS)


async def read_view[T](path: str, work: Callable[[ConfigView], T]) -> T:
    """Calls `work` in a thread with a view of the state at `path`, and returns its result.

    Cancellation interrupts a long query. Raises RaftmftError if the state cannot be read.
    """

    def run() -> T:
        try:
            with open_view(path) as view:
                interrupt_on_cancel(view.db)
                return work(view)
        except sqlite3.Error as error:
            trio.from_thread.check_cancelled()
            raise read_failure(error, "the state") from None

    if _threads.get() is None:
        _threads.set(trio.CapacityLimiter(MAX_THREADS))
    return await trio.to_thread.run_sync(run, limiter=_threads.get())


def plain_part(name: str) -> str:
    """Returns the longest part of a name that JSON and shell quoting leave unchanged, to preselect rows with instr."""
    return str(max(re.findall("[A-Za-z0-9_.-]*", name), key=len))
