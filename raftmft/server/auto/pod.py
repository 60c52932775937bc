"""Adapts a node to what its container platform decides: the zone, the user ID and the permissions of the volume."""

from __future__ import annotations

import logging
import os
import stat
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from urllib.parse import quote

from raftmft.core.names import user_name_problem
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.host.owner import user_text
from raftmft.node.host.settings import FILE_NAME, Settings
from raftmft.outbound.kubernetes import KubernetesApi

log = logging.getLogger(__name__)

ZONE_LABEL = "RAFTMFT_ZONE_LABEL"
MACHINE = "RAFTMFT_NODE_NAME"
IMAGE_USER = "raftmft"
MAX_ZONE_ATTEMPTS = 3
ZONE_PAUSE_S = 1.0


def adapt_settings(settings: Settings, environment: Mapping[str, str], pause_s: float = ZONE_PAUSE_S) -> Settings:
    """Returns the settings with the zone of the pod's machine, and with the user that the container really has.

    Raises ConfigError if the variables are incomplete. A zone that cannot be read is only logged, because the node must
    also start while the Kubernetes API is down.
    """
    if settings.command_user == IMAGE_USER and os.geteuid() != 0:
        # The image names its own user, but the platform may assign another ID, and only root could switch.
        settings = replace(settings, command_user=str(os.geteuid()))
    if label := environment.get(ZONE_LABEL, "").strip():
        if not (machine := environment.get(MACHINE, "").strip()):
            raise ConfigError(f"{ZONE_LABEL} needs {MACHINE}; set it to the pod's spec.nodeName")
        try:
            return replace(settings, zone=_read_zone(KubernetesApi(), machine, label, pause_s), enforce_zone=True)
        except RaftmftError as error:
            log.warning(
                "cannot read the zone from the label %s of the Kubernetes node %s (%s); the member keeps its "
                "zone until the next start",
                label,
                machine,
                error,
            )
    elif settings.enforce_zone and not settings.zone:
        log.warning(
            "enforce_zone is on, but zone is empty, so the member keeps its zone; in the chart, "
            "zones.source=pod needs Kubernetes 1.35 and a machine with a zone label"
        )
    return settings


def _read_zone(api: KubernetesApi, machine: str, label: str, pause_s: float) -> str:
    """Returns the value of a Node's label. Raises RaftmftError. Denials are retried too, because a role may be new."""
    for attempts_left in reversed(range(MAX_ZONE_ATTEMPTS)):
        try:
            node = api.request("GET", f"/api/v1/nodes/{quote(machine, safe='')}")
            break
        except RaftmftError:
            if not attempts_left:
                raise
            time.sleep(pause_s)
    if node is None:
        raise RaftmftError("there is no such node")
    if not (zone := str(node.get("metadata", {}).get("labels", {}).get(label, ""))):
        raise RaftmftError("the node has no such label")
    if problem := user_name_problem(zone):
        raise RaftmftError(problem)
    return zone


def prepare_volume(path: Path) -> None:
    """Makes a member's data directory private again after Kubernetes has applied `fsGroup` to it.

    The kubelet gives that group access to every file, and marks directories as set-group-ID. The node would refuse to
    start, and nobody could run chmod in its container. Raises ConfigError if the directory belongs to another user.
    """
    try:
        info = path.stat()
    except OSError:  # It is new, or the code that creates it reports a better error.
        return
    if info.st_uid != os.geteuid():
        raise ConfigError(
            f"{path} belongs to {user_text(info.st_uid)}, but this container runs as "
            f"{user_text(os.geteuid())}; run it as the owner, or change the owner with chown -R (in the "
            "chart, with storage.changeOwner=true)"
        )
    if not (info.st_mode & stat.S_ISGID and info.st_mode & stat.S_IRWXG and (path / FILE_NAME).exists()):
        return
    log.warning("the group of the volume has access to %s, as after a change of fsGroup; removing that access", path)
    # The top directory comes last, so that the next start continues after an interruption.
    for folder, _, names in os.walk(path, topdown=False):
        for entry in (*(Path(folder, name) for name in names), Path(folder)):
            with suppress(OSError):  # The node reports each file whose permissions matter.
                if not stat.S_ISLNK(mode := entry.lstat().st_mode):
                    entry.chmod(mode & stat.S_IRWXU)
