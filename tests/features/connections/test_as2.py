"""AS2 connections in the admin API and in documents. No server is contacted."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftmft.core import commands as c
from raftmft.core.as2.profiles import Identity, Partner
from raftmft.node.api.operations import V1
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

AS2 = {"name": "acme", "url": "https://as2.invalid/in", "as2_partner": "acme"}


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    with closing((cluster := Cluster(tmp_path)).machine):
        await cluster.value(c.As2ProfileSet("identity", "us", Identity("us", 0, "US").spec()))
        await cluster.value(c.As2ProfileSet("partner", "acme", Partner("acme", 0, "ACME", identity="us").spec()))
        yield cluster


async def refusal(cluster: Cluster, **fields: Any) -> str:
    return (await cluster.api.refused("POST", f"{V1}/connections", AS2 | fields))[1]


async def test_wrong_settings_are_refused_with_their_cause(cluster: Cluster) -> None:
    for fields, cause in [
        ({"as2_partner": "other"}, "no AS2 partner"),
        ({"url": "ftps://u@as2.invalid"}, "https:// URL"),
        ({"as2_partner": "", "url": "https://as2.invalid/as2"}, "--as2-partner"),
        ({"url": "https://u:p@as2.invalid/"}, "--password-file"),
        ({"url": "https://as2.invalid:x/"}, "look like"),
        ({"password": "p"}, "together"),
        ({"as2_signing": "md4"}, "one of sha256"),
        ({"as2_content_type": "text/plain\r\nX: y"}, "media type"),
        ({"as2_subject": "a\r\nX: y"}, "line break"),
        ({"as2_subject": "{{password}}"}, "only in a header"),
        ({"as2_headers": ["X: a\nY: b"]}, "one line"),
        ({"as2_headers": ["X: a\rY: b"]}, "line break"),
        ({"as2_headers": ["X Y: a"]}, "one line"),
        ({"as2_headers": ["X: {{filename}}"]}, "{{name}}"),
        ({"as2_headers": ["X: a", "x: b"]}, "twice"),
        ({"as2_headers": ["subject: a"]}, "--as2-subject"),
        *(({"as2_headers": [f"{name}: a"]}, "reserved") for name in ("as2-to", "Message-ID", "Content-Length", "Host")),
        ({"as2_headers": ["X-Api-Key: abc"]}, "would be visible"),
        ({"as2_headers": ["X-Api-Key: {{password}}"]}, "together"),
        (
            {"as2_headers": ["Authorization: {{password}}"], "url": "https://u@as2.invalid/", "password": "p"},
            "not both",
        ),
        ({"s3_region": "x"}, "does not apply"),
    ]:
        assert cause in await refusal(cluster, **fields)


async def test_weak_and_unusable_settings_are_reported(cluster: Cluster) -> None:
    added = await cluster.do("POST", "/connections", **AS2)
    assert (added["kind"], added["warnings"], added["problems"]) == ("as2", [], [])
    changed = await cluster.do("PATCH", "/connections/acme", as2_mdn="async", as2_unsigned_mdn=True, as2_signing="sha1")
    assert "nothing proves it" in changed["warnings"][0]
    assert "--legacy-algorithms" in changed["problems"][0] and "as2.enabled" in changed["problems"][1]


async def test_a_rule_warns_of_push_options_that_as2_ignores(cluster: Cluster) -> None:
    await cluster.do("POST", "/connections", **AS2)
    for name, options, count in [("a", "to=order.edi", 0), ("b", "overwrite=yes", 1), ("c", "to=in/", 1)]:
        added = await cluster.do(
            "POST", "/rules", name=name, on=["upload"], actions=[f"push connection=acme {options}"]
        )
        assert sum("no effect" in line for line in added["warnings"]) == count


async def test_apply_keeps_as2_settings_and_refuses_a_job_on_an_as2_connection(cluster: Cluster) -> None:
    connection = "connections: {acme: {url: 'https://as2.invalid/', as2_partner: acme, as2_mdn: none}}\n"
    await cluster.apply_file(connection)
    assert "as2_mdn: none" in await cluster.export()
    assert "AS2 only sends" in await cluster.refusal("users: {u: {}}\njobs: {j: {connection: acme, user: u}}")


async def test_the_connection_of_a_job_cannot_become_as2(cluster: Cluster) -> None:
    await cluster.apply_file(
        "connections: {nas: {url: /mnt/in}}\nusers: {u: {}}\njobs: {j: {connection: nas, user: u}}"
    )
    _, line = await cluster.api.refused("PATCH", f"{V1}/connections/nas", {"url": AS2["url"], "as2_partner": "acme"})
    assert "job j" in line


async def test_the_subject_and_headers_are_exported_without_their_secret(cluster: Cluster) -> None:
    headers = ["X-Route: Zürich", "Authorization: Bearer {{password}}"]
    added = await cluster.do(
        "POST", "/connections", **AS2, as2_subject="{{name}}", as2_headers=headers, password="t0k3n"
    )
    exported = await cluster.export()
    assert added["as2_headers"] == headers and headers[1] in exported and "t0k3n" not in exported + str(added)
    await cluster.apply_file(json.dumps({"connections": yaml.safe_load(exported)["connections"]}))
    assert (await cluster.do("GET", "/connections/acme"))["version"] == added["version"]
    cleared = await cluster.do("PATCH", "/connections/acme", as2_subject="none", as2_headers=["none"], password="")
    assert (cleared["as2_subject"], cleared["as2_headers"]) == ("", [])
