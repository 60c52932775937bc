"""What each kind of visit of `bench site` adds to the Raft log and the audit log. The sizing guide relies on it."""

from __future__ import annotations

import asyncio

import pytest

from bench.tenants.site_mix import GET, MIX, PUT, Visit, configured, make_partners, partners_for
from bench.tenants.site_servers import commit_index, recorded_since

SAMPLES = 3
"""Background work only adds entries, so the cheapest visit counts."""
MOST_ENTRIES_AND_RECORDS = {
    "sftp poll by key": (2, 3),
    "sftp poll by password": (2, 3),
    "ftps poll by password": (2, 4),
    "https poll by key": (3, 4),
    "https poll by password": (3, 4),
    "sftp put by key": (4, 6),
    "sftp put with a rule by password": (6, 10),
    "scp put by key": (3, 5),
    "ftps put by password": (4, 7),
    "https put by password": (4, 6),
    "sftp get by key": (5, 7),
}
"""With HTTPS, one entry is the termination of the pooled session."""


@pytest.fixture(scope="module")
def site(module_clusters):
    with configured(module_clusters(1), make_partners(2)) as site:
        yield site


def cost_of(site, kind):
    (partner,) = partners_for(kind, site.partners)
    if kind == GET:
        cost_of(site, PUT)
    index = commit_index(site.cluster)
    asyncio.run(site.visit(Visit(kind, partner)))
    site.finish()
    return recorded_since(site.cluster, index)


@pytest.mark.parametrize("kind", MIX, ids=str)
def test_a_client_session_needs_few_log_entries_and_audit_records(site, kind):
    costs = [cost_of(site, kind) for _ in range(SAMPLES)]
    most_entries, most_records = MOST_ENTRIES_AND_RECORDS[str(kind)]
    assert 0 < min(cost["entries"] for cost in costs) <= most_entries
    assert 0 < min(cost["audit_records"] for cost in costs) <= most_records
