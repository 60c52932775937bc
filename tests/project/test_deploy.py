"""Checks the image and the Helm chart without a container engine.

They must match their schemas, and pass the node only settings that it accepts.
"""

import json
import re
import shutil
import subprocess
import sys
from configparser import ConfigParser
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import yaml

from raftmft import __version__
from raftmft.cli.server.pre_stop import pre_stop
from raftmft.node.api.guard import OPEN_PATHS
from raftmft.node.host.systemd import STOP_EXTRA_S
from raftmft.server.auto.environment import read
from raftmft.server.auto.pod import MACHINE, ZONE_LABEL
from scripts.packaging.runtime import GROUPS
from tests.support.cluster.released import RELEASED_0_2, is_in_history
from tests.support.kubernetes_api import api_server

CHECKOUT = Path(__file__).parents[2]
CHART = CHECKOUT / "deploy/helm/raftmft"
HELM = shutil.which("helm") or shutil.which("helm", path=Path(sys.prefix, "helm/bin"))
SECRET = {"RAFTMFT_JOIN_SECRET": "x" * 32, "RAFTMFT_JOIN_SECRET_FILE": ""}
needs_helm = pytest.mark.skipif(HELM is None, reason="helm is missing")


def test_the_chart_has_the_version_of_the_program():
    """Helm accepts only literals in Chart.yaml."""
    chart = yaml.safe_load((CHECKOUT / "deploy/helm/raftmft/Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)


def test_image_and_package_have_the_optional_features():
    """Both include every extra that the product uses at run time, and the programs that actions run."""
    setup = ConfigParser()
    setup.read(CHECKOUT / "setup.cfg")
    development = {"test", "test-all", "check", "package", "fuzz", "docs", "lock", "workflows"}
    extras = set(setup["options.extras_require"]) - development
    image, control = ((CHECKOUT / path).read_text() for path in (
        "deploy/container/Containerfile", "deploy/debian/control"))
    assert GROUPS == {"base", *extras}
    assert set(re.search(r"extras=(\S+)", (CHECKOUT / "scripts/install").read_text())[1].split(",")) == extras
    programs = {"gpg", "gpg-agent", "openssh-client", "ca-certificates"}
    assert programs <= set(re.search("apt-get install (.*)", image)[1].split())
    assert programs <= set(re.search("Recommends: (.*)", control)[1].split(", "))


def helm_template(values, *options, chart=CHART):
    with TemporaryDirectory() as home:  # helm must not see the user's clusters, and it writes a cache
        return subprocess.run([HELM, "template", "files", chart, "-n", "mft", f"--set=image=i,joinSecret=s,{values}",
                               *options], capture_output=True, text=True, env={"HOME": home})


def specs_of(done):
    assert done.returncode == 0, done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in filter(None, yaml.safe_load_all(done.stdout))}


def render(values):
    """Returns the spec of each resource by kind and name, after validating it."""
    import kubernetes_validate

    resources = specs_of(helm_template(values))
    for one in resources.values():
        kubernetes_validate.validate(one, kubernetes_validate.utils.latest_version(), strict=True)
    return {key: one.get("spec") for key, one in resources.items()}


def stateful_set(values, *options, chart=CHART):
    return specs_of(helm_template(values, *options, chart=chart))["StatefulSet", "files"]["spec"]


def host_spread(stateful):
    return stateful["template"]["spec"]["topologySpreadConstraints"][0]


@pytest.mark.slow
@needs_helm
def test_the_chart():
    specs = render("replicas=3")
    stateful = specs["StatefulSet", "files"]
    pod, labels = stateful["template"]["spec"], stateful["template"]["metadata"]["labels"]
    (container,), headless = pod["containers"], specs["Service", stateful["serviceName"]]
    given = {one["name"]: one.get("value", "") for one in container["env"]}
    settings = read(given | SECRET | {"RAFTMFT_SET_NAME": "files-0"}).settings
    assert settings.advertise == f"files-0.{stateful['serviceName']}.mft.svc.cluster.local"
    assert headless["publishNotReadyAddresses"] and headless["selector"] == labels
    assert specs["PodDisruptionBudget", "files"]["selector"]["matchLabels"] == labels
    assert {container[key]["httpGet"]["path"] for key in container if key.endswith("Probe")} < set(OPEN_PATHS)
    hook = pre_stop.make_context("", [*container["lifecycle"]["preStop"]["exec"]["command"][2:], "--data-dir=d"])
    assert pod["terminationGracePeriodSeconds"] == (
        hook.params["timeout"] + settings.stop_notice_s + settings.drain_timeout_s + STOP_EXTRA_S)
    assert stateful["replicas"] == 3
    assert host_spread(stateful) == {"topologyKey": "kubernetes.io/hostname", "maxSkew": 1, "minDomains": 3,
                                     "whenUnsatisfiable": "DoNotSchedule", "nodeTaintsPolicy": "Honor",
                                     "labelSelector": {"matchLabels": labels}}
    probe = container["livenessProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] + probe["terminationGracePeriodSeconds"] < 180


@pytest.mark.slow
@needs_helm
def test_the_values_for_one_machine_and_for_rendering_without_a_cluster():
    assert host_spread(stateful_set("minHosts=1"))["minDomains"] == 1
    assert "minDomains" not in host_spread(stateful_set("spreadOverHosts=ScheduleAnyway"))  # the API would refuse it
    assert "replicas" not in stateful_set("autoscaling.enabled=true,autoscaling.omitReplicas=true")
    assert stateful_set("replicas=5,autoscaling.omitReplicas=true")["replicas"] == 5


@pytest.mark.slow
@needs_helm
def test_the_chart_allows_commands_as_the_user_of_the_pod():
    pod = stateful_set("settings.commands={/opt/import,/opt/my hooks/},settings.heal=false")["template"]["spec"]
    given = {one["name"]: one.get("value", "") for one in pod["containers"][0]["env"]}
    settings = read(given | SECRET | {"RAFTMFT_SET_NAME": "files-0"}).settings
    assert settings.commands == ("/opt/import", "/opt/my hooks/") and not settings.heal
    assert settings.command_user == str(pod["securityContext"]["runAsUser"])


@pytest.mark.slow
@needs_helm
@pytest.mark.skipif(not is_in_history(RELEASED_0_2), reason="the history is missing")
def test_an_upgrade_with_the_released_values_changes_no_immutable_field(tmp_path):
    """--reuse-values replaces the new chart's defaults with those of the old one."""
    archive = subprocess.check_output(["git", "archive", f"{RELEASED_0_2}:deploy/helm", "raftmft"], cwd=CHECKOUT)
    subprocess.run(["tar", "-xC", tmp_path], input=archive, check=True)
    shutil.copytree(CHART, tmp_path / "new")
    shutil.copy(tmp_path / "raftmft/values.yaml", tmp_path / "new")
    old = stateful_set("replicas=3", chart=tmp_path / "raftmft")
    new = stateful_set("autoscaling.enabled=true", chart=tmp_path / "new")
    assert host_spread(new)["minDomains"] == 3
    assert old | {"template": None} == new | {"template": None}


@contextmanager
def installed(folder, replicas, hosts, min_domains=None, change=lambda answers: None):
    """Serves a release whose pods run on `hosts`, and yields the options with which helm looks it up."""
    def resources(version, *kinds):
        return {"kind": "APIResourceList", "groupVersion": version, "resources": [
            {"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get", "list"]} for kind in kinds]}

    groups = {"apps/v1": ["StatefulSet"], "policy/v1": ["PodDisruptionBudget"], "batch/v1": ["Job"],
              "autoscaling/v2": ["HorizontalPodAutoscaler"], "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"]}
    pods = [*((f"files-{number}", host) for number, host in enumerate(hosts)), ("files-other-0", "z")]
    spread = {"maxSkew": 1} | ({"minDomains": min_domains} if min_domains else {})
    answers = {f"/apis/{group}": resources(group, *kinds) for group, kinds in groups.items()} | {
        "/version": {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/api/v1": resources("v1", "Pod", "Service", "ServiceAccount"),
        "/apis": {"kind": "APIGroupList", "groups": [
            {"name": group.split("/")[0], "versions": [{"groupVersion": group, "version": group.split("/")[1]}]}
            for group in groups]},
        "/api/v1/namespaces/mft/pods": {"apiVersion": "v1", "kind": "PodList", "items": [
            {"metadata": {"name": name}, "spec": {"nodeName": host} if host else {}} for name, host in pods]},
        "/apis/apps/v1/namespaces/mft/statefulsets/files": {
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "files"},
            "spec": {"replicas": replicas, "template": {"spec": {
                "topologySpreadConstraints": [spread], "securityContext": {"runAsUser": 10022}}},
                "volumeClaimTemplates": [{"spec": {"resources": {"requests": {"storage": "100Gi"}}}}]}}}
    change(answers)
    with api_server(lambda path, _: (200, answers[path]) if path in answers else (404, {})) as port:
        (folder / "kubeconfig").write_text(json.dumps({
            "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{port}"}}]}))
        yield (f"--kubeconfig={folder}/kubeconfig", "--dry-run=server", "--is-upgrade", "--disable-openapi-validation")


