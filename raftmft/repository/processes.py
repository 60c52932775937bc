"""Runs shares of a task in forked processes, for work that is limited by Python's speed rather than by I/O."""

from __future__ import annotations

import os
import selectors
import signal
import sys
import traceback
from collections.abc import Callable
from typing import Any, NoReturn

from raftmft.errors import RaftmftError
from raftmft.wire.frames import FrameReader, encode

Send = Callable[[Any], None]
_READ_BYTES = 1 << 16


def run_forked(count: int, work: Callable[[int, Send], None], receive: Callable[[int, Any], None]) -> None:
    """Calls `work(number, send)` in each of `count` processes, and `receive(number, value)` here for each value sent.

    `work` must not use connections that were open before. If it raises RaftmftError, the other processes are stopped
    and the error is raised here. No process is left when this returns or raises.
    """
    pids: dict[int, int] = {}
    with selectors.DefaultSelector() as selector:
        try:
            for number in range(count):
                reading, writing = os.pipe()
                selector.register(reading, selectors.EVENT_READ, (number, FrameReader()))
                try:
                    if not (pid := os.fork()):
                        for key in selector.get_map().values():
                            os.close(key.fd)
                        _run_child(work, number, writing)
                    pids[number] = pid
                finally:
                    os.close(writing)
            while pids:
                for key, _ in selector.select():
                    number, frames = key.data
                    data = os.read(key.fd, _READ_BYTES)
                    for error, value in frames.feed(data):
                        if error:
                            raise RaftmftError(error)
                        receive(number, value)
                    if not data:
                        os.close(selector.unregister(key.fd).fd)
                        if code := os.waitstatus_to_exitcode(os.waitpid(pids.pop(number), 0)[1]):
                            raise RaftmftError(f"a child process ended with status {code}; run the command again")
        finally:
            for pid in pids.values():
                os.kill(pid, signal.SIGTERM)
            for key in list(selector.get_map().values()):
                os.close(selector.unregister(key.fd).fd)
            for pid in pids.values():
                os.waitpid(pid, 0)


def _run_child(work: Callable[[int, Send], None], number: int, pipe: int) -> NoReturn:
    def send(error: str, value: Any) -> None:
        data = encode((error, value))
        try:
            while data:
                data = data[os.write(pipe, data) :]
        except BrokenPipeError:  # the parent has gone
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            sys.exit()

    code = 1
    try:
        # Ctrl-C reaches the parent too. It then sends one SIGTERM, which lets `work` clean up without interruption.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        try:
            work(number, lambda value: send("", value))
            code = 0
        except RaftmftError as error:
            send(str(error).encode(errors="replace").decode(), None)
    except Exception:
        os.write(2, traceback.format_exc().encode(errors="replace"))
    finally:
        os._exit(code)
