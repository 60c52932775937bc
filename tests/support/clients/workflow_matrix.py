"""The destinations of the workflow matrix, and the requests that set them up."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from raftmft.cli.common.client import Client as AdminClient
from tests.support.cluster.harness import Cluster

MAX_EVENTS = 10_000
ATTEMPTS = "3"
"""Of a rule's actions: few, so that a cell that goes wrong fails soon."""


@dataclass(frozen=True)
class Destination:
    """A folder, and the upload rule of the same name, which delivers by `action`."""

    name: str
    rights: str
    action: str
    browser: str = ""
    """The mode of the folder's inspection rule, if it has one."""


DROP_BOX = Destination("drop-box", "drop-box", "move")
WRITE_ONCE = Destination("write-once", "all", "copy")
DESTINATIONS = (
    DROP_BOX,
    WRITE_ONCE,
    Destination("inspected", "all", "copy", "--wait"),
    Destination("inspected-hold", "all", "copy", "--hold"),
)


def grant(folder: str, rights: str) -> dict[str, str]:
    return {"folder": folder, "at": f"/{folder}", "rights": rights}


def api(cluster: Cluster, route: str, **query: object) -> dict[str, Any]:
    """An answer of the admin API. Unlike a command, this is cheap enough to poll."""
    return AdminClient(cluster.node("n1")["data_dir"], None).get(f"/api/v1/{route}", **query)
