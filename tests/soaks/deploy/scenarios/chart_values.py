"""Values of the chart that change an existing release: its zones, its user ID and the size of its volumes."""

from __future__ import annotations

import json

from tests.soaks.deploy.deployment import MEMBERS, PAGE
from tests.soaks.deploy.kubernetes import CHART, RELEASE, Kubernetes
from tests.soaks.deploy.registry import scenario

USER = 1000680000
"""Like the IDs that OpenShift assigns, it has no entry in /etc/passwd."""


@scenario("kubernetes", order=94)
def grow_volumes(cluster: Kubernetes) -> None:
    """The StatefulSet gets a larger volume template, and no pod is replaced."""

    def pods() -> list[str]:
        return [cluster.get(f"pod/{RELEASE}-{member}")["metadata"]["uid"] for member in range(MEMBERS)]

    before = pods()
    # The lab's volumes cannot be expanded, so the first command only checks that it finds the claims.
    cluster.replaced["kubectl patch -p"] = "kubectl patch --dry-run=client -p"
    cluster.manual(PAGE, "kubernetes-grow")
    cluster.kubectl("rollout", "status", f"statefulset/{RELEASE}")
    (claim,) = cluster.get(f"statefulset/{RELEASE}")["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["resources"]["requests"]["storage"] == "200Gi" and pods() == before


@scenario("kubernetes", order=95)
def zones_and_another_user(cluster: Kubernetes) -> None:
    """Existing members get the zone of their machine and an arbitrary user ID, under which OpenSSH's client runs."""
    cluster.kubectl(
        "label", "--overwrite", "namespace", cluster.namespace, "pod-security.kubernetes.io/enforce=baseline"
    )
    cluster.helm(
        "upgrade",
        RELEASE,
        CHART,
        "--reuse-values",
        "--set=zones.enabled=true,zones.label=kubernetes.io/os,storage.changeOwner=true",
        f"--set-json=podSecurityContext={json.dumps({'runAsUser': USER, 'runAsGroup': 0, 'fsGroup': USER})}",
    )
    cluster.kubectl("rollout", "status", f"statefulset/{RELEASE}")
    cluster.wait_healthy()
    assert cluster.exec(0, "id", "-u").strip() == str(USER)
    assert {member["zone"] for member in cluster.json("member", "list")} == {"linux"}
    cluster.raftmft("bench", "--sessions=1", "--duration=2s")
