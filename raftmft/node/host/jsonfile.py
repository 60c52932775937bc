"""Small JSON files that another program version may read. Each starts with its kind and format number.

{"raftmft": KIND, "format": NUMBER, ...}
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from raftmft.errors import ConfigError
from raftmft.text.display import clipped


def render(kind: str, format: int, table: dict[str, Any]) -> bytes:
    """Returns the content of the file."""
    return json.dumps({"raftmft": kind, "format": format, **table}, indent=1).encode()


def read(path: Path, kind: str, format: int) -> dict[str, Any]:
    """Returns the file's object without the keys `raftmft` and `format`.

    Raises ConfigError if the file has another format number, and ValueError if it is not a file of this kind.
    """
    table = json.loads(path.read_bytes())
    if type(table) is not dict or table.pop("raftmft", None) != kind:
        raise ValueError(f"not a {kind} file")
    if (found := table.pop("format", None)) != format:
        raise ConfigError(
            f"{path} has format {clipped(str(found), 16)}, this program reads format {format}: run the "
            "version that wrote it"
        )
    return table
