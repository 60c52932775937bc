"""Starts short-lived children of a node as forks, which saves the start of an interpreter and its imports.

This process only imports modules and forks. It never sees an order, a secret or a server's reply, so every child begins
in the same clean state, and all that a child has learned ends with it.

Standard input is a packet socket. Each packet is a ForkRequest with descriptors: a *lifeline*, and the child's tether,
link and further sockets. The server answers on the lifeline with STARTED, or with the reason why it has no child.
When the node shuts its end of the lifeline down, or dies, the server kills the child, reaps it and closes the lifeline.
Only the parent can do that without the risk that the process ID has been reused. A killed child that waits for a mount
may never exit, so the server does not block on it, and its lifeline stays open meanwhile.

The server exits when it has had no child for the number of seconds in its argument, or when the node has gone.
"""

from __future__ import annotations

import gc
import importlib
import logging
import os
import selectors
import signal
import socket
import sys
import time
import traceback
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, NoReturn

from raftmft.child import link

STARTED = b"."
MAX_PACKET_BYTES = 4096
MAX_DESCRIPTORS = 4
MIN_REAP_PAUSE_S = 0.002
MAX_REAP_PAUSE_S = 1.0


class ForkRequest(NamedTuple):
    """`title` is what `ps -e` shows. The first of the `modules` has the child's `main`.

    All are imported before the fork. If one has a function `prepare_fork`, that is called too.
    """

    title: str
    modules: list[str]


class ForkServer:
    """Serves the requests of one node."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._selector = selectors.PollSelector()
        self._selector.register(requests, selectors.EVENT_READ)
        self._children: dict[socket.socket, int] = {}
        """The process ID for each lifeline."""
        self._killed: dict[socket.socket, float] = {}
        """When the children that have not exited yet were killed."""

    def serve(self, max_idle_s: float) -> None:
        """Returns when the server is no longer needed. All children have been killed then."""
        try:
            while (ready := self._selector.select(self._timeout_s(max_idle_s))) or self._children:
                for lifeline in self._children.keys() & {key.fileobj for key, _ in ready}:
                    self._kill(lifeline)
                self._reap()
                if any(key.fileobj is self._requests for key, _ in ready):
                    packet, descriptors, _, _ = socket.recv_fds(self._requests, MAX_PACKET_BYTES, MAX_DESCRIPTORS)
                    if not packet:
                        return
                    self._start(ForkRequest(*link.decode(packet[link.LENGTH.size :])), descriptors)
        finally:
            for lifeline in self._children.keys() - self._killed.keys():
                self._kill(lifeline)

    def _timeout_s(self, max_idle_s: float) -> float | None:
        if self._killed:
            return min(max(time.monotonic() - max(self._killed.values()), MIN_REAP_PAUSE_S), MAX_REAP_PAUSE_S)
        return None if self._children else max_idle_s

    def _start(self, request: ForkRequest, descriptors: list[int]) -> None:
        lifeline = socket.socket(fileno=descriptors.pop(0))
        answer = STARTED
        try:
            _load(request.modules)
            if not (pid := os.fork()):
                self._become_child(request, lifeline, descriptors)
            self._children[lifeline] = pid
            self._selector.register(lifeline, selectors.EVENT_READ)
        except OSError as error:
            answer = (error.strerror or type(error).__name__).encode()
        except Exception as error:
            traceback.print_exc()
            answer = f"internal error ({type(error).__name__}); see the node's standard error".encode()
        for descriptor in descriptors:
            os.close(descriptor)
        with suppress(OSError):  # the node has given up, which the selector reports next
            lifeline.send(answer)
        if answer != STARTED:
            lifeline.close()

    def _become_child(self, request: ForkRequest, lifeline: socket.socket, descriptors: list[int]) -> NoReturn:
        def main(node: link.ChildLink) -> None:
            os.dup2(os.open(os.devnull, os.O_RDONLY), self._requests.detach())
            for other in (lifeline, *self._children):
                other.close()
            with suppress(OSError):
                Path("/proc/self/comm").write_text(request.title)
            sys.modules[request.modules[0]].main(node)

        link.run(main, descriptors)

    def _kill(self, lifeline: socket.socket) -> None:
        os.kill(self._children[lifeline], signal.SIGKILL)
        self._selector.unregister(lifeline)
        self._killed[lifeline] = time.monotonic()

    def _reap(self) -> None:
        for lifeline in list(self._killed):
            if os.waitpid(self._children[lifeline], os.WNOHANG)[0]:
                del self._children[lifeline], self._killed[lifeline]
                lifeline.close()


def _load(modules: list[str]) -> None:
    for module in modules:
        if prepare := getattr(importlib.import_module(module), "prepare_fork", None):
            prepare()
    gc.freeze()  # A collection in a child would otherwise write to every object, and so copy all pages.


if __name__ == "__main__":
    link.ignore_terminal_signals()
    logging.disable()  # Libraries would quote what a server has sent. The children report errors to the node.
    os.chdir("/")
    ForkServer(socket.socket(fileno=0)).serve(float(sys.argv[1]))
    os._exit(0)
