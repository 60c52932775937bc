"""Renders the Helm chart, offline or against a stand-in for the Kubernetes API."""

import json
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import yaml

from tests.support.kubernetes_api import api_server

CHECKOUT = Path(__file__).parents[2]
CHART = CHECKOUT / "deploy/helm/raftmft"
HELM = shutil.which("helm") or shutil.which("helm", path=Path(sys.prefix, "helm/bin"))
SECRET = {"RAFTMFT_JOIN_SECRET": "x" * 32, "RAFTMFT_JOIN_SECRET_FILE": ""}
needs_helm = pytest.mark.skipif(HELM is None, reason="helm is missing")


def helm_template(values, *options, chart=CHART):
    with TemporaryDirectory() as home:  # helm must not see the user's clusters, and it writes a cache
        return subprocess.run(
            [HELM, "template", "files", chart, "-n", "mft", f"--set=image=i,joinSecret=s,{values}", *options],
            capture_output=True,
            text=True,
            env={"HOME": home},
        )


def specs_of(done):
    assert done.returncode == 0, done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in filter(None, yaml.safe_load_all(done.stdout))}


@contextmanager
def installed(folder, replicas, hosts, min_domains=None, change=lambda answers: None):
    """Serves a release whose pods run on `hosts`, and yields the options with which helm looks it up."""

    def resources(version, *kinds):
        return {
            "kind": "APIResourceList",
            "groupVersion": version,
            "resources": [
                {"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get", "list"]}
                for kind in kinds
            ],
        }

    groups = {
        "apps/v1": ["StatefulSet"],
        "policy/v1": ["PodDisruptionBudget"],
        "batch/v1": ["Job"],
        "autoscaling/v2": ["HorizontalPodAutoscaler"],
        "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
    }
    pods = [*((f"files-{number}", host) for number, host in enumerate(hosts)), ("files-other-0", "z")]
    spread = {"maxSkew": 1} | ({"minDomains": min_domains} if min_domains else {})
    answers = {f"/apis/{group}": resources(group, *kinds) for group, kinds in groups.items()} | {
        "/version": {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/api/v1": resources("v1", "Pod", "Service", "ServiceAccount"),
        "/apis": {
            "kind": "APIGroupList",
            "groups": [
                {"name": group.split("/")[0], "versions": [{"groupVersion": group, "version": group.split("/")[1]}]}
                for group in groups
            ],
        },
        "/api/v1/namespaces/mft/pods": {
            "apiVersion": "v1",
            "kind": "PodList",
            "items": [{"metadata": {"name": name}, "spec": {"nodeName": host} if host else {}} for name, host in pods],
        },
        "/apis/apps/v1/namespaces/mft/statefulsets/files": {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": "files"},
            "spec": {
                "replicas": replicas,
                "template": {"spec": {"topologySpreadConstraints": [spread], "securityContext": {"runAsUser": 10022}}},
                "volumeClaimTemplates": [{"spec": {"resources": {"requests": {"storage": "100Gi"}}}}],
            },
        },
    }
    change(answers)
    with api_server(lambda path, _: (200, answers[path]) if path in answers else (404, {})) as port:
        (folder / "kubeconfig").write_text(
            json.dumps(
                {
                    "current-context": "c",
                    "contexts": [{"name": "c", "context": {"cluster": "c"}}],
                    "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{port}"}}],
                }
            )
        )
        yield (f"--kubeconfig={folder}/kubeconfig", "--dry-run=server", "--is-upgrade", "--disable-openapi-validation")
