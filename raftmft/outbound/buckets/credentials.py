"""The keys of a bucket, and those that a program prints in the format of AWS's `credential_process`.

The node runs the program, and its child processes ask for the result (node/egress/credential_programs.py). botocore's
provider is not used: it limits neither time nor output, and its errors repeat what the program has printed.
"""

from __future__ import annotations

import json
import math
import os
import re
import shlex
import threading
import time
from collections.abc import Callable
from dataclasses import field
from datetime import UTC, datetime
from typing import NamedTuple

from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.outbound.network import PermanentError

QUESTION = "credentials"
"""A child process asks this with the arguments of `Issue`, and gets the fields of Credentials."""
MAX_COMMAND_CHARS = 4096
_FIELDS = {"AccessKeyId": r"[!-~]{1,1024}", "SecretAccessKey": r"[ -~]{1,1024}", "SessionToken": r"[!-~]{0,32768}"}


@immutable
class Credentials:
    """The keys under the names that botocore reads. They must be replaced at the Unix time `until_s`.

    Azure needs only one of them: `access_key` is an OAuth token, `secret_key` an account key, and `token` a SAS.
    """

    access_key: str = field(repr=False)
    secret_key: str = field(repr=False)
    token: str = field(default="", repr=False)
    until_s: float = field(default=math.inf, compare=False)


class Principal(NamedTuple):
    """An Azure service principal, and where it gets its tokens. Without `ca`, the system's CAs are trusted."""

    token_url: str
    client_id: str
    secret: str
    ca: str


Issuer = str | Principal
"""The command of a program, or a service principal."""
Issue = Callable[[Issuer, str], Credentials]
"""Takes an issuer, and an access key that the service has refused or "". Blocks, and raises RaftmftError."""


class Renewing:
    """The credentials of an issuer, which any thread may use. Methods raise PermanentError."""

    def __init__(self, issuer: Issuer, issue: Issue) -> None:
        self._issuer = issuer
        self._issue = issue
        self._lock = threading.Lock()
        self._current = Credentials("", "", until_s=0)

    def get(self, refused: Credentials | None = None) -> Credentials:
        """Returns the current credentials. They differ from `refused` if the issuer has others."""
        with self._lock:
            if self._current == refused or time.time() >= self._current.until_s:
                try:
                    self._current = self._issue(self._issuer, refused.access_key if refused else "")
                except RaftmftError as error:
                    raise PermanentError(str(error)) from None
            return self._current


def words_of(command: str) -> list[str]:
    """Splits a command into the program and its arguments, as a shell would. Raises ValueError."""
    if len(command) > MAX_COMMAND_CHARS or not command.isprintable():
        raise ValueError(f"the credential process must be one line of at most {MAX_COMMAND_CHARS} characters")
    try:
        words = shlex.split(command)
    except ValueError:
        raise ValueError("the credential process has a quote that is not closed, or ends with a backslash") from None
    if not words or not os.path.isabs(words[0]) or os.path.normpath(words[0]) != words[0]:
        raise ValueError("the credential process must begin with an absolute path like /usr/local/bin/s3-keys")
    return words


def parse(output: bytes) -> Credentials:
    """Reads a program's output. Raises ValueError, whose text follows "it printed" and never repeats the output."""
    try:
        fields = json.loads(output)
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, dict):
        raise ValueError("something other than one JSON object" if output.strip() else "nothing")
    if fields.get("Version") != 1:
        raise ValueError('JSON without "Version": 1')
    values = [fields.get(name) or "" for name in _FIELDS]
    for (name, pattern), value in zip(_FIELDS.items(), values, strict=True):
        if not isinstance(value, str) or not re.fullmatch(pattern, value):
            raise ValueError(f"no valid {name}")
    if not (expiration := fields.get("Expiration")):
        return Credentials(values[0], values[1], values[2])
    try:
        expiry = datetime.fromisoformat(expiration.upper().replace("UTC", "Z"))  # botocore writes "UTC"
        return Credentials(values[0], values[1], values[2], expiry.replace(tzinfo=expiry.tzinfo or UTC).timestamp())
    except AttributeError, ValueError, OverflowError:
        raise ValueError("an Expiration that is not a time like 2027-03-01T18:00:00Z") from None
