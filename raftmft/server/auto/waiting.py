"""Reports why a container runs no node: in the log, through `raftmft status`, and as a Kubernetes event."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from raftmft.errors import RaftmftError
from raftmft.node.host.datadir import DataDir
from raftmft.server.auto.environment import Auto

log = logging.getLogger(__name__)

MANUAL = "docs/recovery/containers.md"
REPEAT_S = 600.0
"""Kubernetes deletes an event after an hour."""


class Waiting:
    """The reason for which this container waits. Use `waiting` to create one."""

    def __init__(self, auto: Auto, data_dir: DataDir) -> None:
        self._auto = auto
        self._data_dir = data_dir
        self._reason = ""
        self._repeat_at = 0.0

    def report(self, reason: str, event: str = "") -> None:
        """Reports the reason if it has changed. It may block, and ignores errors.

        `event` names a state that only an administrator can end. Such a state is reported every REPEAT_S.
        """
        if reason == self._reason and not (event and time.monotonic() >= self._repeat_at):
            return
        self._reason = reason
        self._repeat_at = time.monotonic() + REPEAT_S
        with suppress(OSError):
            self._data_dir.waiting_reason.write_text(reason)
        log.log(logging.WARNING if event else logging.INFO, "waiting: %s", reason)
        if event and self._auto.pod_uid:
            with suppress(RaftmftError):
                self._post(event, reason)

    def _post(self, event: str, message: str) -> None:
        from raftmft.outbound.kubernetes import KubernetesApi  # slow to import, and needed only in a pod

        api = KubernetesApi()
        pod = self._auto.settings.name
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        api.request(
            "POST",
            f"/api/v1/namespaces/{api.namespace}/events",
            {
                "metadata": {"generateName": f"{pod}."},
                "type": "Warning",
                "reason": event,
                "message": message,
                "involvedObject": {
                    "apiVersion": "v1",
                    "kind": "Pod",
                    "namespace": api.namespace,
                    "name": pod,
                    "uid": self._auto.pod_uid,
                },
                "source": {"component": "raftmft"},
                "firstTimestamp": now,
                "lastTimestamp": now,
                "count": 1,
            },
        )


@contextmanager
def waiting(auto: Auto, data_dir: DataDir) -> Iterator[Waiting]:
    """Yields a Waiting, and withdraws its report at the end of the block."""
    try:
        yield Waiting(auto, data_dir)
    finally:
        with suppress(OSError):
            data_dir.waiting_reason.unlink()
