"""Failures that the platform and the cluster repair without an administrator."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

from tests.soaks.deploy.commands import run, until
from tests.soaks.deploy.deployment import MEMBERS, Deployment
from tests.soaks.deploy.registry import scenario

RESTART_LIMIT_S = 300
"""A hung node must have been restarted after this time."""
WITHOUT_QUORUM_S = 150
"""Longer than the node's watchdog and the chart's liveness probe wait."""
NO_QUORUM = 4
DECRYPTIONS = 3


def leader(cluster: Deployment) -> int:
    return int(until("a leader", lambda: cluster.json("status")["leader"]).removeprefix("files-"))


@scenario("compose", "kubernetes", order=20)
def kill(cluster: Deployment) -> None:
    """The leader's node is killed, and is restarted."""
    member = leader(cluster)
    before = cluster.restarts(member)
    cluster.kill(member)
    until("the restart", lambda: cluster.restarts(member) > before)


@scenario("compose", "kubernetes", order=22)
def hang(cluster: Deployment) -> None:
    """The leader's node is stopped with SIGSTOP. The others serve clients, and it is restarted within minutes."""
    member = leader(cluster)
    before = cluster.restarts(member)
    began = time.monotonic()
    cluster.hang(member)
    cluster.clients.wait_progress()
    assert cluster.restarts(member) == before, "no upload was acknowledged while the node hung"
    until("the restart", lambda: cluster.restarts(member) > before, RESTART_LIMIT_S - (time.monotonic() - began))
    print(f"files-{member} was restarted after {time.monotonic() - began:.0f} s")


@scenario("compose", "kubernetes", order=24)
def no_quorum(cluster: Deployment) -> None:
    """A node that is merely without a quorum is not restarted."""
    node = cluster.node_pid(0)
    before = cluster.restarts(0)
    with cluster.only_first_member():
        until("the loss of the quorum", lambda: cluster.call(0, "raftmft", "status").returncode == NO_QUORUM)
        end = time.monotonic() + WITHOUT_QUORUM_S
        until(
            "the end of the observation",
            lambda: time.monotonic() > end or not Path(f"/proc/{node}").exists(),
            2 * WITHOUT_QUORUM_S,
        )
    cluster.wait_healthy()
    assert (cluster.node_pid(0), cluster.restarts(0)) == (node, before), "the node was restarted"


@scenario("compose", "kubernetes", order=26)
def lost_volume(cluster: Deployment) -> None:
    """The founder files-0 starts with an empty volume. It replaces its member, and gets all content again."""

    def identity() -> str:
        return cluster.exec(0, "sh", "-c", "sha256sum $RAFTMFT_DATA_DIR/keys/node.key")

    before = identity()
    cluster.lose_volume(0)
    cluster.wait_healthy()
    assert identity() != before, "the volume was not lost"
    cluster.raftmft("check", "sync")


@scenario("compose", "kubernetes", order=28)
def no_zombies(cluster: Deployment) -> None:
    """PGP decryptions, which orphan gpg's agents, leave no zombie processes."""
    folder = cluster.work.scratch("pgp")
    cluster.exec(
        0,
        "sh",
        "-ec",
        """
        export GNUPGHOME=$(mktemp -d)
        gpg --batch --passphrase '' --quick-generate-key soak future-default default never
        gpg --armor --export-secret-keys > /tmp/soak.asc
        echo secret | gpg --armor --encrypt --recipient soak > /tmp/message.pgp
        gpgconf --kill all""",
    )
    (folder / "message.pgp").write_text(cluster.exec(0, "cat", "/tmp/message.pgp"))
    cluster.raftmft("rule", "add", "open", "--on", "upload", "--names", "*.pgp", "--do", "decrypt key=@/tmp/soak.asc")
    names = [f"message-{number}" for number in range(DECRYPTIONS)]
    for name in names:
        run(*cluster.clients.sftp_command(), input=f"put message.pgp {name}.pgp\n", cwd=folder)

    def are_decrypted() -> bool:
        run(*cluster.clients.sftp_command(), input="".join(f"-get {name}\n" for name in names), cwd=folder)
        return all((folder / name).exists() for name in names)

    until("the decrypted files", are_decrypted)
    assert {(folder / name).read_text() for name in names} == {"secret\n"}
    inits = [cluster.init_pid(member) for member in range(MEMBERS)]
    until("the end of all gpg processes and zombies", lambda: not _leftovers(inits), 60)
    until(
        "the removal of the rule", lambda: cluster.call(0, "raftmft", "rule", "remove", "open", "--yes").returncode == 0
    )


def _leftovers(inits: list[int]) -> list[str]:
    """Returns the zombies and gpg's processes in the containers with these first processes."""
    namespaces = {Path(f"/proc/{pid}/ns/pid").readlink() for pid in inits}
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            name, _, rest = (process / "stat").read_text().partition("(")[2].rpartition(") ")
            if (rest.startswith("Z") or name.startswith("gpg")) and (process / "ns/pid").readlink() in namespaces:
                found.append(name)
    return found
