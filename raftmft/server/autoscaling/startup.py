"""Starts the autoscaler if RAFTMFT_AUTOSCALER is set. Other nodes do not load it, nor its HTTP client."""

from __future__ import annotations

import os

from raftmft.errors import ConfigError
from raftmft.node.config.common.spelling import FLAGS
from raftmft.node.runtime.tasks import Task
from raftmft.server.auto.environment import numbered
from raftmft.server.components import Components

VARIABLE = "RAFTMFT_AUTOSCALER"


def start_other_pods(member_name: str, is_member: bool) -> None:
    """On pod 0, scales a new StatefulSet to its minimum before the node starts. Raises ConfigError."""
    stem, number = numbered(member_name)
    if _is_enabled() and number == 0:
        from raftmft.server.autoscaling.autoscaler import raise_default_size
        from raftmft.server.autoscaling.stateful_set import ScaledSet

        raise_default_size(ScaledSet(stem), is_member)


def autoscaler_tasks(node: Components) -> list[Task]:
    """Returns the autoscaler's task, or none. Raises ConfigError."""
    if not _is_enabled():
        return []
    from raftmft.server.autoscaling.autoscaler import Autoscaler
    from raftmft.server.autoscaling.stateful_set import ScaledSet

    stateful_set = ScaledSet(numbered(node.settings.name)[0])
    return [
        Autoscaler(
            stateful_set,
            node.view.facts,
            lambda: node.state.machine.pause.current() is not None,
            node.outages.task_changed,
        ).task()
    ]


def _is_enabled() -> bool:
    is_enabled = FLAGS.get(os.environ.get(VARIABLE, "").strip().lower() or "false")
    if is_enabled is None:
        raise ConfigError(f"{VARIABLE} must be true or false")
    if is_enabled and not os.environ.get("KUBERNETES_SERVICE_HOST"):
        raise ConfigError(f"{VARIABLE} works only in a pod of the Helm chart; remove the variable")
    return is_enabled
