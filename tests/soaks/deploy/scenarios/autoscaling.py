"""The built-in autoscaler follows a spike of sessions, and Helm leaves its number of pods alone."""

from __future__ import annotations

import hashlib
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.soaks.deploy.clients import SESSIONS, Address
from tests.soaks.deploy.commands import run, until
from tests.soaks.deploy.deployment import MEMBERS
from tests.soaks.deploy.kubernetes import CHART, RELEASE, Kubernetes
from tests.soaks.deploy.registry import scenario

PAGE = "docs/operations/autoscaling.md"
MOST = 5
PER_MEMBER = SESSIONS + 1
"""Three members then suffice for the regular clients and for those that stay on the leaving pod."""
DRAIN_S = 5
LIMIT_S = 600
VALUES = (
    f"autoscaling.maxReplicas={MOST},autoscaling.sessionsPerMember={PER_MEMBER},autoscaling.scaleUpSeconds=10,"
    f"autoscaling.scaleDownSeconds=10,settings.drain_timeout_s={DRAIN_S}"
)
CONTENT_MIB = 20
UPLOAD_BYTES = 3_000_000
UPLOAD_RATE_KBIT = 2400


@scenario("kubernetes", order=40)
def autoscaling(cluster: Kubernetes) -> None:
    """A spike scales from 3 to 5 and back, with an upgrade and a rollback in between. No transfer fails."""
    installed = cluster.helm("history", RELEASE, "--max=1").splitlines()[-1].split()[0]
    earlier_hooks = _failed_hooks(cluster)  # other scenarios delete pods whose containers they have killed
    with cluster.clients.no_failures():
        cluster.replaced["helm upgrade files deploy/helm/raftmft --reuse-values --set autoscaling.enabled=true"] = (
            f"helm upgrade files {CHART} --reuse-values --set autoscaling.enabled=true,{VALUES}"
        )
        cluster.manual(PAGE, "autoscaling-on")
        cluster.wait_healthy()
        with ExitStack() as spike:
            _scale_out(cluster, spike)
            _upgrade_and_roll_back(cluster)
            cluster.manual(PAGE, "autoscaling-check")
            _scale_in(cluster, spike)
        assert not (failed := _failed_hooks(cluster) - earlier_hooks), f"preStop hooks have failed: {failed}"
        print("rolling back to the revision without autoscaling")
        cluster.helm("rollback", RELEASE, installed)
        cluster.kubectl("rollout", "status", f"statefulset/{RELEASE}")


def _scale_out(cluster: Kubernetes, spike: ExitStack) -> None:
    """Copying is slowed down, to show that the new members serve sessions before they have their content."""
    source = cluster.clients.folder / "content"
    source.write_bytes(os.urandom(CONTENT_MIB << 20))
    run(*cluster.clients.sftp_command(), input=f"put {source} content\n")
    cluster.clients.acknowledged["content"] = hashlib.sha256(source.read_bytes()).hexdigest()
    cluster.wait_healthy()
    cluster.raftmft("config", "set", "repair.rate", "100KB")
    for _ in range(PER_MEMBER * (MOST - 1) + 1):
        spike.enter_context(_session(cluster))
    until(f"{MOST} pods", lambda: _replicas(cluster) == MOST)
    waiting = {f"{RELEASE}-{number}" for number in range(MEMBERS, MOST)}

    def all_have_served() -> bool:
        with ExitStack() as burst:  # idle sessions count for too little to be worth a relay
            for _ in range(MOST):
                burst.enter_context(_session(cluster))
            waiting.difference_update(
                name for name, member in _members(cluster).items() if member["sessions"] and member["missing_chunks"]
            )
        return not waiting

    until("sessions on the new members while they copy", all_have_served, LIMIT_S)
    print("the new members serve sessions while they copy")
    cluster.raftmft("config", "set", "repair.rate", 0)
    cluster.wait_healthy(MOST)


