"""The Helm hook that hands spec.replicas over between Helm and an autoscaler. Arguments: MODE STATEFULSET JOB.

Kubernetes records which managers own each field. A server-side apply, as in Helm 4, fails if it changes a field of
another manager, and resets a field that it owned and now omits, which scales a StatefulSet to 1. A field without an
owner has neither problem. So this hook deletes ownership records, and never changes the number of pods:

    set     The revision sets spec.replicas, so the autoscalers lose the field. Without that, Helm reports a conflict.
    omit    The revision omits it, so Helm loses the field. A client-side apply ignores owners, and is refused.
    trust   Like omit, but the operator has set autoscaling.omitReplicas, and nothing is refused.

It is part of the chart and uses only the standard library, so that it works with the image of any release.
"""

from __future__ import annotations

import json
import os
import ssl
import sys
import time
from collections.abc import Callable
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
AUTOSCALERS = ("raftmft-autoscaler", "kube-controller-manager")
MAX_ATTEMPTS, PAUSE_S, REQUEST_TIMEOUT_S = 6, 1.0, 5.0
Document = dict[str, Any]


def request(group: str, resource: str, patch: Document | None = None) -> Document:
    """Reads or patches a resource of the pod's namespace. Returns {} if it does not exist."""
    namespace, token = ((ACCOUNT / name).read_text().strip() for name in ("namespace", "token"))
    server = HTTPSConnection(
        os.environ["KUBERNETES_SERVICE_HOST"],
        int(os.environ["KUBERNETES_SERVICE_PORT"]),
        timeout=REQUEST_TIMEOUT_S,
        context=tls_context(),
    )
    server.request(
        "PATCH" if patch else "GET",
        f"/apis/{group}/v1/namespaces/{namespace}/{resource}",
        patch and json.dumps(patch),
        {"Authorization": f"Bearer {token}", "Content-Type": "application/merge-patch+json"},
    )
    answer = server.getresponse()
    if answer.status not in (200, 404):
        raise HTTPException(f"HTTP {answer.status}")
    return dict(json.load(answer)) if answer.status == 200 else {}


def tls_context() -> ssl.SSLContext:
    """Unlike Python's default context, this one accepts the CA certificates of older clusters."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ACCOUNT / "ca.crt")
    return context


def hand_over(mode: str, name: str, job: str, send: Callable[..., Document] = request) -> str:
    """Returns why Helm must not continue, or "" if it can."""
    if not (metadata := send("apps", f"statefulsets/{name}").get("metadata")):
        return ""
    if mode == "omit" and "raftmft/replicas" not in metadata.get("annotations", {}):
        # Helm has created this Job in the same way in which it will apply the StatefulSet.
        creators = send("batch", f"jobs/{job}").get("metadata", {}).get("managedFields", ())
        if not any(entry["operation"] == "Apply" for entry in creators):
            return (
                f"without server-side apply, this change would scale {name} to one pod. If it was a rollback, "
                f"cancel it with helm rollback {name}. Then run helm upgrade --set autoscaling.enabled=true, "
                "under Helm 4 with --server-side=true"
            )
    entries, has_changed = metadata.get("managedFields", []), False
    for entry in entries:
        fields = entry.get("fieldsV1", {}).get("f:spec", {})
        is_installer = "f:selector" in fields
        if "f:replicas" in fields and (entry["manager"] in AUTOSCALERS if mode == "set" else is_installer):
            del fields["f:replicas"]
            has_changed = True
    if has_changed:
        kept = [entry for entry in entries if entry.get("fieldsV1") != {"f:spec": {}}]
        send(
            "apps",
            f"statefulsets/{name}",
            {"metadata": {"resourceVersion": metadata["resourceVersion"], "managedFields": kept}},
        )
    return ""


def main(mode: str, name: str, job: str) -> str | None:
    """Returns the error with which the hook fails, if any."""
    for _ in range(MAX_ATTEMPTS):
        try:
            return hand_over(mode, name, job) or None
        except (OSError, HTTPException) as error:
            cause = error
            time.sleep(PAUSE_S)
    problem = f"cannot update the StatefulSet {name} ({cause}); check that pods can reach the Kubernetes API"
    if mode == "omit":
        return problem
    print(problem, file=sys.stderr)
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
