"""Reads and scales the StatefulSet of this pod. All calls block.

The policy is an annotation of the StatefulSet, so a change applies without restarting the pods.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.outbound.kubernetes import ACCOUNT, MERGE_PATCH, AccessDenied, Conflict, KubernetesApi
from raftmft.server.autoscaling.policy import Pods, ScalingPolicy

ANNOTATION = "raftmft/autoscaler"
FIELD_MANAGER = "raftmft-autoscaler"
"""The chart's hook (files/pre_apply.py) recognizes this name."""


@immutable
class Observed:
    """A StatefulSet at one `version`. `policy` is None if autoscaling is off or the StatefulSet is being deleted.

    `has_default_size` means that it was created with one pod, because the chart omits spec.replicas, and has not
    been changed since.
    """

    pods: Pods
    policy: ScalingPolicy | None
    version: str
    has_default_size: bool


class ScaledSet:
    """The StatefulSet `name`. Raises ConfigError outside Kubernetes, and all methods raise RaftmftError."""

    def __init__(self, name: str, account: Path = ACCOUNT) -> None:
        self._name = name
        self._api = KubernetesApi(account)

    def read(self) -> Observed:
        """Returns the present state."""
        found = self._request("read", "GET", self._api.stateful_set_path(self._name))
        if found is None:
            return Observed(Pods(self._name, 0), None, "", False)
        try:
            return _observed(self._name, found)
        except KeyError, TypeError, ValueError:
            raise RaftmftError(
                f"the annotation {ANNOTATION} of the StatefulSet {self._name} is not valid; correct the "
                "values under autoscaling and run helm upgrade"
            ) from None

    def scale(self, observed: Observed, replicas: int) -> bool:
        """Sets the number of pods. Returns False if the StatefulSet has changed since it was observed."""
        other = f"/apis/autoscaling/v2/namespaces/{self._api.namespace}/horizontalpodautoscalers/{self._name}"
        if self._request("scale", "GET", other) is not None:
            raise RaftmftError(
                f"a HorizontalPodAutoscaler also scales {self._name}; run kubectl delete hpa "
                f"{self._name}, or set autoscaling.controller=hpa"
            )
        path = f"{self._api.stateful_set_path(self._name)}/scale?fieldManager={FIELD_MANAGER}"
        try:
            return (
                self._request(
                    "scale",
                    "PATCH",
                    path,
                    {"metadata": {"resourceVersion": observed.version}, "spec": {"replicas": replicas}},
                )
                is not None
            )
        except Conflict:
            return False

    def _request(self, verb: str, method: str, path: str, body: dict[str, Any] | None = None) -> dict[str, Any] | None:
        try:
            return self._api.request(method, path, body, MERGE_PATCH)
        except Conflict:
            raise
        except RaftmftError as error:
            advice = (
                f"restore the Role {self._name} with helm upgrade"
                if isinstance(error, AccessDenied)
                else "check that the pods can reach the Kubernetes API"
            )
            raise RaftmftError(f"cannot {verb} the StatefulSet {self._name}; {advice} ({error})") from None


def _observed(name: str, found: dict[str, Any]) -> Observed:
    metadata = found["metadata"]
    status = found.get("status", {})
    replicas = int(found["spec"]["replicas"])
    is_changing = (
        status.get("observedGeneration") != metadata.get("generation")
        or status.get("currentRevision") != status.get("updateRevision")
        or not status.get("replicas") == status.get("updatedReplicas") == replicas
    )
    text = None if metadata.get("deletionTimestamp") else metadata.get("annotations", {}).get(ANNOTATION)
    is_default = replicas == 1 and metadata.get("generation") == 1
    return Observed(
        Pods(name, replicas, is_changing),
        None if text is None else _policy(json.loads(text)),
        metadata["resourceVersion"],
        is_default,
    )


def _policy(values: dict[str, Any]) -> ScalingPolicy:
    policy = ScalingPolicy(
        int(values["minReplicas"]),
        int(values["maxReplicas"]),
        float(values["sessionsPerMember"]),
        int(values["scaleUpSeconds"]),
        int(values["scaleDownSeconds"]),
    )
    if not policy.sessions_per_member > 0 or policy.min_replicas < 1:
        raise ValueError("not positive")
    return policy
