"""The backup process, which does all of a node's work on one backup target.

A separate process keeps this work from competing with Raft for the interpreter lock, returns its memory when it ends,
and can be killed while a mount or a server does not respond. messages.py describes its link to the node.
Each call runs in a thread of its own. The process may end at any moment, because objects on a target are written
atomically.
"""

from __future__ import annotations

import importlib
import itertools
import os
import queue
import sqlite3
import threading
import time
import traceback
from contextlib import suppress
from typing import Any, NoReturn

from raftmft.child.link import ChildLink, run
from raftmft.core.sqlite_errors import describe, log_sql_error
from raftmft.errors import RaftmftError
from raftmft.features.backup.tasks import messages
from raftmft.features.backup.tasks.task import Task, Workspace

BACKGROUND_NICENESS = 10
"""A saturated host still gives such a thread about a tenth of a core, so a backup always finishes."""
MIN_WORK_S = 1.0
"""A process that uses less CPU time than this within its stall limit, and transfers nothing, is stuck."""


class TaskServer:
    """Serves the calls of the node."""

    def __init__(self, link: ChildLink) -> None:
        self._link = link
        self._numbers = itertools.count(1)
        self._questions: dict[int, queue.SimpleQueue[tuple[int, Any]]] = {}
        self._calls: set[int] = set()
        self._begun = 0
        self._workspace = Workspace(link.receive()[0], self._ask)

    def serve(self) -> NoReturn:
        """Receives messages until the node closes the link."""
        threading.Thread(target=self._watch, daemon=True).start()
        while True:
            kind, number, *rest = self._link.receive()
            if kind == messages.CALL:
                self._calls.add(number)
                self._begun += 1
                threading.Thread(target=self._perform, args=(number, *rest), daemon=True).start()
            else:
                self._questions[number].put((kind, rest[0]))

    def _perform(self, call: int, name: str, arguments: dict[str, Any], is_background: bool) -> None:
        try:
            module, _, function = name.partition(":")
            work = getattr(importlib.import_module(module), function)
            if is_background:
                with suppress(OSError):  # On Linux, this affects only the calling thread and those that it starts.
                    os.nice(BACKGROUND_NICENESS)
            self._link.send(messages.RESULT, call, work(Task(self._workspace, call), **arguments))
        except RaftmftError as error:
            self._link.send(messages.ERROR, call, str(error), error.condition.value)
        except sqlite3.Error as error:
            log_sql_error(error, "the backup process")
            self._link.send(
                messages.ERROR,
                call,
                describe(
                    error,
                    "a database of the backup process",
                    if_disk="check the disk and the free space of the data directory",
                ),
            )
        except OSError as error:
            self._link.send(
                messages.ERROR,
                call,
                f"the backup process cannot use its files ({error}); check the disk "
                "and the free space of the data directory",
            )
        except Exception as error:
            traceback.print_exc()
            self._link.send(
                messages.ERROR,
                call,
                f"internal error in the backup process ({type(error).__name__}); see the node's standard error",
            )
        finally:
            self._calls.discard(call)

    def _ask(self, call: int, name: str, *values: Any) -> Any:
        number = next(self._numbers)
        answers = self._questions[number] = queue.SimpleQueue()
        self._link.send(messages.ASK, number, call, name, values)
        kind, value = answers.get()
        del self._questions[number]
        self._begun += 1
        if kind == messages.ERROR:
            raise RaftmftError(value)
        return value

    def _watch(self) -> None:
        """Exits if the calls make no progress, which a backend cannot detect while a mount does not respond."""
        setup = self._workspace.setup
        pacer = self._workspace.pacer
        while True:
            activity = (pacer.total_bytes, self._begun)
            cpu_s = time.process_time()
            time.sleep(setup["stall_s"])
            is_idle = activity == (pacer.total_bytes, self._begun) and time.process_time() - cpu_s < MIN_WORK_S
            if self._calls and not self._questions and is_idle:
                self._link.send(
                    messages.ERROR,
                    0,
                    f"{setup['location'][0]} has not responded for {setup['stall_s']:g} "
                    "s; check the target and the connection to it",
                )
                os._exit(1)


if __name__ == "__main__":
    run(lambda link: TaskServer(link).serve())
