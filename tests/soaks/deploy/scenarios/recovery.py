"""The procedures of docs/recovery/containers.md. The clients accept only the host keys that they have pinned."""

from __future__ import annotations

import base64
import json
import os
import secrets
from unittest.mock import patch

from tests.soaks.deploy.commands import run, until
from tests.soaks.deploy.compose import Compose
from tests.soaks.deploy.deployment import MEMBERS, Deployment
from tests.soaks.deploy.kubernetes import CHART, RELEASE, Kubernetes
from tests.soaks.deploy.registry import scenario

PAGE = "docs/recovery/containers.md"
USER_ID = 10022


def step(cluster: Deployment, name: str) -> None:
    """Runs the platform's variant of a block."""
    cluster.manual(PAGE, f"{cluster.platform.title()}: define")
    cluster.manual(PAGE, f"{cluster.platform.title()}: {name}")


def run_while_degraded(cluster: Deployment, label: str, **variables: str) -> None:
    """Runs a block whose `status` may exit with 3, because other members have yet to join."""
    waits = {wait: f"{wait} --timeout 420 || [ $? = 3 ]" for wait in ("status --wait ready", "status --wait restored")}
    with patch.dict(cluster.replaced, waits):
        cluster.manual(PAGE, label, **variables)


def wait_for_reason(cluster: Deployment, member: int, words: str, event: str = "") -> None:
    """Waits until the container gives this reason in all the places that the manual names."""
    until(f"files-{member} to report '{words}'", lambda: words in cluster.call(member, "raftmft", "status").stderr, 420)
    until("the log line", lambda: words in cluster.logs(member))
    if event and isinstance(cluster, Kubernetes):
        until("the event", lambda: event in cluster.kubectl("events", "--for", f"pod/files-{member}"))


def lose_volumes(cluster: Deployment, *members: int) -> None:
    """Destroys the volumes at the same time, so that no member can rejoin in between."""
    if isinstance(cluster, Kubernetes):
        cluster.kubectl("delete", "pvc", *(f"data-files-{member}" for member in members), "--wait=false")
        cluster.kubectl("delete", "pods", *(f"files-{member}" for member in members), "--grace-period=1")
    elif isinstance(cluster, Compose):
        run("podman", "rm", "--force", "--time", 0, *map(cluster.container, members))
        run("podman", "volume", "rm", *(f"{cluster.project}_files-{member}" for member in members))
        cluster.compose("up", "-d")


def rejoin(cluster: Deployment, *members: int) -> None:
    for member in members:
        wait_for_reason(cluster, member, "a recovery or restore has replaced", "Superseded")
    for member in members:
        run_while_degraded(cluster, "rejoin", OLD=f"files-{member}")


def mount_backups(cluster: Deployment) -> None:
    """Mounts /backups in all containers from their next start."""
    if isinstance(cluster, Kubernetes):
        cluster.kubectl(
            "apply",
            "-f",
            "-",
            input=json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "PersistentVolumeClaim",
                    "metadata": {"name": "backups"},
                    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
                }
            ),
        )
        cluster.helm(
            "upgrade",
            RELEASE,
            CHART,
            "--reuse-values",
            "--set-json",
            'extraVolumes=[{"name":"backups","persistentVolumeClaim":{"claimName":"backups"}}]',
            "--set-json",
            'extraVolumeMounts=[{"name":"backups","mountPath":"/backups"}]',
        )
    else:
        folder = cluster.folder / "deploy/container"
        (folder / "backups").mkdir(exist_ok=True)
        os.chown(folder / "backups", USER_ID, USER_ID)
        (folder / "compose.override.yaml").write_text(
            json.dumps(
                {"services": {f"files-{member}": {"volumes": ["./backups:/backups"]} for member in range(MEMBERS)}}
            )
        )


def save(cluster: Deployment, name: str, content: bytes) -> None:
    """Writes a file in the terminal's directory."""
    (cluster.folder / name).write_bytes(content)
    cluster.shell(f"[ {name} -ef {cluster.folder / name} ] || cp {cluster.folder / name} .\n")


@scenario("compose", "kubernetes", order=50)
def recover(cluster: Deployment) -> None:
    """Two of three volumes are lost, and the survivor is not files-0."""
    with cluster.clients.paused():
        cluster.wait_healthy()
        lose_volumes(cluster, 0, 1)
        wait_for_reason(cluster, 0, "no member that has a quorum is answering")
        step(cluster, "stop")
        wait_for_reason(cluster, 2, "maintenance mode", "Maintenance")
        cluster.manual(PAGE, "compare", POD="files-2")
        cluster.manual(PAGE, "recover")
        step(cluster, "start")
        cluster.wait_healthy()


