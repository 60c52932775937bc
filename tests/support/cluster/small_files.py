"""Counts the log entries and audit records that small files cause on a real cluster."""

from __future__ import annotations

from typing import Any

import asyncssh

from tests.support.cluster.harness import Cluster
from tests.support.worker.raw_client import RawSftp


def entries_of_upload(cluster, part):
    """The number of entries that opened or published the files whose path contains `part`."""
    records = [
        record
        for record in cluster.audit()
        if part in (record["path"] or "") and (record["kind"] == "publish" or record["outcome"] == "ok, to write")
    ]
    assert [record["kind"] for record in records] == ["open", "publish"]
    return len({record["index"] for record in records})


async def connect(cluster: Cluster, name: str) -> RawSftp:
    host, port = cluster.node(name)["sftp"].rsplit(":", 1)
    user = cluster.about["users"][0]
    connection = await asyncssh.connect(
        host,
        int(port),
        username=user["name"],
        client_keys=[user["key"]],
        known_hosts=cluster.about["known_hosts"],
        config=None,
        agent_path=None,
    )
    return await RawSftp.open(None, connection)


def opens_of(cluster: Cluster, path: str, node: str | None = None) -> list[dict[str, Any]]:
    return [r for r in cluster.audit("--kind", "open", "--path", path, node=node) if r["outcome"] != "ok, to write"]