@pytest.mark.slow
@needs_helm
def test_an_upgrade_that_could_leave_a_pod_pending_is_refused_until_a_choice_is_made(tmp_path):
    with installed(tmp_path, 3, "aab") as options:
        assert "set minHosts=2 to accept that" in helm_template("replicas=3", *options).stderr
        assert host_spread(stateful_set("minHosts=2", *options))["minDomains"] == 2
    with installed(tmp_path, 3, ["a", "b", None]) as options:  # a pod that is down is not a shared machine
        assert host_spread(stateful_set("replicas=3", *options))["minDomains"] == 3


@pytest.mark.slow
@needs_helm
def test_an_upgrade_that_the_volumes_cannot_follow_is_refused_with_the_next_step(tmp_path):
    with installed(tmp_path, 3, "abc", min_domains=3) as options:
        assert 'keep it at 100Gi, or follow "Grow' in helm_template("storage.size=200Gi", *options).stderr
        assert "set storage.changeOwner=true" in helm_template("securityContext.runAsUser=1234", *options).stderr
        pod = stateful_set("storage.size=102400Mi,storage.changeOwner=true,podSecurityContext.runAsUser=1234",
                           *options)["template"]["spec"]
    assert "chown -hR 1234 " in pod["initContainers"][0]["command"][-1]
    assert pod["securityContext"]["fsGroup"] == 10022


