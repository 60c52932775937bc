"""Whose files those of a data directory are: root may do there what the owner may, and does it as the owner.

So everything that a command makes or replaces there belongs to the directory's owner at once, also when the command is
killed in the middle, and no link that stands there leads root to files that the owner may not touch.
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
    """For the block, a process of root has the rights of the user who owns `path`, on all files and in all threads.
    Changes nothing for other users, and where nothing is or root is the owner. ConfigError if that cannot be.

    What the caller may read and the owner may not, like a passphrase, is to be opened before.
    """
    try:
        info = path.stat()
    except OSError:  # whoever uses the path says it better
        info = None
    if os.geteuid() != 0 or info is None or info.st_uid == 0:
        yield
        return
    group, groups = os.getegid(), os.getgroups()
    try:
        try:
            os.setgroups([info.st_gid])
            os.setegid(info.st_gid)
            os.seteuid(info.st_uid)
        except PermissionError:
            raise ConfigError(f"{path} belongs to {user_text(info.st_uid)}, and root is not permitted to switch users "
                              "here; run this as its owner") from None
        _check_program(info.st_uid)
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)


def user_text(uid: int) -> str:
    """The user's name, or "user 999" if there is none."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"


def _check_program(uid: int) -> None:
    """Modules are read when they are first needed."""
    for file in (raftmft.__file__, os.__file__):
        if not os.access(file, os.R_OK, effective_ids=True):
            raise ConfigError(f"{user_text(uid)} owns the data directory but cannot read the program ({file}); install "
                              "raftmft where that user can read it")
