"""`raftmft node --auto` and `raftmft pre-stop` through the life of a StatefulSet; a firewall between its pods."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest

from tests.soaks.pods import begin, stateful_set
from tests.support.cluster.harness import wait_for
from tests.support.cluster.machines import why_not
from tests.support.kubernetes_api import Wanted, stateful_set_api
from tests.support.suite import forked

pytestmark = pytest.mark.skipif(bool(why_not()), reason=why_not())


@pytest.fixture(scope="module")
def shared_pods(tmp_path_factory):
    """One set for all tests, because pods cannot be forked and each start is expensive."""
    with stateful_set(tmp_path_factory.mktemp("set")) as pods:
        begin(pods, 1)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", pods.folder / "key"], check=True)
        pods.hosts.json(pods[0], "user", "add", "ann", "--key", str(pods.folder / "key.pub"))
        yield pods


@pytest.fixture
def pods(shared_pods):
    """Pods 0 to 2, settled. A test must leave no other pod, and must undo its changes of options."""
    shared_pods.start(*(ordinal for ordinal in range(3) if ordinal not in shared_pods.running))
    shared_pods.one_cluster()
    shared_pods.settle()
    return shared_pods


def sftp(pods, ordinal, batch):
    pods.inside(
        ordinal,
        "sftp",
        "-b-",
        "-F/dev/null",
        "-P2222",
        f"-i{pods.folder}/key",
        f"-oUserKnownHostsFile={pods.folder}/known",
        "-oStrictHostKeyChecking=accept-new",
        "ann@127.0.0.1",
        input=f"lcd {pods.folder}\n{batch}\n".encode(),
    )


def put(pods, ordinal, name, size=300_000):
    (pods.folder / name).write_bytes(os.urandom(size))
    sftp(pods, ordinal, f"put {name}")


def is_whole(pods, ordinal, name):
    sftp(pods, ordinal, f"get {name} back")
    return (pods.folder / "back").read_bytes() == (pods.folder / name).read_bytes()


@contextmanager
def hook(pods, ordinal, replicas):
    """Starts the hook, with an API server that wants this many pods."""
    account = pods[ordinal].data_dir.parent
    with (
        stateful_set_api(account, Wanted(replicas)) as variables,
        forked.popen(
            [*forked.RAFTMFT, "pre-stop", f"--data-dir={pods[ordinal].data_dir}", f"--account={account}"],
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def pre_stop(pods, ordinal, replicas):
    with hook(pods, ordinal, replicas) as process:
        output, errors = process.communicate(timeout=120)
    assert process.returncode == 0, errors
    return output


def test_a_cluster_of_pods_has_the_defaults_of_a_new_cluster(pods):
    values = {row["key"]: row["value"] for row in pods.hosts.json(pods[2], "config", "list")}
    assert (values["password.min_chosen_length"], values["raft.max_voters"]) == ("12", "5")


def test_members_keep_serving_without_udp_and_status_suspects_a_firewall(pods):
    def doctor():
        done = pods.hosts.run("doctor", "-ojson", f"--data-dir={pods[0].data_dir}")
        return {
            one["check"]: one["advice"]
            for one in json.loads(done.stdout)["findings"]
            if one["verdict"] == "problem" and one["check"] != "disk sync"
        }

    def told():
        status = json.loads(pods.hosts.run("status", "-ojson", f"--data-dir={pods[0].data_dir}").stdout)
        return [member["serves"] for member in status["members"]], " ".join(status["reasons"]).count("firewall?")

    wait_for("no problem", lambda: not doctor())
    pods.inside(2, "ip", "rule", "add", "ipproto", "udp", "dport", "7400", "blackhole")
    try:
        wait_for("all to serve, and the reason", lambda: told() == ([True] * 3, 1))
        wait_for(
            "the doctor's word",
            lambda: {check: "TCP works" in advice for check, advice in doctor().items()} == {"UDP to files-2": True},
        )
    finally:
        pods.inside(2, "ip", "rule", "del", "ipproto", "udp", "dport", "7400", "blackhole")
    wait_for("the reason to go", lambda: told() == ([True] * 3, 0))


def test_pod_0_with_an_empty_volume_rejoins_instead_of_creating_a_cluster(pods):
    cluster = pods.one_cluster()
    put(pods, 0, "kept")
    pods.settle()
    for ordinal in range(3):
        pods.end(ordinal)
    shutil.rmtree(pods[0].data_dir.parent)
    pods.start(0)
    wait_for("it to wait", lambda: "not started yet: files-1, files-2" in pods[0].log.read_text())
    assert pods.end(0, signal.SIGTERM) == 0
    pods.start(0, 1)
    wait_for("it to hear of one", lambda: "a cluster exists (with files-1)" in pods[0].log.read_text())
    pods.start(2)
    assert pods.one_cluster() == cluster and is_whole(pods, 0, "kept")
    assert pods.inside(0, "curl", "-sk", "--noproxy", "*", "https://127.0.0.1:7480/servingz") == b"serving\n"


def test_a_scaled_in_pod_hands_over_its_content_and_can_join_again(pods):
    pods.start(3)
    cluster = pods.one_cluster()
    replicas = str(pods.hosts.json(pods[0], "config", "get", "replicas")["value"])
    pods.hosts.json(pods[0], "config", "set", "replicas", "1")  # so that some chunks are on it alone
    pods.settle()
    put(pods, 3, "spread", 12 << 20)
    assert "stays" in pre_stop(pods, 3, replicas=4) and "stays" in pre_stop(pods, 3, replicas=0)
    assert "has left" in pre_stop(pods, 3, replicas=3)
    wait_for("it to outlive the hook", lambda: "waiting for Kubernetes to stop" in pods[3].log.read_text())
    assert pods.end(3, signal.SIGTERM) == 0 and not (pods[3].data_dir / "seed.json").exists()
    assert pods.one_cluster() == cluster and is_whole(pods, 1, "spread")
    pods.start(3)
    assert pods.one_cluster() == cluster
    pods.settle()
    pods.hosts.json(pods[0], "member", "remove", "files-3")
    assert pods.end(3, None) == 6
    pods.hosts.json(pods[0], "config", "set", "replicas", replicas)


@pytest.mark.soak
def test_a_pod_is_not_stopped_for_an_update_while_another_is_down(pods):
    pods.end(0)
    with hook(pods, 2, replicas=3) as waiting:
        assert any("no quorum; waiting for files-0" in line for line in waiting.stderr)
        assert "stays" in pre_stop(pods, 1, replicas=0)
        put(pods, 1, "meanwhile")
        assert waiting.poll() is None
        pods.start(0)
        assert waiting.wait() == 0 and "stays" in waiting.stdout.read()
    assert pods.end(2, signal.SIGTERM) == 0
    assert is_whole(pods, 0, "meanwhile")
