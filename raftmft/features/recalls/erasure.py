"""Finds the steps of `file erase` (core/recalls/erasure.py) besides those that a recall of the path would have.

Trash that a file has left under an earlier name or in an earlier tree is erased with it. A copy is another file, which
may belong to someone else, so the preview only names it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from raftmft.core.fs.namespace import DIRECTORY, FILE
from raftmft.core.names import bytes_of, path_text, text_of
from raftmft.core.recalls.queries import UNFINISHED_NAMES, RecallLocation
from raftmft.core.retention.prediction import check_kept
from raftmft.core.rules.registry import origin_of
from raftmft.core.state import Refuse
from raftmft.features.recalls.items import PATH, UNFINISHED, Item
from raftmft.node.config.view import ConfigView

_IS_GONE = "NOT EXISTS (SELECT 1 FROM inodes WHERE id = {}.inode AND nlink > 0)"
_EARLIER = f"""WITH RECURSIVE same(inode, until_ms) AS (
        SELECT value, 1 << 62 FROM json_each(?1)
        UNION SELECT inode, time_ms FROM kept k WHERE version IN (SELECT value FROM json_each(?2)) AND
            {_IS_GONE.format("k")}
        UNION SELECT n.inode, time_ms FROM same CROSS JOIN past_names n ON tree = ?3 AND parent = same.inode
            WHERE {_IS_GONE.format("n")})
    SELECT version FROM same CROSS JOIN kept USING (inode) WHERE inode > 0 AND time_ms <= until_ms"""
"""What the files had until they left the path. `past_names` has those of a directory from before it was renamed."""
_EVENT_FILES = """SELECT file_version, facts FROM events WHERE state IN ('waiting', 'failed') AND file != 0
    UNION ALL SELECT file_version, facts FROM event_files WHERE step = 0"""


class Remains(NamedTuple):
    """`spared` is protected trash under earlier names, which is not erased."""

    items: list[Item]
    spared: list[Item]


def kept_items(view: ConfigView, versions: list[int]) -> list[Item]:
    """Describes rows of `kept`, each with its own path."""
    rows = view.rows(
        "SELECT p.path || k.path, version, size, digest FROM kept k CROSS JOIN policies p USING (tree) "
        "WHERE version IN (SELECT value FROM json_each(?)) ORDER BY version",
        json.dumps(versions),
    )
    return [Item(path, "", FILE, 0, version, size, digest) for path, version, size, digest in rows]


def remains(view: ConfigView, source: RecallLocation, entries: list[Item]) -> Remains:
    """Returns all that is left of a path besides its current `entries`."""
    inodes = json.dumps([item.inode for item in entries])
    own = [
        version
        for (version,) in view.rows(
            "SELECT version FROM kept WHERE tree = ?1 AND path >= ?2 AND path < ?2 || '0' AND +file = 0 AND "
            "instr(path || '/', ?2 || '/') = 1 UNION "
            "SELECT version FROM kept WHERE file > 0 AND file IN (SELECT value FROM json_each(?3))",
            source.tree,
            path_text(source.names).rstrip("/"),
            inodes,
        )
    ]
    earlier = {version for (version,) in view.rows(_EARLIER, inodes, json.dumps(own), source.tree)} - set(own)
    spared = {version for version in earlier if _is_protected(view, version)}
    # The earlier trash goes first, because after an interruption it could be found only through the rest.
    kept = kept_items(view, list(earlier - spared)) + kept_items(view, own)
    known = {item.version for item in (*entries, *kept)}
    unfinished = [Item(path, "", UNFINISHED) for path in _unfinished(view, source, entries)]
    used = {(path, version) for path, version in _used(view) if version not in known and source.contains(path)}
    in_use = [Item(path, "", PATH, version=version) for path, version in sorted(used)]
    return Remains(unfinished + in_use + kept, kept_items(view, list(spared)))


def _is_protected(view: ConfigView, version: int) -> bool:
    try:
        check_kept(view.policies, version, view.context.state.now_ms)
    except Refuse:
        return True
    return False


def _unfinished(view: ConfigView, source: RecallLocation, entries: list[Item]) -> Iterator[str]:
    directories = {item.inode: item.path for item in entries if item.kind == DIRECTORY}
    if source.parent:
        directories[source.parent] = source.text.rpartition("/")[0]
    for parent, name in view.db.execute(UNFINISHED_NAMES):
        if parent in directories and source.contains(path := f"{directories[parent]}/{text_of(name)}"):
            yield path


def _used(view: ConfigView) -> Iterator[tuple[str, int]]:
    """Yields the locations and versions that events and downloads use, even if their files are gone."""
    for version, text in view.db.execute(_EVENT_FILES):
        facts = json.loads(text)
        yield from ((path, version) for path in (facts["file"], origin_of(facts)))
    for user, path, version in view.rows(
        "SELECT u.name, path, version FROM opens JOIN sessions s ON s.id = session JOIN users u USING (uid)"
    ):
        names = tuple(bytes_of(name) for name in path.split("/") if name)
        yield view.fs.namespace.view(user).label(names) or f"/{user}{path}", version
