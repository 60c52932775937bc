"""The file `keys/recoveries.json`: the clusters that `recover` has given up on this host, and whether its own was.

It is not replicated, so that it works before the node has a quorum. It survives an automatic
rejoin, and `join --replace` removes it.
"""

from __future__ import annotations

import logging
from dataclasses import asdict, dataclass, field

from raftmft.cluster.certificates import write_file
from raftmft.immutable import immutable
from raftmft.logs.lines import fields
from raftmft.node.host import jsonfile
from raftmft.node.host.datadir import DataDir

log = logging.getLogger(__name__)

KIND = "recoveries"
FORMAT = 1


@immutable
class OldMember:
    """A member that was given up, and the id of its cluster."""

    cluster_id: str
    id: str
    name: str
    host: str
    peer_port: int


@dataclass(slots=True)
class Recoveries:
    """The content of the file."""

    clusters: dict[str, bool] = field(default_factory=dict)
    """The ids of the clusters that were given up here, oldest first, and whether each must stop if it returns."""
    members: list[OldMember] = field(default_factory=list)
    given_up_by: dict[str, str] = field(default_factory=dict)
    """The id of the survivor that has given up this member, by the cluster id that this member had then."""


def read_recoveries(data_dir: DataDir) -> Recoveries:
    """Reads the file. A missing or damaged one counts as empty. Raises ConfigError for another format."""
    try:
        table = jsonfile.read(data_dir.recoveries, KIND, FORMAT)
        members = [OldMember(**member) for member in table["members"]]
        return Recoveries(dict(table["clusters"]), members, dict(table["given_up_by"]))
    except FileNotFoundError:
        pass
    except (OSError, ValueError, TypeError, KeyError) as error:
        log.error(
            "%s cannot be read (%s); make sure that no host runs which raftmft recover has given up, and delete it",
            data_dir.recoveries,
            error,
            extra=fields(file=data_dir.recoveries),
        )
    return Recoveries()


def write_recoveries(data_dir: DataDir, recoveries: Recoveries) -> None:
    """Replaces the file atomically and durably. Raises OSError."""
    write_file(data_dir.recoveries, jsonfile.render(KIND, FORMAT, asdict(recoveries)))