def _upgrade_and_roll_back(cluster: Kubernetes) -> None:
    generation = cluster.get(f"statefulset/{RELEASE}")["metadata"]["generation"]
    cluster.helm("upgrade", RELEASE, CHART, "--reuse-values", "--set", "autoscaling.scaleUpSeconds=11")
    cluster.helm("rollback", RELEASE)
    assert cluster.get(f"statefulset/{RELEASE}")["metadata"]["generation"] == generation, "Helm changed the spec"


def _scale_in(cluster: Kubernetes, spike: ExitStack) -> None:
    """The highest pod relays one open upload and serves another, and has an idle session of each kind."""
    last = f"{RELEASE}-{MOST - 1}"
    address = cluster.get(f"pod/{last}")["status"]["podIP"], 2222
    with ExitStack() as idle:
        with ExitStack() as uploads:
            cluster.raftmft("member", "drain", last)
            idle.enter_context(_session(cluster, address))
            uploads.enter_context(_suspended_upload(cluster, address, "relayed"))
            cluster.raftmft("member", "undrain", last)
            others = [f"{RELEASE}-{number}" for number in range(MOST - 1)]
            for name in others:  # so that it keeps the next sessions
                cluster.raftmft("member", "set-mode", name, "standby")
            until(f"{last} to serve", lambda: _members(cluster)[last]["serves"])
            idle.enter_context(_session(cluster, address))
            uploads.enter_context(_suspended_upload(cluster, address, "served"))
            for name in others:
                cluster.raftmft("member", "set-mode", name, "active")
            spike.close()
            until(f"{last} to leave", lambda: _members(cluster)[last]["mode"] == "leaving", LIMIT_S)
            # Idle sessions end when the drain time is over. The uploads then still need about ten seconds each.
            until("its idle session to end", lambda: _members(cluster)[last]["sessions"] == 1, LIMIT_S)
            assert last in _members(cluster) and _replicas(cluster) == MOST - 1
        print("the leaving member has waited for its transfers")
        cluster.wait_healthy(MEMBERS, LIMIT_S)


@contextmanager
def _session(cluster: Kubernetes, address: Address | None = None) -> Iterator[subprocess.Popen[str]]:
    """Yields an sftp process that has logged in and waits for commands."""
    *command, target = cluster.clients.sftp_command(address)
    with subprocess.Popen(
        [*command, "-l", str(UPLOAD_RATE_KBIT), target],
        text=True,
        bufsize=1,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            assert process.stdin and process.stdout
            process.stdin.write("pwd\n")
            assert process.stdout.readline(), "the login failed"
            yield process
        finally:
            process.kill()


@contextmanager
def _suspended_upload(cluster: Kubernetes, address: Address, name: str) -> Iterator[None]:
    """Keeps an upload open during the block, and then lets it finish."""
    source = cluster.clients.folder / name
    source.write_bytes(os.urandom(UPLOAD_BYTES))
    with _session(cluster, address) as process:
        assert process.stdin
        process.stdin.write(f"put {source} {name}\n")
        process.stdin.close()
        until("the upload to begin", lambda: _has_read(process.pid, source))
        process.send_signal(signal.SIGSTOP)
        yield
        process.send_signal(signal.SIGCONT)
        assert process.wait(LIMIT_S) == 0, f"the upload {name} was interrupted"
    cluster.clients.acknowledged[name] = hashlib.sha256(source.read_bytes()).hexdigest()


def _has_read(pid: int, source: Path) -> bool:
    """sftp reads its source only after it has opened the remote file."""
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):
            if descriptor.samefile(source):
                return Path(f"/proc/{pid}/fdinfo/{descriptor.name}").read_text().split()[1] != "0"
    return False


def _failed_hooks(cluster: Kubernetes) -> set[tuple[str, int]]:
    """Returns the name and count of each event, because Kubernetes may merge repeats."""
    events = cluster.get("events", "--field-selector=reason=FailedPreStopHook") or {"items": []}
    return {(event["metadata"]["name"], event.get("count", 1)) for event in events["items"]}


def _replicas(cluster: Kubernetes) -> int:
    return int(cluster.get(f"statefulset/{RELEASE}")["spec"]["replicas"])


def _members(cluster: Kubernetes) -> dict[str, Any]:
    return {member["name"]: member for member in cluster.json("status")["members"]}
