"""What cannot run without a container engine fits its schema, and says what the node understands."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from raftmft import __version__
from raftmft.cli.pre_stop import pre_stop
from raftmft.node.admin.guard import OPEN_PATHS
from raftmft.node.admin.metrics import GAUGES
from raftmft.node.auto.environment import read
from raftmft.node.host.systemd import STOP_EXTRA_S

CHECKOUT = Path(__file__).parents[1]
HELM = shutil.which("helm") or shutil.which("helm", path=Path(sys.prefix, "helm/bin"))
SECRET = {"RAFTMFT_JOIN_SECRET": "x" * 32, "RAFTMFT_JOIN_SECRET_FILE": ""}


def test_the_chart_has_the_version_of_the_program():
    """Helm accepts only literals in Chart.yaml."""
    chart = yaml.safe_load((CHECKOUT / "deploy/helm/raftmft/Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)


@pytest.mark.slow
def test_compose_has_three_founders_of_an_image_whose_sources_exist():
    file = CHECKOUT / "deploy/container/compose.yaml"
    subprocess.run([sys.executable, "-m", "check_jsonschema", "--builtin-schema", "compose-spec", file], check=True)
    services = yaml.safe_load(file.read_text())["services"]
    for name, service in services.items():
        auto = read(service["environment"] | SECRET | {"RAFTMFT_SET_NAME": service["hostname"]})
        assert auto.founders == tuple(services) and auto.settings.advertise == name
        assert [auto.peers] == service["networks"]["default"]["aliases"]
        assert int(service["stop_grace_period"].rstrip("s")) >= auto.settings.drain_timeout_s + STOP_EXTRA_S
    lines = (CHECKOUT / service["build"]["dockerfile"]).read_text().splitlines()
    copied = [word for line in lines if line.startswith("COPY") and "--from" not in line for word in line.split()[1:-1]]
    assert copied and all((CHECKOUT / word).exists() for word in copied)


@pytest.mark.slow
@pytest.mark.skipif(HELM is None, reason="helm is missing")
@pytest.mark.parametrize("scales", [False, True])
def test_the_chart(scales):
    import kubernetes_validate

    rendered = subprocess.check_output([HELM, "template", "files", CHECKOUT / "deploy/helm/raftmft", "-n", "mft",
                                        f"--set=image=i,joinSecret=s,autoscaling.enabled={str(scales).lower()}"])
    specs = {}
    for one in filter(None, yaml.safe_load_all(rendered)):
        kubernetes_validate.validate(one, kubernetes_validate.utils.latest_version(), strict=True)
        specs[one["kind"], one["metadata"]["name"]] = one.get("spec")
    stateful = specs["StatefulSet", "files"]
    pod, labels = stateful["template"]["spec"], stateful["template"]["metadata"]["labels"]
    (container,), headless = pod["containers"], specs["Service", stateful["serviceName"]]
    given = {one["name"]: one["value"] for one in container["env"]}
    settings = read(given | SECRET | {"RAFTMFT_SET_NAME": "files-0"}).settings
    assert settings.advertise == f"files-0.{stateful['serviceName']}.mft.svc.cluster.local"
    assert headless["publishNotReadyAddresses"] and headless["selector"] == labels
    assert specs["PodDisruptionBudget", "files"]["selector"]["matchLabels"] == labels
    assert {container[key]["httpGet"]["path"] for key in container if key.endswith("Probe")} < set(OPEN_PATHS)
    hook = pre_stop.make_context("", [*container["lifecycle"]["preStop"]["exec"]["command"][2:], "--data-dir=d"])
    assert pod["terminationGracePeriodSeconds"] == (
        hook.params["timeout"] + settings.stop_notice_s + settings.drain_timeout_s + STOP_EXTRA_S)
    assert ("replicas" in stateful) != scales
    if scales:
        (metric,) = specs["HorizontalPodAutoscaler", "files"]["metrics"]
        assert metric["pods"]["metric"]["name"].removeprefix("raftmft_") in GAUGES
