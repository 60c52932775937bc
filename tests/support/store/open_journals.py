"""Damages the file of an open journal."""

from __future__ import annotations

import os
from pathlib import Path


def damage(file: Path, offset: int) -> None:
    with file.open("r+b") as opened:
        os.pwrite(opened.fileno(), b"damage", offset)
