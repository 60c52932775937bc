"""Sets up the destination of the node's and its workers' logs: standard error, or the file `log_file`.

Only the node opens the file. Its workers, which may run as another user, inherit the descriptor as their standard
error. When the file is reopened, the node sends them the new descriptor (node/workers/workers.py).
"""

from __future__ import annotations

import logging
import os
import stat
from pathlib import Path

from raftmft.errors import ConfigError
from raftmft.logs.lines import LineFormatter, fields, log_what_nobody_catches

log = logging.getLogger(__name__)

QUIET = ("asyncssh", "hypercorn", "hypercorn.error", "hypercorn.access", "pysyncobj")


class LogFile:
    """A log file whose descriptor stays open and keeps its number, even when `reopen` switches to a new file."""

    def __init__(self, path: Path) -> None:
        """Opens the file, creating it with mode 0600 if necessary. Raises ConfigError."""
        self._path = path
        try:
            self.fd = _open(path)
        except OSError as error:
            raise ConfigError(f"log_file {path} cannot be opened: {error.strerror}") from None
        self.stream = open(self.fd, "w", encoding="utf-8", errors="backslashreplace", closefd=False)

    def reopen(self) -> bool:
        """Switches to the file that has the path now, creating it if necessary. Returns False if that fails."""
        try:
            fd = _open(self._path)
        except OSError as error:
            log.error(
                "%s cannot be reopened (%s); logging continues in the previous file",
                self._path,
                error.strerror,
                extra=fields(file=self._path),
            )
            return False
        os.dup2(fd, self.fd, inheritable=False)
        os.close(fd)
        return True


def set_up(level: str, log_format: str = "text", file: LogFile | None = None) -> None:
    """Configures logging for this process. Libraries that log every request or packet are limited to warnings."""
    handler = logging.StreamHandler(None if file is None else file.stream)
    handler.setFormatter(LineFormatter("node", as_json=log_format == "json"))
    logging.raiseExceptions = False  # On a full disk, drop lines instead of printing a traceback for each.
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    for name in QUIET:
        logging.getLogger(name).setLevel(logging.WARNING)
    log_what_nobody_catches()


def _open(path: Path) -> int:
    # With O_NONBLOCK, opening a pipe without a reader fails instead of blocking. It has no effect on a regular file.
    fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NONBLOCK, 0o600)
    if not stat.S_ISREG(os.fstat(fd).st_mode):
        os.close(fd)
        raise OSError(0, "it is not a regular file")
    return fd
