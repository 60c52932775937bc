"""Asks the Kubernetes API how many pods a StatefulSet is meant to have, using the pod's service account."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from raftmft.errors import ConfigError, RaftmftError
from raftmft.outbound.kubernetes import AccessDenied, KubernetesApi

REFRESH_INTERVAL_S = 5.0


class StatefulSet:
    """The StatefulSet of this pod. Raises ConfigError outside Kubernetes."""

    def __init__(self, account: Path, name: str) -> None:
        try:
            self._api = KubernetesApi(account)
        except ConfigError as error:
            raise ConfigError(f"{error}; elsewhere, remove a member with raftmft member remove") from None
        self._name = name
        self._asked_at = float("-inf")
        self.replicas: int | None = None
        """The most recent answer, or None if there has been none. 0 if the StatefulSet has been deleted."""

    def read_replicas(self) -> int:
        """Asks for the number of pods. Raises AccessDenied, or RaftmftError if there is no usable answer."""
        try:
            scale = self._get("/scale", "spec")
            self.replicas = 0 if scale is None else int(scale.get("replicas", 0))
            return self.replicas
        finally:
            self._asked_at = time.monotonic()

    def refresh(self) -> None:
        """Updates `replicas`, at most every REFRESH_INTERVAL_S. If the API server fails, the last answer is kept."""
        if time.monotonic() < self._asked_at + REFRESH_INTERVAL_S:
            return
        try:
            self.read_replicas()
        except AccessDenied:
            self.replicas = 0
        except RaftmftError:
            return
        # A foreground deletion keeps the StatefulSet, with its old scale, until all its pods have ended.
        with suppress(RaftmftError):
            if self.replicas and (self._get("", "metadata") or {}).get("deletionTimestamp"):
                self.replicas = 0

    def _get(self, subresource: str, section: str) -> dict[str, Any] | None:
        """Returns one top-level section of the resource, or None if the StatefulSet does not exist."""
        try:
            resource = self._api.request("GET", self._api.stateful_set_path(self._name) + subresource)
            return None if resource is None else dict(resource[section])
        except AccessDenied as error:
            raise AccessDenied(self._failure(error)) from None
        except (RaftmftError, ValueError, KeyError, TypeError) as error:
            raise RaftmftError(self._failure(error)) from None

    def _failure(self, cause: object) -> str:
        return (
            f"Kubernetes did not return the size of {self._name} ({cause}), so the member stays; if it was scaled "
            "in, run raftmft member remove NAME"
        )
