"""Runs programs for a node, one at a time, and kills each process group when its program exits or the node disconnects.

This is a standalone script that uses only the standard library. The node starts it, or systemd starts it as another
user. Installed units name this module. Its standard input is a socket, on which the node sends for each program:

1. One byte with four descriptors: the program's stdin, stdout and stderr, and the write end of its stdin. The byte is
   REUSE if further requests may follow. A node of an older version, which is about to be restarted, sends another.
2. One line of JSON with the arguments for Popen.
3. One byte after all input has been written. Until then, the supervisor keeps the program's stdin open, so that the
   program cannot mistake a truncated file for a complete one.

The reply is JSON: the exit status, or a string that says why the program could not be started. Then the supervisor
exits, or sends a line end and waits for the next request. It waits only after a success.

When a unit ends, systemd kills its remaining processes and deletes its temporary files. A supervisor in a unit
therefore exits if a program has left either behind, so that the next program starts in a clean unit.
"""

import ctypes
import json
import os
import select
import signal
import socket
import subprocess
import sys
from contextlib import suppress

REUSE = b"+"
CHILD_OPTION = "--child"
"""Says that the node has started this process, so that it is not in a unit of its own."""
_TEMPORARY_DIRECTORIES = ("/tmp", "/var/tmp")
_PR_SET_DUMPABLE = 4
_PR_SET_CHILD_SUBREAPER = 36


def main() -> None:
    """Serves the requests on standard input."""
    node = socket.socket(fileno=0)
    node.setblocking(True)
    child_exits, wakeup = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    is_unit = CHILD_OPTION not in sys.argv
    can_be_reused = not is_unit or _guard_unit()
    files = _temporary_files() if is_unit else None
    while (request := socket.recv_fds(node, 1, 4))[0]:
        kind, descriptors, _, _ = request
        if not descriptors:  # The last program has exited before the end of its input.
            continue
        result = _run(node, child_exits, *descriptors)
        is_clean = not is_unit or (not _has_children() and _temporary_files() == files)
        is_reused = can_be_reused and kind == REUSE and result == 0 and is_clean
        node.sendall(json.dumps(result).encode() + (b"\n" if is_reused else b""))
        if not is_reused:
            return


def _run(node: socket.socket, child_exits: int, stdin: int, stdout: int, stderr: int, feed: int) -> int | str:
    """Returns the reply. The descriptors are closed if the program could be started."""
    received = b""
    while b"\n" not in received and (piece := node.recv(1 << 16)):
        received += piece
    line, _, end_of_input = received.partition(b"\n")
    try:
        request = json.loads(line)
        program = subprocess.Popen(
            **request, stdin=stdin, stdout=stdout, stderr=stderr, cwd="/", start_new_session=True
        )
    except (OSError, ValueError) as error:
        if isinstance(error, FileNotFoundError) and os.path.isfile(request["args"][0]):
            return "its interpreter is missing; check its #! line, and for CRLF line ends"
        return getattr(error, "strerror", "") or str(error)
    for descriptor in (stdin, stdout, stderr):
        os.close(descriptor)
    events = select.poll()
    events.register(node, select.POLLIN)
    events.register(child_exits, select.POLLIN)
    with open(feed, "wb", buffering=0) as open_input:
        with suppress(OSError):
            while not _has_exited(program.pid):
                if end_of_input:
                    open_input.close()
                if child_exits in dict(events.poll()):
                    os.read(child_exits, 1 << 10)
                elif not (end_of_input := node.recv(1)):
                    break
        with suppress(OSError):
            os.killpg(program.pid, signal.SIGKILL)
        return program.wait()


def _has_exited(program: int) -> bool:
    """Reaps adopted processes, but not the program, so that its pid cannot be reused."""
    while (child := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT | os.WNOHANG)) and child.si_pid != program:
        os.waitpid(child.si_pid, 0)
    return child is not None


def _guard_unit() -> bool:
    """Adopts all orphaned descendants, and keeps programs, which have the same user, from tracing this process."""
    prctl = ctypes.CDLL(None).prctl
    return not (prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) or prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0))


def _has_children() -> bool:
    with suppress(ChildProcessError):
        os.waitpid(-1, os.WNOHANG)
        return True
    return False


def _temporary_files() -> list[set[str]]:
    return [set(os.listdir(directory)) for directory in _TEMPORARY_DIRECTORIES if os.access(directory, os.R_OK)]


if __name__ == "__main__":
    with suppress(ConnectionError):
        main()
    os._exit(0)
