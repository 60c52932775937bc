"""Lets root work in a data directory with the identity of the directory's owner.

Every file that a command creates or replaces there belongs to the owner from the start, even if the command is killed.
A symbolic link in the directory also cannot lead root to files that the owner may not access.
"""

from __future__ import annotations

import encodings.idna  # noqa: F401 - imported by the first look-up of a host name, when it may not be readable any more
import os
import pwd
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import raftmft
from raftmft.errors import ConfigError


@contextmanager
def as_owner(path: Path) -> Iterator[None]:
    """Switches a root process, with all its threads, to the user who owns `path` for the duration of the block.

    Does nothing if the process is not root, the path does not exist, or root owns it. Raises ConfigError if the switch
    fails. Files that only root may read, such as a passphrase, must be opened before the block.
    """
    try:
        info = path.stat()
    except OSError:  # The code that uses the path reports a better error.
        info = None
    if os.geteuid() != 0 or info is None or info.st_uid == 0:
        yield
        return
    group = os.getegid()
    groups = os.getgroups()
    try:
        try:
            os.setgroups([info.st_gid])
            os.setegid(info.st_gid)
            os.seteuid(info.st_uid)
        except PermissionError:
            raise ConfigError(
                f"{path} belongs to {user_text(info.st_uid)}, and root is not permitted to switch users "
                "here; run this as its owner"
            ) from None
        _check_program(info.st_uid)
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)


def user_text(uid: int) -> str:
    """Returns the user's name, or a text like "user 999" if the user has no name."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"


def _check_program(uid: int) -> None:
    """Checks that the owner can read the program, because some modules are imported only when they are needed."""
    for file in (raftmft.__file__, os.__file__):
        if not os.access(file, os.R_OK, effective_ids=True):
            raise ConfigError(
                f"{user_text(uid)} owns the data directory but cannot read the program ({file}); install "
                "raftmft where that user can read it"
            )
