"""Runs one program for a node, and kills its process group when the program exits or the node disconnects or dies.

This is a standalone script that uses only the standard library. The node starts it, or systemd starts it as another
user. Installed units name this module. Its standard input is a socket, on which the node sends:

1. One byte with four descriptors: the program's stdin, stdout and stderr, and the write end of its stdin.
2. One line of JSON with the arguments for Popen.
3. One byte after all input has been written. Until then, the supervisor keeps the program's stdin open, so that the
   program cannot mistake a truncated file for a complete one.

The reply is JSON: the exit status, or a string that says why the program could not be started.
"""

import json
import os
import signal
import socket
import subprocess
import threading
from contextlib import suppress


def main() -> None:
    """Serves one request on standard input."""
    node = socket.socket(fileno=0)
    node.setblocking(True)
    _, descriptors, _, _ = socket.recv_fds(node, 1, 4)
    requests = node.makefile("rb")
    stdin, stdout, stderr, feed = descriptors
    try:
        request = json.loads(requests.readline())
        program = subprocess.Popen(
            **request, stdin=stdin, stdout=stdout, stderr=stderr, cwd="/", start_new_session=True
        )
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", "") or str(error)
        if isinstance(error, FileNotFoundError) and os.path.isfile(request["args"][0]):
            reason = "its interpreter is missing; check its #! line, and for CRLF line ends"
        node.sendall(json.dumps(reason).encode())
        return
    for descriptor in (stdin, stdout, stderr):
        os.close(descriptor)

    def kill() -> None:
        with suppress(OSError):
            os.killpg(program.pid, signal.SIGKILL)

    def watch() -> None:
        with suppress(OSError):
            if requests.read(1):
                os.close(feed)
                requests.read(1)
        kill()

    threading.Thread(target=watch, daemon=True).start()
    os.waitid(os.P_PID, program.pid, os.WEXITED | os.WNOWAIT)  # Without reaping, so that its pid cannot be reused.
    kill()
    with suppress(OSError):
        node.sendall(b"%d" % program.wait())


if __name__ == "__main__":
    main()
    os._exit(0)
