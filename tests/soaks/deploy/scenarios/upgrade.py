"""Another image replaces the running one, and is rolled back, by the manual's commands."""

from __future__ import annotations

from tests.soaks.deploy.deployment import MEMBERS, PAGE, Deployment
from tests.soaks.deploy.registry import scenario


@scenario("compose", "kubernetes", order=30)
def upgrade_and_rollback(cluster: Deployment) -> None:
    """All members run a new image, and then the previous one again. No transfer fails."""

    def revisions() -> set[int]:
        return {cluster.running_revision(member) for member in range(MEMBERS)}

    before = revisions()
    cluster.next_revision()
    with cluster.clients.no_failures():
        cluster.manual(PAGE, f"{cluster.platform}-upgrade", IMAGE=cluster.image)
        assert revisions() == {cluster.revision}
        cluster.manual(PAGE, f"{cluster.platform}-rollback")
        assert revisions() == before
