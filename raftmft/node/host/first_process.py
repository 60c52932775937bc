"""A minimal init for a node that was started as the first process of a container.

The first process inherits all orphans, such as gpg-agent, and must reap them. The node cannot do that without taking
the exit codes of its own children. The first process is also immune to the watchdog's SIGKILL. The node therefore
continues as a child, and the first process runs this file, which depends on no other.
"""

import os
import signal
import sys

_SIGNALS = {signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR2}
_SI_KERNEL = 0x80


def continue_under_init() -> None:
    """Returns in a child process if this is process 1, and otherwise does nothing. Call it before starting threads."""
    if os.getpid() != 1:
        return
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)  # Blocked signals stay pending during the exec.
    if node := os.fork():
        os.execv(sys.executable, [sys.executable, "-I", "-S", __file__, str(node)])
    signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def _serve(node: int) -> int:
    """Forwards signals and reaps processes until the node has exited. Returns its exit code as a shell would."""
    while True:
        received = signal.sigwaitinfo(_SIGNALS)
        # A terminal sends Ctrl-C to the node too, and a second signal would end the node without draining it.
        is_from_terminal = received.si_code == _SI_KERNEL and received.si_signo != signal.SIGHUP
        if received.si_signo != signal.SIGCHLD and not is_from_terminal:
            os.kill(node, received.si_signo)
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == node:
                code = os.waitstatus_to_exitcode(ended[1])
                return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(_serve(int(sys.argv[1])))
