"""Checks the image and the Helm chart without a container engine.

They must match their schemas, and pass the node only settings that it accepts.
"""

import json
import re
import shutil
from configparser import ConfigParser

import pytest
import yaml

from raftmft import __version__
from raftmft.cli.server.pre_stop import pre_stop
from raftmft.node.api.guard import OPEN_PATHS
from raftmft.node.host.systemd import STOP_EXTRA_S
from raftmft.server.auto.environment import read
from raftmft.server.auto.pod import MACHINE, ZONE_LABEL
from scripts.packaging.runtime import GROUPS
from tests.support.frozen import FROZEN
from tests.support.frozen.reading import unpack
from tests.support.helm import CHART, CHECKOUT, SECRET, helm_template, installed, needs_helm, specs_of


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
    image, control = (
        (CHECKOUT / path).read_text() for path in ("deploy/container/Containerfile", "deploy/debian/control")
    )
    assert GROUPS == {"base", *extras}
    assert set(re.search(r"extras=(\S+)", (CHECKOUT / "scripts/install").read_text())[1].split(",")) == extras
    programs = {"gpg", "gpg-agent", "openssh-client", "ca-certificates"}
    assert programs <= set(re.search("apt-get install (.*)", image)[1].split())
    assert programs <= set(re.search("Recommends: (.*)", control)[1].split(", "))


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
def test_the_rendered_chart_is_consistent_with_the_node_settings():
    specs = render("replicas=3")
    stateful = specs["StatefulSet", "files"]
    pod = stateful["template"]["spec"]
    labels = stateful["template"]["metadata"]["labels"]
    (container,), headless = pod["containers"], specs["Service", stateful["serviceName"]]
    given = {one["name"]: one.get("value", "") for one in container["env"]}
    settings = read(given | SECRET | {"RAFTMFT_SET_NAME": "files-0"}).settings
    assert settings.advertise == f"files-0.{stateful['serviceName']}.mft.svc.cluster.local"
    assert headless["publishNotReadyAddresses"] and headless["selector"] == labels
    assert specs["PodDisruptionBudget", "files"]["selector"]["matchLabels"] == labels
    assert {container[key]["httpGet"]["path"] for key in container if key.endswith("Probe")} < set(OPEN_PATHS)
    hook = pre_stop.make_context("", [*container["lifecycle"]["preStop"]["exec"]["command"][2:], "--data-dir=d"])
    assert pod["terminationGracePeriodSeconds"] == (
        hook.params["timeout"] + settings.stop_notice_s + settings.drain_timeout_s + STOP_EXTRA_S
    )
    assert stateful["replicas"] == 3
    assert host_spread(stateful) == {
        "topologyKey": "kubernetes.io/hostname",
        "maxSkew": 1,
        "minDomains": 3,
        "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor",
        "labelSelector": {"matchLabels": labels},
    }
    probe = container["livenessProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] + probe["terminationGracePeriodSeconds"] < 180


@pytest.mark.slow
@needs_helm
def test_chart_values_control_the_host_spread_and_the_replicas_field():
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
def test_an_upgrade_with_the_released_values_changes_no_immutable_field(tmp_path):
    """--reuse-values replaces the new chart's defaults with those of the old one."""
    unpack(FROZEN / "deploy-0.2.0.tar.xz", tmp_path)
    released = tmp_path / "deploy/helm/raftmft"
    shutil.copytree(CHART, tmp_path / "new")
    shutil.copy(released / "values.yaml", tmp_path / "new")
    old = stateful_set("replicas=3", chart=released)
    new = stateful_set("autoscaling.enabled=true", chart=tmp_path / "new")
    assert host_spread(new)["minDomains"] == 3
    assert old | {"template": None} == new | {"template": None}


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
        pod = stateful_set(
            "storage.size=102400Mi,storage.changeOwner=true,podSecurityContext.runAsUser=1234", *options
        )["template"]["spec"]
    assert "chown -hR 1234 " in pod["initContainers"][0]["command"][-1]
    assert pod["securityContext"]["fsGroup"] == 10022


@pytest.mark.slow
@needs_helm
def test_standard_chart_values_are_applied_to_the_pod(tmp_path):
    helper = {"name": "helper", "image": "i"}
    mount = {"name": "backups", "mountPath": "/backups"}
    volume = {"name": "backups", "emptyDir": {}}
    source = {"secretRef": {"name": "s3"}}
    (tmp_path / "values").write_text(
        json.dumps(
            {
                "settings": {"large": 30_000_000},
                "extraEnv": [{"name": "RAFTMFT_SET_WORKERS", "value": 4}],
                "extraEnvFrom": [source],
                "extraVolumes": [volume],
                "extraVolumeMounts": [mount],
                "sidecars": [helper],
                "initContainers": [helper],
                "affinity": {"nodeAffinity": {}},
                "priorityClassName": "high",
                "imagePullPolicy": "Never",
                "annotations": {"cost": 1_000_000},
                "podLabels": {"team": 7},
                "podAnnotations": {"prometheus.io/scrape": False},
                "securityContext": {"readOnlyRootFilesystem": False},
            }
        )
    )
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
        "readOnlyRootFilesystem": False,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
    }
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
        21: settings.ftp_port,
        990: settings.ftp_implicit_port,
        **{port: port for port in settings.passive_ports},
    }
