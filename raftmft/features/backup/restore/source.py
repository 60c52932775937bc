"""This node's access to the backup that is being restored, through one backup process that runs until the restore ends.

A call into that process cannot be interrupted. If its caller gives up, the call keeps its slot until it has really
ended, so that a location that hangs does not accumulate threads.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from math import inf
from typing import Any

import trio

from raftmft.cluster.certificates import SealBroken
from raftmft.core.commands import RestoreAbandon, RestoreBegin, RestoreEnd
from raftmft.core.manifest import Manifest
from raftmft.core.restore.source import Restore
from raftmft.errors import RaftmftError
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.agent import Agent, Callbacks
from raftmft.features.backup.restore import sealed_source
from raftmft.features.backup.tasks.messages import RESOLVE
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.children import REUSE_BUFFERS
from raftmft.node.runtime.state import ReplicatedState
from raftmft.outbound.dialer import DialRoute
from raftmft.store.disk import SegmentStore

log = logging.getLogger(__name__)

Advance = Callable[[int], Awaitable[None]]
"""Is called with the number of chunks that have been copied since the last call. The copy waits for it."""
TASKS = "raftmft.features.backup.tasks.restore"
RESTORE_COMMANDS = (RestoreBegin, RestoreEnd, RestoreAbandon)
MAX_CALLS = 20
READ_LIMIT_S = 25.0
"""Below the time that a worker waits for a chunk, so that the cause is logged."""
LOOK_UP_LIMIT_S = 3.0
RESTART_S = 2.0
SEGMENT_BYTES = 64 << 20
"""The node can read the copied chunks only once their segment is finished, so these segments are small."""


class BackupSource:
    """Reads from the backup. `run` must be running. The methods raise RaftmftError if the backup cannot be read."""

    def __init__(self, state: ReplicatedState, storage: SegmentStore) -> None:
        self._state = state
        self._storage = storage
        self.restore: Restore | None = state.machine.restore.current()
        """The restore that is in progress."""
        self.read_error = ""
        """Why the latest read of a single chunk failed, or "" if it succeeded."""
        self._changed = trio.Event()
        self._session: tuple[Agent, trio.Nursery] | None = None
        self._failure = ""
        self._is_connected = False
        self._calls = trio.Semaphore(MAX_CALLS)
        self._connecting = trio.Lock()
        self._writers: set[str] = set()
        """The segment writers of the process whose segments may not all have been adopted."""
        state.subscribe(self._read_state, RESTORE_COMMANDS)
        state.on_installed(self._read_state)

    @property
    def is_active(self) -> bool:
        """Whether a restore is in progress."""
        return self.restore is not None

    @property
    def is_deferred(self) -> bool:
        """Whether content is only read on demand, until the cluster is resumed."""
        return self.restore is not None and self.restore.on_demand and self._state.machine.settings.is_paused

    async def wait_until_active(self) -> None:
        """Returns once a restore is in progress."""
        while self.restore is None:
            await self._changed.wait()

    def manifests_after_snapshot(self, after: int, limit: int) -> list[tuple[int, Manifest]]:
        """Like `manifests_since`, but omits the positions of the snapshot that is being restored."""
        return self._state.manifests_since(after if self.restore is None else max(after, self.restore.through), limit)

    async def run(self, access: TargetAccess, vault: Vault) -> None:
        """Keeps a backup process running during each restore, until cancelled."""
        while True:
            await self.wait_until_active()
            restore = self.restore
            failure = ""
            assert restore is not None
            try:
                async with self._open(restore, access, vault) as agent, trio.open_nursery() as nursery:
                    self._session = (agent, nursery)
                    self._failure = ""
                    self._is_connected = False
                    self._notify()
                    nursery.start_soon(self._try_to_connect)
                    while self.restore is restore and not agent.failure:
                        with trio.move_on_after(RESTART_S):
                            await self._changed.wait()
                    self._session = None
                    failure = agent.failure
                    nursery.cancel_scope.cancel()
            except RaftmftError as error:
                failure = str(error)
            finally:
                self._session = None
                self._failure = failure
                self._notify()
            for writer in list(self._writers):
                await self._adopt_all(writer)
            if failure:
                await trio.sleep(RESTART_S)

    async def read(self, chunk_id: bytes) -> bytes:
        """Returns a verified chunk."""
        try:
            chunk = bytes(await self._call("read", {"chunk_id": chunk_id}, READ_LIMIT_S))
        except RaftmftError as error:
            if self.restore is not None and not self.read_error:
                log.error("content cannot be read from the backup: %s", error)
            self.read_error = str(error)
            raise
        self.read_error = ""
        return chunk

    async def in_backup(self, ids: list[bytes]) -> set[bytes]:
        """Returns those of the chunks that the backup lists, or none if no restore is in progress."""
        if self.restore is None:
            return set()
        with trio.move_on_after(LOOK_UP_LIMIT_S):
            await self._connect()
            return set(await self._call("listed", {"ids": ids}))
        raise self._silent(LOOK_UP_LIMIT_S)

    async def known_in_backup(self, ids: list[bytes]) -> set[bytes]:
        """Like `in_backup`, but returns none instead of waiting for a location that is not connected."""
        if self._is_connected:
            with suppress(RaftmftError):
                return await self.in_backup(ids)
        return set()

    async def copy(self, ids: Sequence[bytes], advance: Advance) -> tuple[list[bytes], str]:
        """Stores the chunks durably on this node. After an error, those that have been read are kept.

        Returns the chunks that the backup has lost, and an error if it could not read others.
        """
        await self._connect()
        own = self._storage.writer
        writer = f"restore{secrets.token_hex(6)}"
        self._writers.add(writer)
        try:
            result = await self._call(
                "copy",
                {
                    "ids": ids,
                    "writer": writer,
                    "segment_bytes": min(SEGMENT_BYTES, own.segment_size),
                    "reserve_bytes": own.reserve_bytes,
                    "snapshot": self.restore.snapshot if self.restore else "",
                },
                callbacks={"advance": advance, "adopt": self._adopt},
            )
        except RaftmftError:
            await self._adopt_all(writer)
            raise
        self._writers.discard(writer)
        return result["missing"], result["error"]

    # --- the process -----------------------------------------------------------------------------------------------
    def _read_state(self, *_: object) -> None:
        restore = self._state.machine.restore.current()
        if restore != self.restore:
            self.restore = restore
            self._session = None
            self._is_connected = False
            self.read_error = ""
            self._notify()

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    def _open(self, restore: Restore, access: TargetAccess, vault: Vault) -> AbstractAsyncContextManager[Agent]:
        if restore.target:
            return access.open_location(*access.unseal(access.require(restore.target)), variables=REUSE_BUFFERS)
        try:
            location, keys = sealed_source.decode(vault.open(sealed_source.NAME, restore.sealed))
        except SealBroken:
            raise RaftmftError(
                f"the keys for {restore.location} were lost in a restore without a key export; run "
                "raftmft backup abandon-restore"
            ) from None

        async def resolve(host: str, port: int) -> DialRoute:
            # Whoever ran `restore` on the host chose this address, so the restored options need not allow it.
            if (host, port) != location.endpoint:
                raise RaftmftError(f"{host} is not the address of {location}")
            return await access.route(host, port, is_checked=False)

        callbacks = {RESOLVE: resolve, **access.credential_answers(is_checked=False)}
        return access.open_location(location, keys, callbacks=callbacks, variables=REUSE_BUFFERS)

    async def _try_to_connect(self) -> None:
        with suppress(RaftmftError):  # Whatever needs the backup tries again, and reports the error.
            await self._connect()

    async def _connect(self) -> None:
        """Lists the packs, at first and after each error, because a listing during an outage may have been empty."""
        async with self._connecting:
            if not self._is_connected:
                await self._call("connect", {})

    async def _call(
        self, function: str, arguments: dict[str, Any], limit_s: float = inf, callbacks: Callbacks | None = None
    ) -> Any:
        done = trio.Event()
        results = list[Any]()
        failure = "the restore has ended or changed its source; try again"

        async def call(agent: Agent) -> None:
            nonlocal failure
            try:
                results.append(
                    await agent.call(f"{TASKS}:{function}", arguments, callbacks, background=function == "copy")
                )
                self._is_connected |= function == "connect"
            except RaftmftError as error:
                failure = str(error)
                self._is_connected = False
            finally:
                self._calls.release()
                done.set()

        with trio.move_on_after(limit_s):
            while self._session is None and self.restore is not None and not self._failure:
                await self._changed.wait()
            await self._calls.acquire()
            if self._session is None:
                self._calls.release()
                raise RaftmftError(self._failure or failure)
            agent, nursery = self._session
            nursery.start_soon(call, agent)
            await done.wait()
            if not results:
                raise RaftmftError(failure)
            return results[0]
        raise self._silent(limit_s)

    def _silent(self, limit_s: float) -> RaftmftError:
        location = self.restore.location if self.restore else "the backup"
        return RaftmftError(f"{location} has not answered within {limit_s:g} s")

    # --- segments --------------------------------------------------------------------------------------------------
    async def _adopt(self, segment: str) -> None:
        await trio.to_thread.run_sync(self._storage.index.adopt, segment)

    async def _adopt_all(self, writer: str) -> None:
        """Indexes what an interrupted copy has written. If that fails, it is tried again when the process has ended."""
        try:
            await trio.to_thread.run_sync(self._storage.index.adopt_all, writer)
            self._writers.discard(writer)
        except (RaftmftError, OSError) as error:
            log.info("the segments of an interrupted copy cannot be finished yet: %s", error)
