"""Which autoscaler the chart selects, and how it keeps Helm from changing the number of pods.

`./scripts/soak deploy` runs the same against a real Kubernetes.
"""

import json
import runpy
from types import SimpleNamespace

import pytest

from raftmft.server.admin.metrics import GAUGES
from raftmft.server.autoscaling.stateful_set import ANNOTATION, FIELD_MANAGER
from tests.support.helm import CHART, helm_template, installed, needs_helm, specs_of

ON = "autoscaling.enabled=true"
SETS = "/apis/apps/v1/namespaces/mft/statefulsets"
HPA = "/apis/autoscaling/v2/namespaces/mft/horizontalpodautoscalers/files"


def owner(manager, operation, *fields):
    return {"manager": manager, "operation": operation, "fieldsV1": {"f:spec": {f"f:{name}": {} for name in fields}}}


def scale_rights(resources):
    return [verb for rule in resources["Role", "files"]["rules"] for verb in rule["verbs"] if verb == "patch"]


@pytest.mark.slow
@needs_helm
def test_exactly_one_autoscaler_runs():
    builtin = specs_of(helm_template(f"{ON},autoscaling.scaleUpSeconds=null"))
    assert ("HorizontalPodAutoscaler", "files") not in builtin and scale_rights(builtin)
    assert json.loads(builtin["StatefulSet", "files"]["metadata"]["annotations"][ANNOTATION]) == {
        "minReplicas": 3,
        "maxReplicas": 7,
        "sessionsPerMember": 200,
        "scaleUpSeconds": 30,
        "scaleDownSeconds": 900,
    }
    assert builtin["StatefulSet", "files"]["spec"]["replicas"] == 3 and ("Job", "files-handover") not in builtin
    hpa = specs_of(helm_template(ON, "--api-versions=custom.metrics.k8s.io/v1beta1"))
    (metric,) = hpa["HorizontalPodAutoscaler", "files"]["spec"]["metrics"]
    assert metric["pods"]["metric"]["name"].removeprefix("raftmft_") in GAUGES
    assert not scale_rights(hpa) and "AUTOSCALER" not in json.dumps(hpa["StatefulSet", "files"])
    assert "at least 1, not 0" in helm_template(f"{ON},autoscaling.sessionsPerMember=0").stderr


@pytest.mark.slow
@needs_helm
@pytest.mark.parametrize(
    ("values", "owners", "replicas", "mode", "hooks"),
    [
        (ON, [owner("helm", "Apply", "selector", "replicas")], None, "omit", "pre-upgrade,pre-rollback"),
        (ON, [owner("helm", "Update", "selector")], 6, "set", "pre-rollback"),
        (ON, None, 5, "set", "pre-rollback"),  # the StatefulSet was deleted without its pods
        ("replicas=3", [owner(FIELD_MANAGER, "Update", "replicas")], 3, "set", "pre-upgrade,pre-rollback"),
    ],
)
def test_an_upgrade_omits_the_number_of_pods_only_where_that_keeps_it(tmp_path, values, owners, replicas, mode, hooks):
    def change(answers):
        answers[SETS] = {"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": []}
        answers[HPA] = {
            "apiVersion": "autoscaling/v2",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "files"},
        }
        answers[f"{SETS}/files"]["metadata"]["managedFields"] = owners
        if owners is None:
            del answers[f"{SETS}/files"]

    with installed(tmp_path, 6, "abcde", min_domains=3, change=change) as options:
        resources = specs_of(helm_template(values, *options))
    assert resources["StatefulSet", "files"]["spec"].get("replicas") == replicas
    assert (("HorizontalPodAutoscaler", "files") in resources) == (values == ON)
    job = resources["Job", "files-handover"]
    assert job["metadata"]["annotations"]["helm.sh/hook"] == hooks
    assert job["spec"]["template"]["spec"]["containers"][0]["args"][0] == mode


@pytest.mark.parametrize(
    ("mode", "operation", "remaining"),
    [
        ("omit", "Apply", [FIELD_MANAGER, "kubectl"]),
        ("set", "Apply", ["helm", "kubectl"]),
        ("omit", "Update", None),
        ("trust", "Update", [FIELD_MANAGER, "kubectl"]),
    ],
)
def test_the_hook_transfers_ownership_of_the_replicas_field(mode, operation, remaining):
    patches = []

    def send(group, _, patch=None):
        if patch:
            patches.append(patch)
        if group == "batch":
            return {"metadata": {"managedFields": [owner("helm", operation)]}}
        return {
            "metadata": {
                "resourceVersion": "7",
                "managedFields": [
                    owner("helm", "Apply", "selector", "replicas"),
                    owner(FIELD_MANAGER, "Update", "replicas"),
                    owner("kubectl", "Update", "replicas"),
                ],
            }
        }

    refusal = runpy.run_path(str(CHART / "files/pre_apply.py"))["hand_over"](mode, "files", "files-handover", send)
    if remaining is None:
        assert "to one pod" in refusal and not patches
    else:
        (patch,) = patches
        assert not refusal and list(patch) == ["metadata"] and patch["metadata"]["resourceVersion"] == "7"
        assert [
            entry["manager"]
            for entry in patch["metadata"]["managedFields"]
            if "f:replicas" in entry["fieldsV1"]["f:spec"]
        ] == remaining


@pytest.mark.parametrize(("mode", "fails"), [("omit", True), ("set", False), ("trust", False)])
def test_an_unreachable_api_server_fails_the_hook_only_if_the_chart_chose_to_omit_the_field(mode, fails):
    def refuse(*_):
        raise ConnectionRefusedError

    main = runpy.run_path(str(CHART / "files/pre_apply.py"))["main"]
    main.__globals__.update(hand_over=refuse, time=SimpleNamespace(sleep=lambda _: None))
    assert bool(main(mode, "files", "files-handover")) == fails
