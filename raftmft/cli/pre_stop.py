"""raftmft pre-stop"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

import click

from raftmft import outbound_https
from raftmft.cli.client import Client, NotFound, output_option
from raftmft.cli.leaving import POLL_S, wait_until_copied
from raftmft.cli.output import say
from raftmft.core.addresses import address_text
from raftmft.core.errors import ConfigError, NodeUnreachable, RaftmftError
from raftmft.node.auto.environment import numbered
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import load

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
ASK_LIMIT_S, END_LIMIT_S = 10.0, 30.0
LEAST_REPLICAS = 2


@click.command("pre-stop", epilog="Example: raftmft pre-stop --data-dir /data/member")
@click.option("--data-dir", envvar="RAFTMFT_DATA_DIR", required=True, type=click.Path(readable=False),
              help="The data directory of this pod's node.")
@click.option("--account", type=click.Path(path_type=Path), default=ACCOUNT, show_default=True,
              help="The folder of the pod's service account.")
@click.option("--timeout", type=click.FloatRange(min=0), default=3600.0, show_default=True,
              help="Seconds that leaving may take.")
@output_option
def pre_stop(data_dir: str, account: Path, timeout: float, output: str) -> None:
    """The hook of a Kubernetes pod that is about to stop. If its StatefulSet was scaled in, the member leaves the
    cluster once its content is copied. Otherwise nothing is done: it will be back.
    """
    settings, deadline = load(Path(data_dir)), time.monotonic() + timeout
    name, (stem, number) = settings.name, numbered(settings.name)
    if number is None or not LEAST_REPLICAS <= _replicas(account, stem) <= number:
        say(output, {"name": name, "left": False}, f"{name} stays a member")
        return
    client, path = Client(data_dir, None), f"/api/v1/members/{name}"

    def hindrance() -> str:
        """Pods go one by one, the last first: several at once might take the majority with them."""
        for other in client.get("/api/v1/status")["members"]:
            theirs, place = numbered(other["name"])
            if theirs == stem and (place or 0) > number and other["state"] != "dead":
                return f"{other['name']} is to leave first"
        found = client.get(f"{path}/stopping")
        return str(found["needed"] or (", ".join(found["waiting_for"]) if time.monotonic() < drained_at else ""))

    def copy() -> None:
        client.call("PATCH", path, {"mode": "leaving"})
        wait_until_copied(client, name, path, deadline - time.monotonic(), 0)

    drained_at = time.monotonic() + settings.drain_timeout_s
    _until(deadline, name, copy)
    _until(deadline, name, hindrance)
    _until(time.monotonic() + END_LIMIT_S, name, lambda: _remove(client, path, DataDir(data_dir)))
    say(output, {"name": name, "left": True}, f"{name} has left the cluster")


def _remove(client: Client, path: str, data_dir: DataDir) -> str:
    """The node ends as it learns of its removal, perhaps before it answers; with --auto it drops its seed then."""
    try:
        if data_dir.seed.exists():
            client.call("DELETE", path)
    except RaftmftError as trouble:
        return "" if isinstance(trouble, NotFound) else str(trouble)
    return ""


def _until(deadline: float, name: str, step: Callable[[], str | None]) -> None:
    """Takes a step until it tells of no hindrance. Trouble is waited out: nobody is there to run this again."""
    while True:
        try:
            if not (why := step()):
                return
        except NodeUnreachable:
            raise
        except RaftmftError as trouble:
            why = str(trouble)
        if time.monotonic() > deadline:
            raise RaftmftError(f"{name} could not leave ({why}); keep its volume, and see raftmft member list")
        time.sleep(POLL_S)


def _replicas(account: Path, stateful_set: str) -> int:
    """How many pods Kubernetes wants; 0 if the StatefulSet is gone."""
    if not (host := os.environ.get("KUBERNETES_SERVICE_HOST")):
        raise ConfigError("this is no pod of Kubernetes; elsewhere a member leaves by raftmft member remove NAME")
    server = address_text(host, int(os.environ.get("KUBERNETES_SERVICE_PORT", "443")))
    namespace, token = ((account / name).read_text().strip() for name in ("namespace", "token"))
    try:
        with outbound_https.new_session() as session:
            session.trust_env = False  # the token is for no proxy
            answer = session.get(
                f"https://{server}/apis/apps/v1/namespaces/{namespace}/statefulsets/{stateful_set}/scale",
                headers={"Authorization": f"Bearer {token}"}, verify=str(account / "ca.crt"), timeout=ASK_LIMIT_S)
        if answer.status_code == 404:
            return 0
        answer.raise_for_status()
        return int(answer.json()["spec"].get("replicas", 0))
    except (OSError, ValueError, KeyError) as error:
        raise RaftmftError(f"Kubernetes does not tell the size of {stateful_set} ({error}); the member stays. If it "
                           "was scaled in, run raftmft member remove NAME") from None
