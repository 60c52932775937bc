"""Unpacks the archive at the end of the single file, and removes builds that are no longer needed (launcher.sh).

Only the modules that are imported here exist when it starts.
"""

import fcntl
import lzma
import os
import re
import shutil
import sys
import tarfile
import time

BUILD_NAME = re.compile(r"\d.*-[0-9a-f]{12}")
STAGE_PREFIX = ".raftmft-unpack."
ABANDONED_AFTER_S = 3600
XZ_MAGIC = b"\xfd7zXZ\0"


def prune(directory: str) -> None:
    """Removes old builds, except the service's, those in use, and the newest one, to which a rollback would return."""
    current = os.path.realpath(os.path.join(directory, "current"))
    entries = [entry for entry in os.scandir(directory) if entry.is_dir(follow_symlinks=False)]
    builds = [entry.path for entry in entries if BUILD_NAME.fullmatch(entry.name) and _is_build(entry)]
    for path in sorted(builds, key=os.path.getmtime)[:-1]:
        if os.path.realpath(path) != current:
            _remove_unless_in_use(path)
    for entry in entries:
        if entry.name.startswith(STAGE_PREFIX) and _age_s(entry.path) > ABANDONED_AFTER_S:
            shutil.rmtree(entry.path, ignore_errors=True)


def _is_build(entry: os.DirEntry[str]) -> bool:
    return os.path.isfile(os.path.join(entry.path, "BUILD"))


def _age_s(path: str) -> float:
    return time.time() - os.path.getmtime(path)


def _remove_unless_in_use(path: str) -> None:
    lock = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        # Renamed first, so that a partly removed build is never started.
        os.rename(path, removed := os.path.join(os.path.dirname(path), STAGE_PREFIX + os.path.basename(path)))
        shutil.rmtree(removed, ignore_errors=True)
    except BlockingIOError:
        pass
    finally:
        os.close(lock)


def main(file: str, offset: str, stage: str, oldest_glibc: str, option: str) -> None:
    """Fills the directory `stage`. On a failure, exits with the cause."""
    glibc = (os.confstr("CS_GNU_LIBC_VERSION") or "glibc 0").split()[1]
    if [*map(int, glibc.split(".")[:2])] < [*map(int, oldest_glibc.split("."))]:
        sys.exit(f"this file needs glibc {oldest_glibc} or later, but this host has {glibc}; install with pip instead")
    try:
        if option == "prune":
            prune(os.path.dirname(stage))
    except OSError:
        pass  # for example, another process is pruning too; what is left is removed by the next build
    try:
        with open(file, "rb") as source:
            source.seek(int(offset))
            is_compressed = source.read(len(XZ_MAGIC)) == XZ_MAGIC
            source.seek(int(offset))
            with tarfile.open(fileobj=lzma.open(source) if is_compressed else source, mode="r|") as archive:
                archive.extraction_filter = lambda member, _: member  # the archive is part of this program
                archive.extractall(stage)
    except (OSError, EOFError, lzma.LZMAError, tarfile.TarError) as error:
        sys.exit(getattr(error, "strerror", None) or str(error))
