"""Keeps damaged files for diagnosis, in a size-limited subdirectory of the data directory.

The node never reads these files again, and they may be deleted at any time. Private keys are never put there.
"""

from __future__ import annotations

import os
from pathlib import Path

MAX_ASIDE_BYTES = 64 << 20
MAX_ASIDE_FILES = 100


def set_aside(folder: Path, *files: Path) -> Path:
    """Moves files into the directory and returns its path. Raises OSError.

    Files that are missing or exceed the size limit are skipped. The oldest files in the directory are deleted to make
    space.
    """
    if not files:
        return folder
    folder.mkdir(mode=0o700, exist_ok=True)
    existing = sorted(folder.iterdir(), key=lambda path: path.stat().st_ctime_ns)
    number = max(
        (int(path.name.partition(".")[0]) for path in existing if path.name.partition(".")[0].isdigit()), default=0
    )
    sizes = {path: path.stat().st_size for path in existing}
    remaining_bytes = MAX_ASIDE_BYTES
    for file in files:
        if not file.exists() or (size := file.stat().st_size) > remaining_bytes or len(sizes) > 2 * MAX_ASIDE_FILES:
            continue
        number += 1
        place = folder / f"{number}.{file.name}"
        os.rename(file, place)
        sizes[place] = size
        remaining_bytes -= size
    for path in existing:
        if sum(sizes.values()) <= MAX_ASIDE_BYTES and len(sizes) <= MAX_ASIDE_FILES:
            break
        path.unlink()
        del sizes[path]
    return folder
