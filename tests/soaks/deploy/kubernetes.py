"""The cluster of the Helm chart, in a namespace of its own with the restricted Pod Security level."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import yaml

from tests.soaks.deploy import control_plane
from tests.soaks.deploy.clients import Address
from tests.soaks.deploy.commands import Word, run, until
from tests.soaks.deploy.deployment import MEMBERS, PAGE, Deployment

CHART = "deploy/helm/raftmft"
RELEASE = "files"


class Kubernetes(Deployment):
    platform = "kubernetes"
    _service: Address | None = None

    @property
    def namespace(self) -> str:
        return self.name

    def kubectl(self, *words: Word, input: str | bytes | None = None, check: bool = True) -> str:
        return run("kubectl", *words, input=input, check=check, env=self.environment, cwd=self.folder, timeout_s=900)

    def helm(self, *words: Word, check: bool = True) -> str:
        return run("helm", *words, check=check, env=self.environment, cwd=self.folder, timeout_s=900)

    def get(self, *what: str) -> Any:
        """Returns an object such as "pod/files-0", or None if it does not exist."""
        return json.loads(self.kubectl("get", *what, "--ignore-not-found", "-o", "json") or "null")

    def addresses(self) -> list[Address]:
        assert self._service
        return [self._service]

    def wait_healthy(self, *arguments: Any, **options: Any) -> None:
        super().wait_healthy(*arguments, **options)
        service = self.get(f"service/{RELEASE}")["spec"]  # a new installation has another address
        self._service = service["clusterIP"], next(one["port"] for one in service["ports"] if one["name"] == "sftp")

    def exec_command(self, member: int) -> list[str]:
        return ["kubectl", "exec", "--stdin", f"{RELEASE}-{member}", "--container", "raftmft", "--"]

    def init_pid(self, member: int) -> int:
        container = self._container_status(member)["containerID"].removeprefix("containerd://")
        tasks = dict(line.split()[:2] for line in run("ctr", "-n", "k8s.io", "task", "ls").splitlines())
        assert container in tasks, f"files-{member} is not running"
        return int(tasks[container])

    def restarts(self, member: int) -> int:
        return int(self._container_status(member)["restartCount"])

    def lose_volume(self, member: int) -> None:
        pod = f"pod/{RELEASE}-{member}"
        claim = f"pvc/data-{RELEASE}-{member}"
        lost = self.get(claim)["metadata"]["uid"]
        self.kubectl("delete", claim, "--wait=false")
        self.kill(member)
        self.kubectl("delete", pod, "--grace-period=1")
        until("a new volume", lambda: (new := self.get(claim)) and new["metadata"]["uid"] != lost)

    @contextmanager
    def only_first_member(self) -> Iterator[None]:
        self.kubectl("scale", f"statefulset/{RELEASE}", "--replicas=1")
        yield
        self.kubectl("scale", f"statefulset/{RELEASE}", f"--replicas={MEMBERS}")

    def logs(self, member: int) -> str:
        return "".join(
            self.kubectl("logs", f"{RELEASE}-{member}", "--all-containers", *option, check=False)
            for option in (["--previous"], [])
        )

    def diagnosis(self) -> dict[str, str]:
        pods = self.kubectl("get", "pods", "-o", "jsonpath={.items[*].metadata.name}", check=False).split()
        return {
            "objects": self.kubectl("get", "pods,statefulsets,pvc,hpa", check=False),
            "events": self.kubectl("events", check=False),
            **{
                pod: "".join(
                    self.kubectl("logs", pod, "--all-containers", *option, check=False)
                    for option in (["--previous"], [])
                )
                for pod in pods
            },
        }

    def _container_status(self, member: int) -> Any:
        return next(
            one
            for one in self.get(f"pod/{RELEASE}-{member}")["status"]["containerStatuses"]
            if one["name"] == "raftmft"
        )

    def _environment(self) -> dict[str, str]:
        return {"KUBECONFIG": str(self.folder / "kubeconfig")}

    def _install(self) -> None:
        control_plane.start()
        shutil.copy(os.environ["KUBECONFIG"], self.environment["KUBECONFIG"])
        self.kubectl("config", "set-context", "--current", "--namespace", self.namespace)
        self.kubectl("create", "namespace", self.namespace)
        self.kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/enforce=restricted")
        # As defaults of the chart's copy, these apply to every Helm command of the manual.
        file = self.folder / CHART / "values.yaml"
        values = yaml.safe_load(file.read_text())
        values["minHosts"] = 1
        values["resources"]["requests"] = {"cpu": "100m", "memory": "100Mi"}
        values["settings"]["workers"] = 1
        file.write_text(yaml.safe_dump(values))
        self.manual(PAGE, "kubernetes", IMAGE=self.image)

    def _remove(self) -> None:
        if os.path.exists(self.environment["KUBECONFIG"]):
            self.kubectl("delete", "statefulsets", "--all", "--cascade=orphan", check=False)
            self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false", check=False)
            self.kubectl("delete", "namespace", self.namespace, "--wait=false", check=False)

    def _platform_problem(self, members: int) -> str:
        pods = (self.get("pods") or {"items": []})["items"]
        ours = [pod for pod in pods if pod["metadata"]["name"].removeprefix(f"{RELEASE}-").isdigit()]
        ready = [
            pod["metadata"]["name"]
            for pod in ours
            if "deletionTimestamp" not in pod["metadata"]
            and any((one["type"], one["status"]) == ("Ready", "True") for one in pod["status"].get("conditions", ()))
        ]
        return "" if len(ready) == len(ours) == members else f"of {len(ours)} pods, these are ready: {ready}"
