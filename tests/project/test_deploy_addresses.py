"""The members that the Compose file and the chart configure, and the addresses at which they are reached."""

import subprocess
import sys
from urllib.parse import urlsplit

import pytest
import yaml

from raftmft.node.host.systemd import STOP_EXTRA_S
from raftmft.server.auto.environment import read
from tests.support.helm import CHECKOUT, SECRET, helm_template, needs_helm, specs_of

COMPOSE = CHECKOUT / "deploy/container/compose.yaml"


def compose_members():
    services = yaml.safe_load(COMPOSE.read_text())["services"]
    return {name: service for name, service in services.items() if "hostname" in service}


def auto_of(service):
    literal = {name: value for name, value in service["environment"].items() if "${" not in value}
    return read(literal | SECRET | {"RAFTMFT_SET_NAME": service["hostname"]})


@pytest.mark.slow
def test_compose_has_three_founders_of_one_image():
    subprocess.run([sys.executable, "-m", "check_jsonschema", "--builtin-schema", "compose-spec", COMPOSE], check=True)
    (builder,) = [service for service in yaml.safe_load(COMPOSE.read_text())["services"].values() if "build" in service]
    assert (COMPOSE.parent / builder["build"]["context"] / builder["build"]["dockerfile"]).exists()
    members = compose_members()
    for name, service in members.items():
        auto = auto_of(service)
        assert auto.founders == tuple(members) and auto.settings.advertise == name
        assert [auto.peers] == service["networks"]["default"]["aliases"] and service["image"] == builder["image"]
        assert int(service["stop_grace_period"].rstrip("s")) >= auto.settings.drain_timeout_s + STOP_EXTRA_S


def test_compose_publishes_each_panel_at_its_url_and_everything_only_on_loopback():
    for service in compose_members().values():
        settings = auto_of(service).settings
        assert f"{urlsplit(settings.admin_url).netloc}:{settings.admin_port}" in service["ports"]
        assert settings.admin_listen == "0.0.0.0" and all(port.startswith("127.0.0.1:") for port in service["ports"])


def variables(resources):
    listed = resources["StatefulSet", "files"]["spec"]["template"]["spec"]["containers"][0]["env"]
    assert len({one["name"] for one in listed}) == len(listed)
    return {one["name"]: one["value"].replace("$(POD_NAME)", "files-0") for one in listed if "value" in one}


@pytest.mark.slow
@needs_helm
def test_certificates_have_the_names_of_all_services_and_pods_of_the_chart():
    values = "ftp.enabled=true,ftp.domain=ftp.example,clusterDomain=k8s,certificateNames={lb.example,2001:db8::7}"
    resources = specs_of(helm_template(values))
    given = variables(resources)
    settings = read(given | SECRET | {"RAFTMFT_SET_NAME": "files-0"}).settings
    pods = ["files-0", "files-1", "files-2"]
    hosts = [*(name for kind, name in resources if kind == "Service"), *(f"{pod}.files-members" for pod in pods)]
    assert set(settings.certificate_hosts(pods)) == {
        "lb.example",
        "2001:db8::7",
        *(f"{pod}.ftp.example" for pod in pods),
        *(host + suffix for host in hosts for suffix in ("", ".mft", ".mft.svc", ".mft.svc.k8s")),
    }
    assert variables(specs_of(helm_template(values + ",replicas=5"))) == given, "scaling would restart the pods"
    assert "omit any scheme" in helm_template("certificateNames={https://lb.example}").stderr
    assert "must be a list" in helm_template("certificateNames=lb.example").stderr


@pytest.mark.slow
@needs_helm
def test_the_panel_of_the_chart_is_at_a_forwarded_port_unless_it_has_a_name():
    forwarded = variables(specs_of(helm_template("")))
    assert forwarded["RAFTMFT_SET_ADMIN_URL"] == "https://127.0.0.1:7480"
    assert forwarded["RAFTMFT_ADMIN_TUNNEL"] == "kubectl -n mft port-forward service/files-members 7480"
    named = variables(specs_of(helm_template("settings.admin_url=https://panel.example")))
    assert named["RAFTMFT_SET_ADMIN_URL"] == "https://panel.example" and "RAFTMFT_ADMIN_TUNNEL" not in named
