"""`apply` of one partner does not read the others, and is still refused as a whole where they matter."""

import json
import sqlite3
from collections import Counter

import pytest

from raftmft.node.config import excerpt
from tests.support.node import many_partners
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

FEW = 10
MANY = 30


@pytest.fixture
def partners():
    with many_partners.idle_server() as server:
        yield lambda *numbers: many_partners.document(numbers, server, "0 3 * * *")


async def apply(site, document):
    return await site.do("POST", "/apply", document=document, secrets=many_partners.SECRETS)


async def test_the_rows_that_are_read_do_not_grow_with_the_other_partners(tmp_path, partners, monkeypatch):
    def connect(*arguments, real=sqlite3.connect, **options):
        db = real(*arguments, **options)
        db.row_factory = lambda cursor, row: rows.append(tuple(column[0] for column in cursor.description)) or row
        return db

    monkeypatch.setattr(sqlite3, "connect", connect)
    monkeypatch.setattr("raftmft.features.pulls.circulation.FEW_JOBS", 2)
    monkeypatch.setattr(excerpt.rules, "SPECS_EXAMINED", 1)
    changed = partners(4)
    rows = []
    counts = []
    for section in ("users", "groups", "folders", "rules", "connections", "expectations"):
        changed[section]["p00004"]["note"] = "changed"
    changed["jobs"]["p00004"]["names"] = "*.csv"
    changed["retention"]["/:p00004"]["versions"] = 2
    for count in (FEW, MANY):
        await apply(site := Cluster(tmp_path / str(count)), partners(*range(count)))
        rows.clear()
        assert [len((await apply(site, one))["changes"]) for one in (partners(999), changed, changed)] == [10, 8, 0]
        for path in ("rules", "jobs", "connections", "expectations", "folders", "bans", "retention"):
            await site.do("GET", f"/{path}?limit=3")
        counts.append(Counter(rows))
    assert (growth := counts[1] - counts[0]).total() < MANY - FEW, growth


async def test_the_omitted_secrets_are_listed_without_parsing_each_rule(tmp_path, partners, monkeypatch):
    document = partners(0, 1)
    document["rules"]["p00000-other"]["actions"][0] += " secret=0123456789abcdef0123456789abcdef"
    document["rules"]["p00001"]["note"] = "HIDDEN"
    await apply(site := Cluster(tmp_path), document)
    monkeypatch.delattr("raftmft.features.rules.model.Action.parse")
    kinds = {line.partition(":")[0] for line in (await site.do("GET", "/export/left-out"))["left_out"]}
    assert {"secrets of rules (p00000-other)", "secrets of connections (p00000, p00001)"} <= kinds


async def test_a_conflict_with_unlisted_items_refuses_the_whole_document(tmp_path, monkeypatch):
    site = Cluster(tmp_path)
    rule = {"on": ["upload"], "actions": ["delete"]}
    archive = {name: {"expire_s": "9d", "archive": f"/:{name}"} for name in "abc"}
    await apply(
        site,
        {
            "folders": {name: {} for name in "abc"},
            "rules": dict.fromkeys("uvwxyz", rule),
            "retention": {"/:a": archive["b"], "/:b": archive["c"]},
        },
    )
    new = {"folders": {"new": {}}}
    assert "would be archived back" in await site.refusal(json.dumps(new | {"retention": {"/:c": archive["a"]}}))
    monkeypatch.setattr(excerpt, "MAX_STEPS", 2)
    for limit in ("MAX_RULES", "MAX_ALIKE"):
        with monkeypatch.context() as patch:
            patch.setattr(excerpt.rules, limit, 6)
            assert " 6 " in await site.refusal(json.dumps(new | {"rules": {"new": rule}}))


async def test_a_change_of_a_group_reports_the_unlisted_job_that_it_stops(tmp_path, partners):
    await apply(site := Cluster(tmp_path), partners(0, 1))
    (loss,) = (await apply(site, {"groups": {"p00001": {}}}))["losses"]
    assert "Job p00001 stops" in loss


@pytest.mark.parametrize(("policies", "is_near"), [(0, False), (FEW, True)])
async def test_default_trashes_do_not_count_toward_the_limit_of_policies(tmp_path, monkeypatch, policies, is_near):
    monkeypatch.setattr(excerpt.retention, "MAX_POLICIES", excerpt.MAX_STEPS + FEW - 1)
    folders = {f"f{number}": {} for number in range(FEW)}
    retention = {f"/:f{number}": {"versions": 1} for number in range(policies)}
    await apply(site := Cluster(tmp_path), {"folders": folders, "retention": retention})
    assert excerpt.is_near_a_limit(site.machine._db, ()) == is_near
