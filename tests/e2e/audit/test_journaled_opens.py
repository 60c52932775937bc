"""With `audit.opens = journaled`, every download reaches the audit log exactly once, whatever fails after the reply."""

from __future__ import annotations

import os
import signal
from collections import Counter
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.support.clients.blocking_session import LOG_MESSAGES, Session, session
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import wait_for
from tests.support.cluster.power import ForkedPoweredCluster, why_not
from tests.support.process_tree import workers_of

pytestmark = [
    pytest.mark.skipif(bool(why_not()), reason=why_not()),
    pytest.mark.timings({"node.services.reads.RECORD_DELAY_S": 1e6, "node.services.reads.READ_END_DELAY_S": 1e6}),
    pytest.mark.contract(5),
]


def test_downloads_survive_a_killed_worker_a_power_cut_and_a_rejoin(clusters: Clusters) -> None:
    copy = clusters(start=False)
    fetched = Counter[str]()
    messages = copy.folder / "messages"
    for name in ("n1", "n2", "n3"):
        (copy.folder / f"{name}.messages").symlink_to(messages)

    def recorded() -> Counter[str]:
        return Counter(one["path"] for one in cluster.audit("--kind", "open") if one["outcome"] != "ok, to write")

    def journals(name: str) -> set[Path]:
        return set(copy.folder.glob(f"{name}/opens/*"))

    async def fetch(one: Session, name: str) -> None:
        assert await one.sftp.read_all(name) == b"content"
        fetched[f"/{name}"] += 1

    with closing(ForkedPoweredCluster(copy, LOG_MESSAGES.format(file=str(messages)))) as cluster:
        cluster.start()
        cluster.run("config", "set", "audit.opens", "journaled")
        cluster.run("config", "set", "reads.mode", "leased")
        with session(cluster, "n3") as one:
            for name in ("killed", "by-worker", "by-node"):
                one.do(one.sftp.put(name, b"content"))
            one.without_messages(lambda: fetch(one, "killed"))
            before = journals("n3")
            os.kill(*workers_of(cluster.pid("n3")), signal.SIGKILL)
            wait_for("the removal of the worker's journal", lambda: before - journals("n3"))
            assert recorded() == fetched
        with session(cluster, "n1") as one, session(cluster, "n2") as two:
            for reader in (one, two):
                reader.without_messages(partial(fetch, reader, "by-worker"))
            cluster.run("config", "set", "reads.mode", "")
            for reader in (one, two):
                reader.do(fetch(reader, "by-node"))
            assert (fetched - recorded()).keys() == {"/by-worker", "/by-node"}
            before = journals("n?")
            cluster.cut()
        for segment in copy.folder.glob("n2/raft/journal.*"):
            segment.unlink()
        cluster.restart(*cluster.names)
        wait_for("the replay of all journals", lambda: before.isdisjoint(journals("n?")))
        assert recorded() == fetched
        changes = [record["target"] for record in cluster.audit("--kind", "admin")]
        assert any("member return n2" in one for one in changes) and not any("open journal" in one for one in changes)