@pytest.mark.slow
@needs_helm
def test_the_customary_values_reach_the_pod(tmp_path):
    helper, mount = {"name": "helper", "image": "i"}, {"name": "backups", "mountPath": "/backups"}
    volume, source = {"name": "backups", "emptyDir": {}}, {"secretRef": {"name": "s3"}}
    (tmp_path / "values").write_text(json.dumps({
        "settings": {"large": 30_000_000}, "extraEnv": [{"name": "RAFTMFT_SET_WORKERS", "value": 4}],
        "extraEnvFrom": [source], "extraVolumes": [volume], "extraVolumeMounts": [mount], "sidecars": [helper],
        "initContainers": [helper], "affinity": {"nodeAffinity": {}}, "priorityClassName": "high",
        "imagePullPolicy": "Never", "annotations": {"cost": 1_000_000}, "podLabels": {"team": 7},
        "podAnnotations": {"prometheus.io/scrape": False}, "securityContext": {"readOnlyRootFilesystem": False}}))
    resources = specs_of(helm_template("platformAssignsUser=true", f"--values={tmp_path}/values"))
    assert all(one["metadata"]["annotations"]["cost"] == "1000000" for one in resources.values())
    metadata, pod = resources["StatefulSet", "files"]["spec"]["template"].values()
    container, sidecar = pod["containers"]
    variables = [(one["name"], one.get("value")) for one in container["env"]]
    assert len(dict(variables)) == len(variables)
    assert {("RAFTMFT_SET_LARGE", "30000000"), ("RAFTMFT_SET_WORKERS", "4")} < set(variables)
    assert (metadata["labels"]["team"], metadata["annotations"]["prometheus.io/scrape"]) == ("7", "false")
    assert [sidecar] == pod["initContainers"] == [helper] and container["envFrom"] == [source]
    assert volume in pod["volumes"] and mount in container["volumeMounts"]
    assert (pod["affinity"], pod["priorityClassName"]) == ({"nodeAffinity": {}}, "high")
    assert container["imagePullPolicy"] == "Never" and container["securityContext"] == {
        "readOnlyRootFilesystem": False, "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    assert set(pod["securityContext"]) == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}


@pytest.mark.slow
@needs_helm
def test_only_zones_from_the_node_need_a_cluster_role():
    def rendered(values):
        resources = specs_of(helm_template(values))
        (container,) = resources["StatefulSet", "files"]["spec"]["template"]["spec"]["containers"]
        return {one["name"] for one in container["env"]}, resources.get(("ClusterRole", "raftmft:mft:files"))

    variables, role = rendered("zones.enabled=true")
    assert {ZONE_LABEL, MACHINE} < variables
    assert role["rules"] == [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]
    variables, role = rendered("zones.enabled=true,zones.source=pod")
    assert {"RAFTMFT_SET_ZONE", "RAFTMFT_SET_ENFORCE_ZONE"} < variables and role is None


@pytest.mark.slow
@needs_helm
def test_the_chart_serves_https_with_the_certificate_of_a_secret():
    assert "https" not in json.dumps(specs_of(helm_template("https=null"))["Service", "files"])  # --reuse-values
    specs = render("https.enabled=true,https.certificateSecret=tls")
    pod = specs["StatefulSet", "files"]["template"]["spec"]
    (container,) = pod["containers"]
    given = {one["name"]: one.get("value", "") for one in container["env"]}
    settings = read(given | SECRET | {"RAFTMFT_SET_NAME": "files-0"}).settings
    assert {"name": "https", "port": 443, "targetPort": "https"} in specs["Service", "files"]["ports"]
    assert {"name": "https", "containerPort": settings.https_port} in container["ports"]
    (volume,) = [one["name"] for one in pod["volumes"] if one.get("secret", {}).get("secretName") == "tls"]
    (mount,) = [one["mountPath"] for one in container["volumeMounts"] if one["name"] == volume]
    assert (settings.https_certificate, settings.https_key) == (f"{mount}/tls.crt", f"{mount}/tls.key")


@pytest.mark.slow
@needs_helm
def test_the_chart_gives_each_pod_a_service_with_its_ftp_ports():
    assert "ftp.domain is required" in helm_template("ftp.enabled=true").stderr
    specs = render("ftp.enabled=true,ftp.domain=ftp.example,ftp.implicitPort=990")
    (container,) = specs["StatefulSet", "files"]["template"]["spec"]["containers"]
    given = {one["name"]: one.get("value", "").replace("$(POD_NAME)", "files-2") for one in container["env"]}
    settings = read(given | SECRET | {"RAFTMFT_SET_NAME": "files-2"}).settings
    service = specs["Service", "files-2-ftp"]
    assert settings.ftp_advertise == "files-2.ftp.example"
    assert service["selector"] == {"statefulset.kubernetes.io/pod-name": "files-2"}
    assert {one["port"]: one.get("targetPort", one["port"]) for one in service["ports"]} == {
        21: settings.ftp_port, 990: settings.ftp_implicit_port, **{port: port for port in settings.passive_ports}}
