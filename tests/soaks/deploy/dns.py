"""Stands in for CoreDNS: dnsmasq answers for the lab's Services and their pods, and forwards nothing."""

from __future__ import annotations

import json
import signal
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.soaks.deploy.commands import POLL_S
from tests.soaks.deploy.control_plane import ADDRESS, API_URL

HOSTS = Path("/run/cluster-hosts")


def records(services: list[Any], slices: list[Any]) -> Iterator[str]:
    """Yields the lines of a hosts file. The name of a headless Service resolves to its published pods."""
    for service in services:
        namespace = service["metadata"]["namespace"]
        name = service["metadata"]["name"]
        domain = f"{name}.{namespace}.svc.cluster.local"
        if (address := service["spec"].get("clusterIP", "None")) != "None":
            yield f"{address} {domain}\n"
            continue
        for one in slices:
            owner = one["metadata"].get("labels", {}).get("kubernetes.io/service-name")
            if (one["metadata"]["namespace"], owner) == (namespace, name):
                yield from (
                    f"{pod['addresses'][0]} {pod.get('hostname', 'pod')}.{domain} {domain}\n"
                    for pod in one["endpoints"] or ()
                    if pod["conditions"].get("ready")
                )


def serve(folder: Path) -> None:
    context = ssl.create_default_context(cafile=folder / "crt")
    headers = {"Authorization": f"Bearer {(folder / 'tokens').read_text().split(',')[0]}"}

    def items(path: str) -> list[Any]:
        request = urllib.request.Request(API_URL + path, headers=headers)
        with urllib.request.urlopen(request, context=context, timeout=30) as response:
            return list(json.load(response)["items"])

    HOSTS.write_text("")
    dnsmasq = subprocess.Popen(
        [
            "dnsmasq",
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--local=/#/",
            "--bind-interfaces",
            f"--listen-address={ADDRESS}",
            f"--addn-hosts={HOSTS}",
        ]
    )
    while dnsmasq.poll() is None:
        time.sleep(POLL_S)
        try:
            text = "".join(records(items("/api/v1/services"), items("/apis/discovery.k8s.io/v1/endpointslices")))
        except OSError as error:
            print(error, flush=True)
            continue
        if text != HOSTS.read_text():
            HOSTS.write_text(text)
            dnsmasq.send_signal(signal.SIGHUP)


if __name__ == "__main__":
    serve(Path(sys.argv[1]))
