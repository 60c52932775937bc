"""Sends the workers their settings (host keys, algorithms and content keys) whenever the replicated state changes.

The settings apply to new connections and new chunks. Existing connections keep the settings that they started with.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence

import trio

from raftmft.cluster.keyring import KeyMissing
from raftmft.core.commands import Bootstrap, ConfigSet, FeatureRaise, HostKeyChange, KeyRotate, Refound, VaultMake
from raftmft.core.gateways.commands import GatewayAdd, GatewayConfigure, GatewayRemove
from raftmft.core.identity.credentials.host_keys import ALGORITHMS_KEY, NEXT
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.options import ENCRYPTION_KEY, HTTPS_PROXIES_KEY, KEEPALIVE_KEY, NOTICE_KEY, ON, TLS_CIPHERS_KEY
from raftmft.core.outcome import Outcome
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_run
from raftmft.node.workers.workers import Worker, Workers
from raftmft.wire.worker.control import Settings
from raftmft.wire.worker.ftp import FtpConfig

log = logging.getLogger(__name__)

TRY_AGAIN_S = 0.1
ANSWER_LIMIT_S = 5.0
_CHANGES = (
    Bootstrap,
    ConfigSet,
    FeatureRaise,
    HostKeyChange,
    KeyRotate,
    Refound,
    VaultMake,
    GatewayAdd,
    GatewayConfigure,
    GatewayRemove,
)


class WorkerSettings:
    """Keeps the workers' settings up to date while `run` is running.

    `private` returns the private host keys by their public key lines. `content_keys` returns the keys of stored
    content, the newest last. Both may raise KeyMissing.
    """

    def __init__(
        self,
        state: ReplicatedState,
        private: Callable[[], Mapping[str, bytes]],
        content_keys: Callable[[], Sequence[bytes]],
        workers: Workers,
    ) -> None:
        self._state = state
        self._private = private
        self._content_keys = content_keys
        self._workers = workers
        self._settings: Settings | None = None
        self._https_certificate = b""
        self.ftp_config: Callable[[], FtpConfig | None] = lambda: None
        """Returns the FTP settings. It is set before the first worker starts."""
        self._read = -1  # the version of _settings
        self._version = 0
        self._changed = trio.Event()
        self._sending = trio.Lock()
        self._logged: dict[int, str] = {}  # the last error of each worker that is behind
        state.subscribe(self._applied, _CHANGES)
        state.on_installed(self._change)

    def greet(self, worker: Worker) -> Settings:
        """Returns the settings for a new worker. Raises RaftmftError if they have never been readable."""
        self._refresh()
        if self._settings is None:
            raise RaftmftError("this node does not have the cluster key yet")
        worker.worker_settings = self._read
        return self._settings

    def set_https_certificate(self, chain_and_key: bytes) -> None:
        """Replaces the certificate for HTTPS and FTPS. `settled` waits until the workers use it."""
        self._https_certificate = chain_and_key
        self._change()

    def resend(self) -> None:
        """Sends the settings again, which makes the workers discard their RSA certificate."""
        self._change()

    def outdated(self) -> int:
        """Returns how many live workers have not yet received the current settings."""
        return sum(worker.worker_settings < self._version for worker in self._workers.live.values())

    async def settled(self) -> None:
        """Waits until all workers use the settings that are current now. Also waits for a missing cluster key."""
        wanted = self._version
        while True:
            async with self._sending:
                self._refresh()
                late = [worker for worker in list(self._workers.live.values()) if worker.worker_settings < self._read]
                async with trio.open_nursery() as nursery:
                    for worker in late:
                        assert self._settings is not None, "a worker can only be behind settings that were read"
                        nursery.start_soon(self._send, worker, self._read, self._settings)
                if self._read >= wanted and all(w.worker_settings >= wanted for w in self._workers.live.values()):
                    return
            await trio.sleep(TRY_AGAIN_S)

    async def run(self) -> None:
        """Sends the settings after each change, until cancelled."""
        while True:
            await self._changed.wait()
            self._changed = trio.Event()
            await self.settled()
            note_run()

    def _applied(self, _: Sequence[CommittedEntry], outcomes: Sequence[Outcome]) -> None:
        if any(outcome.ok for outcome in outcomes):
            self._change()

    def _change(self) -> None:
        self._version += 1
        self._changed.set()

    def _refresh(self) -> None:
        """Reads the settings from the state. Keeps the previous ones while the cluster key is missing."""
        if self._read == self._version:
            return
        try:
            private = self._private()
            content_keys = self._content_keys()
        except KeyMissing:
            return
        machine = self._state.machine
        following = {key.line for key in machine.host_keys.list() if key.state == NEXT}
        self._settings = Settings(
            algorithms=machine.options.get(ALGORITHMS_KEY),
            host_keys=[key for line, key in private.items() if line not in following],
            next_host_keys=[key for line, key in private.items() if line in following],
            keepalive_s=machine.options.get(KEEPALIVE_KEY),
            content_keys=list(content_keys),
            encrypts=machine.options.get(ENCRYPTION_KEY) == ON,
            has_inline_uploads=machine.options.uploads_are_inline,
            https_certificate=self._https_certificate,
            ftp=self.ftp_config(),
            https_proxies=[str(network) for network in machine.options.get(HTTPS_PROXIES_KEY)],
            allows_old_tls_ciphers=machine.options.get(TLS_CIPHERS_KEY) == "compat",
            deduplicates_copies=machine.options.get("dedup.scope") == "cluster",
            notice=machine.options.get(NOTICE_KEY),
        )
        self._read = self._version

    async def _send(self, worker: Worker, version: int, settings: Settings) -> None:
        try:
            with trio.fail_after(ANSWER_LIMIT_S):
                await worker.link.request(settings)
            worker.worker_settings = version
            self._logged.pop(worker.number, None)
        except (RaftmftError, trio.TooSlowError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            # The worker is starting or exiting. If it stays alive, `settled` tries again.
            if self._logged.get(worker.number) == str(error):  # its start lasts until this node has caught up
                return
            self._logged[worker.number] = str(error)
            log.info(
                "worker %d has not applied the new settings yet: %s",
                worker.number,
                error,
                extra=fields(worker=worker.number),
            )
