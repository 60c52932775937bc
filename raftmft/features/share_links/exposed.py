"""Reports the `Sent` and `Received` directories whose files other people can read.

Without private storage, the web client puts each sending in a directory like `/Sent/2027-01-31 09.30.00`. Only such
names count, because many partners have a directory `Sent` that is meant to be shared.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from itertools import islice
from typing import Any

import trio

from raftmft.core import commands as c
from raftmft.core.command import Path
from raftmft.core.fs.namespace import DIRECTORY
from raftmft.core.identity.access.divisions import GRANTS_QUERY, Division
from raftmft.core.identity.access.views import Mount
from raftmft.core.links.records import ShareLinkRecords
from raftmft.core.names import path_text
from raftmft.features.share_links.readers import readers_of
from raftmft.node.api.attention import FILES_MISSING, AttentionEntry, clipped_error
from raftmft.node.api.operations import V1, ApiOperation, Call
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.text.display import counted

MAX_LISTED = 1000
MIN_PAUSE_S = 3.0
PAUSE_FACTOR = 100
RECHECK_EVERY_S = 600.0
_NAMES = (b"Sent", b"Received")
_DATED = "####-##-## ##.##.##".replace("#", "[0-9]")
_CHANGES = (c.Arrange, c.ShareLinkCreate, c.ShareLinkSend, c.UserRename)
_REMEDIES = (c.Remove, c.Rename, c.ScreenedRename, c.ShareLinkRevoke)
_DIRECTORY = {"location": str, "owners": [str], "readers": str}


def find_exposed(state: ConfigView) -> list[dict[str, Any]]:
    """Returns the first MAX_LISTED directories. The cost depends on the grants and links, and not on the files."""
    return list(islice(_exposed(state), MAX_LISTED))


def _timed(state: ConfigView) -> tuple[list[dict[str, Any]], float]:
    began_s = time.thread_time()
    return find_exposed(state), time.thread_time() - began_s


def _exposed(state: ConfigView) -> Iterator[dict[str, Any]]:
    namespace = state.fs.namespace
    records = ShareLinkRecords(state.context, namespace)
    for tree_name, mount in _candidates(state):
        inode = namespace.mount_chain(mount)[-1]
        owners = dict(
            state.rows(
                "SELECT DISTINCT i.gid, u.name FROM dentries d JOIN inodes i ON i.id = d.inode LEFT JOIN users u ON "
                "u.uid = i.gid WHERE d.parent = ? AND d.kind = ? AND CAST(d.name AS TEXT) GLOB ? AND "
                "EXISTS (SELECT 1 FROM dentries WHERE parent = d.inode)",
                inode,
                DIRECTORY,
                _DATED,
            )
        )
        only_owner = next(iter(owners)) if len(owners) == 1 else 0  # several can read each other's files
        if owners and (readers := readers_of(namespace, records, mount, mount.below, inode, only_owner).text):
            yield {
                "location": f"/{tree_name}{path_text(mount.below)}",
                "readers": readers,
                "owners": sorted(filter(None, owners.values())),
            }


def _candidates(state: ConfigView) -> Iterator[tuple[str, Mount]]:
    """Yields the name of a tree, and a directory in it that a user may have seen under one of the two names."""
    for tree, folder in state.rows("SELECT id, name FROM folders WHERE files > 0 ORDER BY name"):
        division = Division(state.rows(GRANTS_QUERY, folder))
        places: set[Path] = {
            below for below, points in division.mount_points.items() if any(at.encode()[1:] in _NAMES for at in points)
        }
        places.update((name,) for name in _NAMES)
        for above in division.ancestors:  # this includes the subdirectories of removed users
            parent = state.fs.namespace.mount_chain(Mount((), tree, tree, folder, above))[-1]
            places.update(
                (*above, *names)
                for names in state.rows(
                    "SELECT d.name, s.name FROM dentries d CROSS JOIN dentries s ON s.parent = d.inode "
                    "WHERE d.parent = ? AND d.kind = ? AND s.name IN (?, ?)",
                    parent,
                    DIRECTORY,
                    *_NAMES,
                )
            )
        yield from ((f":{folder}", Mount((), tree, tree, folder, place)) for place in sorted(places))
    for uid, home, user in state.rows(
        "SELECT uid, home, name FROM users WHERE uid IN (SELECT uid FROM share_links) ORDER BY name"
    ):
        yield from ((user, Mount((), uid, home, "", (name,))) for name in _NAMES)


class ExposedDirectories:
    """Lists the directories, and looks for them in the background so that a request for the status does not have to."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._found: list[dict[str, Any]] = []
        self._changed = trio.Event()
        self._granted = trio.Event()
        state.subscribe(self._wake, _CHANGES)
        state.subscribe(lambda *_: self._changed.set(), _REMEDIES)
        state.on_installed(self._wake)

    def _wake(self, *_: object) -> None:
        self._changed.set()
        self._granted.set()

    async def run(self) -> None:
        """Looks after each change of grants or links, and after removals while there is a directory to report."""
        while True:
            self._changed = trio.Event()
            self._granted = trio.Event()
            self._found, cpu_s = await read_view(self._machine.path, _timed)
            note_run()
            await trio.sleep(max(MIN_PAUSE_S, PAUSE_FACTOR * cpu_s))
            if self._found:
                with trio.move_on_after(RECHECK_EVERY_S):  # rules and retention also remove files
                    await self._changed.wait()
            else:
                await self._granted.wait()

    def attention(self) -> Iterator[AttentionEntry]:
        """Yields the entry for the status, if there is such a directory."""
        if count := len(self._found):
            more = f" and {counted(count - 1, 'other directory', 'other directories')}" if count > 1 else ""
            yield AttentionEntry(
                "exposed-sendings",
                count,
                "Other people can read the files that users have sent or requested "
                f"in {clipped_error(self._found[0]['location'])}{more}.",
                "raftmft link exposed",
                rank=FILES_MISSING,
            )

    def operations(self) -> list[ApiOperation]:
        """Returns the operation behind `raftmft link exposed`."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/exposed-sendings",
                "List the Sent and Received directories that others can read",
                self._list,
                {"directories": [_DIRECTORY]},
            )
        ]

    async def _list(self, _call: Call) -> Any:
        await self._epoch.barrier()
        self._found = await read_view(self._machine.path, find_exposed)
        self._wake()
        return {"directories": self._found}