@scenario("kubernetes", order=55)
def recover_five(cluster: Kubernetes) -> None:
    """Three of five volumes are lost. With four copies, all content survives only if both survivors contribute."""

    def log_end(member: int) -> tuple[int, int]:
        wait_for_reason(cluster, member, "maintenance mode")
        found = cluster.json("recover", "--dry-run", member=member)
        return found["last_term"], found["last_index"]

    with cluster.clients.paused():
        cluster.kubectl("scale", f"statefulset/{RELEASE}", "--replicas=5")
        cluster.raftmft("config", "set", "replicas", "4")
        cluster.wait_healthy(5)
        lose_volumes(cluster, 0, 2, 3)
        step(cluster, "stop")
        other, best = sorted((1, 4), key=log_end)
        cluster.manual(PAGE, "recover", POD=f"files-{best}")
        step(cluster, "start")
        rejoin(cluster, other)
        cluster.wait_healthy(5)
        cluster.clients.compare()
        cluster.raftmft("config", "set", "replicas", "3")
        cluster.kubectl("scale", f"statefulset/{RELEASE}", f"--replicas={MEMBERS}")
        cluster.wait_healthy()
        cluster.kubectl("delete", "pvc", "data-files-3", "data-files-4")


@scenario("compose", "kubernetes", order=60)
def restore_file(cluster: Deployment) -> None:
    """Goes back to a backup file while all old volumes exist. They supply the content."""
    with cluster.clients.paused():
        save(cluster, "pass", phrase := secrets.token_hex(16).encode())
        cluster.raftmft("key", "export", "--passphrase-file", "-", "--out", "/tmp/cluster.export", input=phrase)
        cluster.raftmft("backup", "create", "--out", "/tmp/files.backup")
        for name in ("cluster.export", "files.backup"):
            save(cluster, name, base64.b64decode(cluster.exec(0, "base64", f"/tmp/{name}")))
        cluster.raftmft(
            "user", "add", "later", "--key", "/dev/stdin", input=(cluster.clients.folder / "key.pub").read_text()
        )
        mount_backups(cluster)  # for the next scenario, which would otherwise need a restart of its own
        step(cluster, "stop")
        wait_for_reason(cluster, 0, "maintenance mode")
        cluster.manual(PAGE, "restore from a file")
        step(cluster, "start")
        rejoin(cluster, 1, 2)
        run_while_degraded(cluster, "resume")
        assert "later" not in cluster.raftmft("user", "list")
        cluster.wait_healthy()


@scenario("compose", "kubernetes", order=61)
def restore_target(cluster: Deployment) -> None:
    """All volumes are lost. The containers wait, and a backup target is restored."""
    with cluster.clients.paused():
        if cluster.call(0, "test", "-d", "/backups").returncode:
            mount_backups(cluster)
            step(cluster, "stop")
            step(cluster, "start")
            cluster.wait_healthy()
        save(cluster, "backup.pass", phrase := secrets.token_hex(16).encode())
        cluster.exec(0, "mkdir", "/backups/files")
        cluster.raftmft("backup", "target", "add", "nas", "/backups/files", "--passphrase-file", "-", input=phrase)
        cluster.raftmft("backup", "run", "nas")
        lose_volumes(cluster, *range(MEMBERS))
        for member in range(MEMBERS):
            wait_for_reason(cluster, member, "all volumes are empty", "VolumesLost")
        step(cluster, "stop")
        wait_for_reason(cluster, 0, "maintenance mode")
        cluster.manual(PAGE, "restore from a target")
        step(cluster, "start")
        run_while_degraded(cluster, "resume")
        cluster.wait_healthy()


@scenario("compose", "kubernetes", order=90)
def empty_cluster(cluster: Deployment) -> None:
    """After a complete removal, a new installation creates an empty cluster only when it is asked to."""
    clients = cluster.clients
    with clients.paused():
        if isinstance(cluster, Kubernetes):
            (cluster.folder / "given.yaml").write_text(cluster.helm("get", "values", RELEASE, "-o", "yaml"))
            cluster.helm("uninstall", RELEASE)
            cluster.kubectl("delete", "pvc", *(f"data-files-{member}" for member in range(MEMBERS)))
            cluster.helm("install", RELEASE, CHART, "-f", "given.yaml")
        elif isinstance(cluster, Compose):
            cluster.compose("down", "-v")
            cluster.compose("up", "-d")
        wait_for_reason(cluster, 0, "all volumes are empty", "VolumesLost")
        step(cluster, "new cluster")
        cluster.wait_healthy()
        clients.acknowledged.clear()
        (clients.folder / "key").unlink()
        clients.enroll(cluster.raftmft)
