"""Kubernetes on the lab's one machine: etcd, containerd, the control plane, a kubelet, DNS and local volumes."""

from __future__ import annotations

import json
import os
import resource
import secrets
import sys
from pathlib import Path
from typing import Any

from tests.soaks.deploy import lab
from tests.soaks.deploy.commands import Word, locked, run, start_daemon, succeeds, until
from tests.support.manual.fences import CHECKOUT

ADDRESS = "10.244.0.1"
"""The machine's address, at which pods reach the API server and DNS."""
POD_NETWORK = "10.244.0.0/24"
SERVICE_NETWORK = "10.96.0.0/24"
API_SERVICE_ADDRESS = "10.96.0.1"
API_URL = f"https://{ADDRESS}:6443"
VOLUMES = 100
"""A volume is never reused, so this limits the number of claims in one lab."""
PAUSE_IMAGE = "localhost/pause:1"


def start() -> None:
    """Starts Kubernetes, unless it runs. Podman must be running."""
    folder = lab.directory() / "k8s"
    with locked(lab.directory() / "kubernetes.lock"):
        if folder.exists():
            return
        (folder / "cni").mkdir(parents=True)
        _create_network(folder)
        _create_credentials(folder)
        _start_programs(folder)
        _create_volumes(folder)
        until(
            "the machine to be ready",
            lambda: succeeds("kubectl", "wait", "--for=condition=Ready", f"node/{lab.HOSTNAME}"),
        )
        (lab.CGROUPS / "cpu/kubepods/cpu.shares").write_text(str(2 * lab.CPU_SHARES))  # for two deployments


def _create_network(folder: Path) -> None:
    # Without a fixed hardware address, the bridge would change it as pods come and go.
    run("ip", "link", "add", "cni0", "address", "02:00:00:00:00:01", "up", "type", "bridge")
    run("ip", "address", "add", f"{ADDRESS}/24", "dev", "cni0")
    run("ip", "route", "add", SERVICE_NETWORK, "dev", "cni0")
    (folder / "cni/10-lab.conflist").write_text(
        json.dumps(
            {
                "cniVersion": "0.4.0",
                "name": "lab",
                "plugins": [
                    {
                        "type": "bridge",
                        "bridge": "cni0",
                        "isGateway": True,
                        "hairpinMode": True,
                        "ipam": {"type": "host-local", "subnet": POD_NETWORK, "routes": [{"dst": SERVICE_NETWORK}]},
                    }
                ],
            }
        )
    )


def _create_credentials(folder: Path) -> None:
    run(
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-keyout",
        "key",
        "-out",
        "crt",
        "-subj",
        "/CN=lab",
        "-addext",
        f"subjectAltName=IP:{ADDRESS},IP:{API_SERVICE_ADDRESS}",
        cwd=folder,
    )
    token = secrets.token_hex(16)
    (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    configuration = Path(os.environ["KUBECONFIG"])
    configuration.touch(0o600)
    configuration.write_text(
        json.dumps(
            {
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "lab",
                "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "admin"}}],
                "clusters": [
                    {"name": "lab", "cluster": {"server": API_URL, "certificate-authority": str(folder / "crt")}}
                ],
                "users": [{"name": "admin", "user": {"token": token}}],
            }
        )
    )


def _start_programs(folder: Path) -> None:
    def daemon(program: str, *arguments: Word) -> None:
        start_daemon(folder / f"{program}.log", program, *arguments, cwd=folder)

    # The lab may not lower OOM scores, raise limits or write machine-wide sysctls.
    (folder / "containerd.toml").write_text(f"""\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{folder}/cni"}}
""")
    (folder / "kubelet.json").write_text(
        json.dumps(
            {
                "apiVersion": "kubelet.config.k8s.io/v1beta1",
                "kind": "KubeletConfiguration",
                "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
                "authorization": {"mode": "AlwaysAllow"},
                "clusterDNS": [ADDRESS],
                "clusterDomain": "cluster.local",
                "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
                "volumePluginDir": f"{folder}/plugins",
                "protectKernelDefaults": True,
                "failCgroupV1": False,
                "oomScoreAdj": 0,
                "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
                "imageGCHighThresholdPercent": 100,
                "evictionHard": {"memory.available": "10Mi"},
            }
        )
    )
    daemon("etcd", "--data-dir", "/run/etcd")
    daemon("containerd", "--config", "containerd.toml")
    daemon(
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={ADDRESS}",
        f"--bind-address={ADDRESS}",
        "--tls-cert-file=crt",
        "--tls-private-key-file=key",
        "--token-auth-file=tokens",
        "--authorization-mode=RBAC",
        f"--service-cluster-ip-range={SERVICE_NETWORK}",
        "--service-account-key-file=key",
        "--service-account-signing-key-file=key",
        f"--service-account-issuer={API_URL}",
        "--kubelet-preferred-address-types=InternalIP",
    )
    run("podman", "import", "--change", 'ENTRYPOINT ["/catatonit", "-P"]', _pause_archive(folder), PAUSE_IMAGE)
    until("containerd", lambda: succeeds("ctr", "version"))
    run("docker", "push", PAUSE_IMAGE)
    until("the API server", lambda: succeeds("kubectl", "get", "--raw", "/readyz"), 300)
    access = f"--kubeconfig={os.environ['KUBECONFIG']}"
    daemon(
        "kube-controller-manager",
        access,
        "--leader-elect=false",
        "--secure-port=0",
        "--root-ca-file=crt",
        "--service-account-private-key-file=key",
        f"--flex-volume-plugin-dir={folder}/plugins",
    )
    daemon("kube-scheduler", access, "--leader-elect=false", "--secure-port=0")
    daemon("kubelet", access, "--config=kubelet.json", f"--node-ip={ADDRESS}")
    daemon("kube-proxy", access, "--conntrack-max-per-core=0", "--oom-score-adj=0")
    start_daemon(folder / "dns.log", sys.executable, "-m", "tests.soaks.deploy.dns", folder, cwd=CHECKOUT)


def _pause_archive(folder: Path) -> Path:
    run("tar", "-C", "/usr/bin", "--dereference", "-cf", folder / "pause.tar", "catatonit")
    return folder / "pause.tar"


def _create_volumes(folder: Path) -> None:
    items: list[dict[str, Any]] = [
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "provisioner": "kubernetes.io/no-provisioner",
            "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        }
    ]
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for number in range(VOLUMES):
        (path := folder / f"volumes/v{number}").mkdir(parents=True)
        items.append(
            {
                "apiVersion": "v1",
                "kind": "PersistentVolume",
                "metadata": {"name": path.name},
                "spec": {
                    "capacity": {"storage": "100Gi"},
                    "storageClassName": "local",
                    "accessModes": ["ReadWriteOnce"],
                    "local": {"path": str(path)},
                    "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
                },
            }
        )
    run(
        "kubectl",
        "create",
        "--validate=false",
        "-f",
        "-",
        input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}),
    )
