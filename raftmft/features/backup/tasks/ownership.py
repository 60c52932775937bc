"""Creates or opens a target's repository, changes its passphrase, and decides which cluster may write to it.

Each cluster knows only its own jobs, so one cluster's prune could delete what another's run relies on. A repository
therefore has one owner. A recovered or restored cluster has a new id, and inherits the repository if its predecessor
still owns it. The predecessor's next job is then refused, should it still be running.
"""

from __future__ import annotations

from raftmft.features.backup.tasks.task import Task
from raftmft.repository import configs, keys
from raftmft.repository.errors import NotOwner, ObjectDamaged
from raftmft.repository.repository import Repository
from raftmft.text.display import clipped


def initialize(task: Task, passphrase: str, cluster: str, cluster_id: str, take_over: bool) -> tuple[bytes, bool]:
    """Creates or unlocks the repository, and claims it. Returns the cluster's keys, and whether it is new."""
    is_new = not keys.exists(task.storage)
    found = keys.create(task.storage, passphrase) if is_new else keys.unlock(task.storage, passphrase)
    repository = Repository(task.storage, found, task.scratch)
    _claim(repository, cluster, cluster_id, "", take_over, "add it with --take-over")
    return found.for_cluster(), is_new


def claim(task: Task, name: str, cluster: str, cluster_id: str, predecessor: str, take_over: bool = False) -> None:
    """Checks that the location has the target's repository, and that this cluster owns it or may claim it."""
    task.repository.check_identity()
    _claim(
        task.repository,
        cluster,
        cluster_id,
        predecessor,
        take_over,
        f"run raftmft backup target set {name} --take-over",
    )


def check(task: Task) -> None:
    """Checks that the location has the target's repository. Nothing is written."""
    task.repository.check_identity()


def change_passphrase(
    task: Task, old: str, new: str, name: str, cluster: str, cluster_id: str, predecessor: str
) -> tuple[bytes, bool]:
    """Returns the cluster's new keys, and whether the location is known to keep the old config as a version.

    The callback "begin" is called once a passphrase has been accepted, and before anything is written.
    """

    def before_writing() -> None:
        task.ask("begin")
        _claim(
            task.repository,
            cluster,
            cluster_id,
            predecessor,
            False,
            f"run raftmft backup target set {name} --take-over",
        )

    changed = configs.change_passphrase(task.storage, task.repository.keys, old, new, before_writing)
    return changed.for_cluster(), getattr(task.storage, "keeps_versions", False)


def _claim(repository: Repository, cluster: str, cluster_id: str, predecessor: str, take_over: bool, how: str) -> None:
    try:
        owner = repository.owner()
    except ObjectDamaged:
        if not take_over and not repository.has_claimed_last(cluster_id):
            raise NotOwner(
                f"the record of who owns {repository} is damaged; if no other cluster uses it, {how}"
            ) from None
        owner = None
    if owner is not None and owner.cluster_id == cluster_id:
        return
    if owner is not None and owner.cluster_id != predecessor and not take_over:
        raise NotOwner(
            f"{repository} belongs to another cluster ({clipped(owner.cluster, 64)}, id "
            f"{clipped(owner.cluster_id, 64)}); use a separate location or, if that cluster is gone, {how}"
        )
    repository.claim(cluster, cluster_id)
