"""Runs one program for a node, and kills its process group when it ends or the node lets go, by dying too.

A script of its own, on the standard library alone. The node starts it, or systemd does as another user. Its standard
input is a socket. On that come a byte with four descriptors (the program's three, and the other end of its input), a
line of JSON with arguments for Popen, and a byte once all input is written. Until then the input is held open here, so
that no program takes half a file for a whole one. Back goes JSON: the exit status, or why nothing was started.
"""

import json
import os
import signal
import socket
import subprocess
import threading
from contextlib import suppress


def main() -> None:
    """Serves one order; see the module."""
    node = socket.socket(fileno=0)
    node.setblocking(True)
    _, descriptors, _, _ = socket.recv_fds(node, 1, 4)
    orders = node.makefile("rb")
    stdin, stdout, stderr, feed = descriptors
    try:
        program = subprocess.Popen(**json.loads(orders.readline()), stdin=stdin, stdout=stdout, stderr=stderr, cwd="/",
                                   start_new_session=True)
    except (OSError, ValueError) as error:
        node.sendall(json.dumps(getattr(error, "strerror", "") or str(error)).encode())
        return
    for descriptor in (stdin, stdout, stderr):
        os.close(descriptor)

    def kill() -> None:
        with suppress(OSError):
            os.killpg(program.pid, signal.SIGKILL)

    def watch() -> None:
        with suppress(OSError):
            if orders.read(1):
                os.close(feed)
                orders.read(1)
        kill()

    threading.Thread(target=watch, daemon=True).start()
    os.waitid(os.P_PID, program.pid, os.WEXITED | os.WNOWAIT)  # not reaped yet: its number is nobody else's
    kill()
    with suppress(OSError):
        node.sendall(b"%d" % program.wait())


if __name__ == "__main__":
    main()
    os._exit(0)
