"""SFTP status codes, and the status for each error of the file layer (files/errors.py)."""

from __future__ import annotations

from raftmft.files.errors import Reason, describe

OK = 0
EOF = 1
NO_SUCH_FILE = 2
PERMISSION_DENIED = 3
FAILURE = 4
BAD_MESSAGE = 5
OP_UNSUPPORTED = 8

_CODES = {
    Reason.END_OF_FILE: EOF,
    Reason.NOT_FOUND: NO_SUCH_FILE,
    Reason.PERMISSION_DENIED: PERMISSION_DENIED,
    Reason.FAILED: FAILURE,
    Reason.INVALID: BAD_MESSAGE,
}
TEXTS = {OK: "Success", OP_UNSUPPORTED: "Operation unsupported"} | {
    code: reason.value for reason, code in _CODES.items()
}
"""The texts of OpenSSH's server."""


def status_of(error: Exception) -> tuple[int, str]:
    """Returns the status code and text for one of FILE_ERRORS."""
    reason, message = describe(error)
    return _CODES[reason], message
